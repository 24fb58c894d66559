package tenure.spring;

import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import org.springframework.core.convert.ConversionService;
import org.springframework.format.support.DefaultFormattingConversionService;

/** Converts headers and simple values as Spring Kafka does. */
final class Conversions {
  static final ConversionService SERVICE = create();

  private Conversions() {}

  private static ConversionService create() {
    var service = new DefaultFormattingConversionService();
    service.addConverter(
        byte[].class, String.class, bytes -> new String(bytes, StandardCharsets.UTF_8));
    service.addConverter(byte[].class, Long.class, bytes -> ByteBuffer.wrap(bytes).getLong());
    service.addConverter(byte[].class, Integer.class, bytes -> ByteBuffer.wrap(bytes).getInt());
    service.addConverter(byte[].class, Short.class, bytes -> ByteBuffer.wrap(bytes).getShort());
    service.addConverter(byte[].class, Byte.class, bytes -> ByteBuffer.wrap(bytes).get());
    return service;
  }
}
