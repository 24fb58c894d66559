package tenure.spring;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.DoubleStream;
import java.util.stream.IntStream;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.awaitility.Awaitility;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.data.jpa.repository.config.EnableJpaRepositories;
import org.springframework.data.repository.CrudRepository;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.transaction.annotation.Transactional;

/**
 * Compares listeners without {@code @Transactional} with their annotated forms. {@code
 * docs/reference/benchmarks.md} has the command and the method.
 */
public final class SavepointBench {
  private static final double RATIO_MIN = 0.8;
  private static final int PARTITION_COUNT = 3;
  private static final int ROUND_COUNT = 3;
  private static final int WARM_UP_ROUND_COUNT = 4;

  private static final AtomicInteger CALL_COUNT = new AtomicInteger();

  /** Holds back the listeners until a turn's backlog is complete. */
  private static volatile CompletableFuture<Void> backlog = new CompletableFuture<>();

  private final String name = Servers.newName();
  private final String url = Servers.newDatabase();
  private final JdbcTemplate observer = Servers.connect(url);
  private final JdbcTemplate reader = Servers.connect(url + "?ApplicationName=reader");

  interface Notes extends CrudRepository<Note, UUID> {}

  @EnableAutoConfiguration
  @EnableJpaRepositories(considerNestedRepositories = true)
  static class Listeners {
    @Autowired Notes notes;

    @KafkaListener(topics = "${name}-record-plain")
    public void plain(String value) {
      save(List.of(value));
    }

    @KafkaListener(topics = "${name}-record-annotated")
    @Transactional
    public void annotated(String value) {
      save(List.of(value));
    }

    @KafkaListener(topics = "${name}-batch-plain", batch = "true")
    public void plainBatch(List<String> values) {
      save(values);
    }

    @KafkaListener(topics = "${name}-batch-annotated", batch = "true")
    @Transactional
    public void annotatedBatch(List<String> values) {
      save(values);
    }

    private void save(List<String> values) {
      backlog.join();
      CALL_COUNT.incrementAndGet();
      values.forEach(value -> notes.save(new Note(value)));
    }
  }

  private record Load(String intake, int recordCount, boolean hasReader) {}

  private record Turn(
      double perSecond,
      double clientCpuUs,
      double databaseCpuUs,
      double recordsPerCall,
      double queryCpuUs) {}

  private SavepointBench() {}

  public static void main(String[] arguments) throws Exception {
    System.exit(new SavepointBench().run() ? 0 : 1);
  }

  /** Returns whether the bound holds. */
  private boolean run() throws Exception {
    observer.execute("CREATE TABLE note (id uuid PRIMARY KEY, text text)");
    for (var intake : List.of("record", "batch")) {
      Servers.createTopic(name + "-" + intake + "-plain", PARTITION_COUNT);
      Servers.createTopic(name + "-" + intake + "-annotated", PARTITION_COUNT);
    }

    var application =
        new SpringApplicationBuilder(Listeners.class)
            .properties(
                "name=" + name,
                "spring.datasource.url=" + url + "?ApplicationName=listener",
                "spring.datasource.username=" + Servers.SUPERUSER,
                "spring.jpa.properties.hibernate.tenant_identifier_resolver="
                    + Tenants.class.getName(),
                "spring.flyway.enabled=false",
                "spring.liquibase.enabled=false",
                "spring.kafka.bootstrap-servers=" + Servers.BROKERS,
                "spring.kafka.consumer.group-id=" + name,
                "spring.kafka.consumer.auto-offset-reset=earliest",
                "spring.kafka.listener.concurrency=" + PARTITION_COUNT,
                "tenure.listener-groups=*",
                "tenure.service.local=true")
            .run();
    try (application) {
      var ratio = compare("record", new Load("record", 6_000, false), WARM_UP_ROUND_COUNT);
      var batches = new Load("batch", 30_000, true);
      compare("batch", batches, 1);

      // With an overflowed cache, a reader looks up every row that is newer than this transaction.
      Servers.connect(url).execute("BEGIN; SELECT txid_current()");
      compare("batch with an old transaction", batches, 0);
      return ratio >= RATIO_MIN;
    }
  }

