package tenure.spring.internal.support;

import io.micrometer.observation.Observation;
import io.micrometer.observation.ObservationRegistry;
import io.micrometer.observation.transport.Kind;
import io.micrometer.observation.transport.ReceiverContext;
import io.micrometer.observation.transport.SenderContext;
import java.nio.charset.StandardCharsets;
import java.util.List;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.common.header.Headers;
import org.jspecify.annotations.Nullable;
import org.springframework.context.ApplicationContext;
import org.springframework.kafka.listener.DelegatingMessageListener;
import org.springframework.util.ReflectionUtils;

/** Observes calls and published records, which gives them timers and continues their traces. */
public record Tracing(ObservationRegistry registry) {
  /** Unlike {@code ObservationRegistry.NOOP}, it hides the observation of the thread. */
  private static final ObservationRegistry HIDING =
      Proxies.implement(
          ObservationRegistry.class,
          (proxy, method, arguments) ->
              method.getName().equals("getCurrentObservation")
                  ? null
                  : method.invoke(ObservationRegistry.NOOP, arguments));

  /** Keeps an adapter and its delegates from stopping the observation of {@link #receive}. */
  public static <T> T detach(T adapter) {
    var target = Proxies.target(adapter, Object.class);
    var setter =
        ReflectionUtils.findMethod(
            target.getClass(), "setObservationRegistry", ObservationRegistry.class);
    if (setter != null) {
      ReflectionUtils.invokeMethod(setter, target, HIDING);
    }
    if (target instanceof DelegatingMessageListener<?> outer) {
      detach(outer.getDelegate());
    }
    return adapter;
  }

  public static Tracing of(ApplicationContext context) {
    var isEnabled =
        context
            .getEnvironment()
            .getProperty("spring.kafka.listener.observation-enabled", Boolean.class, true);
    var registry = context.getBeanProvider(ObservationRegistry.class).getIfUnique();
    return new Tracing(isEnabled && registry != null ? registry : ObservationRegistry.NOOP);
  }

  /** A call with several records starts a new trace. */
  public @Nullable Object receive(
      String listener,
      String group,
      List<ConsumerRecord<Object, Object>> records,
      Observation.CheckedCallable<@Nullable Object, Exception> call)
      throws Exception {
    var record = records.get(0);
    var context =
        new ReceiverContext<Headers>(
            (headers, name) -> records.size() == 1 ? text(headers, name) : null, Kind.CONSUMER);
    context.setCarrier(record.headers());

    return observation("tenure.listener", context, record.topic(), "process")
        .lowCardinalityKeyValue("messaging.consumer.group.name", group)
        .lowCardinalityKeyValue("tenure.listener.id", listener)
        .highCardinalityKeyValue(
            "messaging.destination.partition.id", Integer.toString(record.partition()))
        .highCardinalityKeyValue("messaging.kafka.offset", Long.toString(record.offset()))
        .observeChecked(call);
  }

  /** Adds the trace's headers before it runs {@code store}, unless the record has them. */
  public void send(String topic, Headers headers, Runnable store) {
    var context =
        new SenderContext<Headers>(
            (carrier, name, value) -> addMissing(headers, name, value), Kind.PRODUCER);
    context.setCarrier(headers);
    observation("tenure.template", context, topic, "send").observe(store);
  }

  private Observation observation(
      String name, Observation.Context context, String topic, String operation) {
    return Observation.createNotStarted(name, () -> context, registry)
        .contextualName(operation + " " + topic)
        .lowCardinalityKeyValue("messaging.system", "kafka")
        .lowCardinalityKeyValue("messaging.destination.name", topic);
  }

  private static @Nullable String text(Headers headers, String name) {
    var header = headers.lastHeader(name);
    return header == null || header.value() == null
        ? null
        : new String(header.value(), StandardCharsets.UTF_8);
  }

  private static void addMissing(Headers headers, String name, String value) {
    if (headers.lastHeader(name) == null) {
      headers.add(name, value.getBytes(StandardCharsets.UTF_8));
    }
  }
}
