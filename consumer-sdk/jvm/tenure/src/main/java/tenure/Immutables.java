package tenure;

import java.lang.reflect.Field;
import java.lang.reflect.Modifier;
import java.math.BigDecimal;
import java.math.BigInteger;
import java.net.URI;
import java.util.Set;
import java.util.UUID;
import org.jspecify.annotations.Nullable;

/** Recognizes values that a handler cannot have changed. */
final class Immutables {
  private static final Set<Class<?>> SCALARS =
      Set.of(
          String.class,
          Boolean.class,
          Character.class,
          Byte.class,
          Short.class,
          Integer.class,
          Long.class,
          Float.class,
          Double.class,
          BigInteger.class,
          BigDecimal.class,
          UUID.class,
          URI.class);

  private Immutables() {}

  /** Returns true for null, a scalar, an enum, a time, and a record of these. */
  static boolean contains(@Nullable Object value) {
    if (value == null || value instanceof Enum<?> || SCALARS.contains(value.getClass())) {
      return true;
    }
    if (value instanceof Record) {
      return hasImmutableComponents(value);
    }
    return value.getClass().getPackageName().equals("java.time");
  }

  private static boolean hasImmutableComponents(Object record) {
    try {
      for (Field field : record.getClass().getDeclaredFields()) {
        boolean isComponent = !Modifier.isStatic(field.getModifiers());
        if (isComponent && !(field.trySetAccessible() && contains(field.get(record)))) {
          return false;
        }
      }
      return true;
    } catch (IllegalAccessException error) {
      return false;
    }
  }
}
