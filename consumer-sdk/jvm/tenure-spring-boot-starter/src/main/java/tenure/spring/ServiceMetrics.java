package tenure.spring;

import io.micrometer.core.instrument.FunctionCounter;
import io.micrometer.core.instrument.FunctionTimer;
import io.micrometer.core.instrument.Gauge;
import io.micrometer.core.instrument.Meter;
import io.micrometer.core.instrument.MeterRegistry;
import io.micrometer.core.instrument.Tags;
import io.micrometer.core.instrument.binder.MeterBinder;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.regex.Pattern;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.scheduling.concurrent.CustomizableThreadFactory;
import tenure.Service;

/** Copies Tenure's metrics to Micrometer once a second, which also finds new series. */
final class ServiceMetrics implements MeterBinder, AutoCloseable {
  private static final Logger LOG = LoggerFactory.getLogger(ServiceMetrics.class);

  private static final Pattern SAMPLE =
      Pattern.compile("^(tenure_\\w+)(?:\\{(.*)})? ([-+.\\deE]+)$", Pattern.MULTILINE);
  private static final Pattern LABEL = Pattern.compile("(\\w+)=\"((?:[^\"\\\\]|\\\\.)*)\"");

  private record Series(String name, Tags tags) {}

  private final Map<MeterRegistry, Map<Series, Meter>> registries = new ConcurrentHashMap<>();
  private final ScheduledExecutorService timer;
  private volatile Map<Series, Double> values = Map.of();

  @SuppressWarnings("FutureReturnValueIgnored") // `refresh` logs its own failures.
  ServiceMetrics() {
    var threads = new CustomizableThreadFactory("tenure-metrics-");
    threads.setDaemon(true);
    timer = new ScheduledThreadPoolExecutor(1, threads);
    timer.scheduleWithFixedDelay(this::refresh, 1, 1, TimeUnit.SECONDS);
  }

  @Override
  public void bindTo(MeterRegistry registry) {
    registries.putIfAbsent(registry, new HashMap<>());
  }

  @Override
  public void close() {
    timer.shutdownNow();
  }

  private void refresh() {
    try {
      values = parse(Service.metrics());
      registries.forEach(this::update);
    } catch (RuntimeException error) {
      LOG.warn("Tenure's metrics are no longer updated", error);
      values = Map.of();
      timer.shutdown();
    }
  }

  private void update(MeterRegistry registry, Map<Series, Meter> meters) {
    for (var series : List.copyOf(meters.keySet())) {
      if (!values.containsKey(series)) {
        registry.remove(Objects.requireNonNull(meters.remove(series)));
      }
    }

    for (var series : values.keySet()) {
      if (!series.name().endsWith("_bucket") && !series.name().endsWith("_sum")) {
        meters.computeIfAbsent(series, added -> register(registry, added));
      }
    }
  }

  private static Map<Series, Double> parse(String text) {
    var parsed = new HashMap<Series, Double>();
    for (var sample = SAMPLE.matcher(text); sample.find(); ) {
      var tags = Tags.empty();
      var labels = sample.group(2);
      for (var label = LABEL.matcher(labels == null ? "" : labels); label.find(); ) {
        tags = tags.and(label.group(1), label.group(2));
      }
      parsed.put(new Series(sample.group(1), tags), Double.parseDouble(sample.group(3)));
    }
    return parsed;
  }

  /** A histogram becomes a timer without buckets. */
  private Meter register(MeterRegistry registry, Series series) {
    var name = series.name().replace('_', '.');
    if (name.endsWith(".total")) {
      return FunctionCounter.builder(
              name.replaceFirst("\\.total$", ""), this, self -> self.value(series))
          .tags(series.tags())
          .register(registry);
    }

    if (name.endsWith(".seconds.count")) {
      var sum = new Series(series.name().replaceFirst("_count$", "_sum"), series.tags());
      return FunctionTimer.builder(
              name.replaceFirst("\\.seconds\\.count$", ""),
              this,
              self -> (long) self.value(series),
              self -> self.value(sum),
              TimeUnit.SECONDS)
          .tags(series.tags())
          .register(registry);
    }
    return Gauge.builder(name, this, self -> self.value(series))
        .tags(series.tags())
        .register(registry);
  }

  private double value(Series series) {
    return values.getOrDefault(series, Double.NaN);
  }
}