  /** Prints the results, and returns the median ratio of the rates within a round. */
  private double compare(String title, Load load, int warmUpRoundCount) {
    var plain = new ArrayList<Turn>();
    var annotated = new ArrayList<Turn>();
    for (int round = -warmUpRoundCount; round < ROUND_COUNT; round++) {
      var forms = round % 2 == 0 ? List.of("plain", "annotated") : List.of("annotated", "plain");
      for (var form : forms) {
        var turn = measure(load, form);
        if (round >= 0) {
          (form.equals("plain") ? plain : annotated).add(turn);
        }
      }
    }

    print(title + ", plain", plain);
    print(title + ", annotated", annotated);
    var ratios =
        IntStream.range(0, ROUND_COUNT)
            .mapToDouble(round -> plain.get(round).perSecond() / annotated.get(round).perSecond())
            .sorted()
            .toArray();
    System.out.println(title + ": ratio " + summary(DoubleStream.of(ratios)));
    return ratios[ROUND_COUNT / 2];
  }

  private Turn measure(Load load, String form) {
    var count = load.recordCount();
    var end = committedCount() + count;
    observer.execute("TRUNCATE note");
    CALL_COUNT.set(0);

    backlog = new CompletableFuture<>();
    var topic = name + "-" + load.intake() + "-" + form;
    for (int index = 0; index < count; index++) {
      Servers.PRODUCER.send(new ProducerRecord<>(topic, index % PARTITION_COUNT, null, "note"));
    }
    Servers.PRODUCER.flush();

    var databaseUs = sessionsCpuUs("listener");
    var readerUs = sessionsCpuUs("reader");
    var clientUs = cpuUs(ProcessHandle.current());
    var isReading = new AtomicBoolean(load.hasReader());
    var queryCount = CompletableFuture.supplyAsync(() -> read(isReading));
    var startNs = System.nanoTime();

    backlog.complete(null);
    Awaitility.await()
        .atMost(Duration.ofMinutes(1))
        .pollInterval(Duration.ofMillis(25))
        .until(() -> committedCount() == end);
    isReading.set(false);

    return new Turn(
        count * 1e9 / (System.nanoTime() - startNs),
        (cpuUs(ProcessHandle.current()) - clientUs) / count,
        (sessionsCpuUs("listener") - databaseUs) / count,
        (double) count / CALL_COUNT.get(),
        (sessionsCpuUs("reader") - readerUs) / Math.max(1, queryCount.join()));
  }

  /** Returns the number of queries. */
  private int read(AtomicBoolean isReading) {
    int count = 0;
    for (; isReading.get(); count++) {
      reader.execute("SELECT count(*), pg_sleep(0.01) FROM note");
    }
    return count;
  }

  private long committedCount() {
    return observer.queryForObject(
        "SELECT coalesce(sum(next_offset), 0) FROM tenure_fence", Long.class);
  }

  private double sessionsCpuUs(String application) {
    var query =
        "SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND application_name ="
            + " ?";
    return observer.queryForList(query, Long.class, application).stream()
        .mapToDouble(id -> cpuUs(ProcessHandle.of(id).orElseThrow()))
        .sum();
  }

  private static double cpuUs(ProcessHandle process) {
    return process.info().totalCpuDuration().orElseThrow().toNanos() / 1e3;
  }

  private static void print(String title, List<Turn> turns) {
    System.out.printf(
        "%s: per_s %s, client_cpu_us %s, database_cpu_us %s, records_per_call %s, query_cpu_us"
            + " %s%n",
        title,
        summary(turns.stream().mapToDouble(Turn::perSecond)),
        summary(turns.stream().mapToDouble(Turn::clientCpuUs)),
        summary(turns.stream().mapToDouble(Turn::databaseCpuUs)),
        summary(turns.stream().mapToDouble(Turn::recordsPerCall)),
        summary(turns.stream().mapToDouble(Turn::queryCpuUs)));
  }

  /** Returns the median and the range. */
  private static String summary(DoubleStream values) {
    var sorted = values.sorted().toArray();
    return String.format(
        Locale.ROOT,
        "%.2f (%.2f-%.2f)",
        sorted[ROUND_COUNT / 2],
        sorted[0],
        sorted[ROUND_COUNT - 1]);
  }
}
