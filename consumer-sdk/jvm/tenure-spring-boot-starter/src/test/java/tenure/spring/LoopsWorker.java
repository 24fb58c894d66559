package tenure.spring;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.math.BigDecimal;
import java.net.Socket;
import java.net.URI;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.ArrayList;
import java.util.List;
import java.util.Queue;
import java.util.StringJoiner;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.atomic.AtomicLong;

/**
 * The JVM of {@code bench loops} and {@code bench keys}, which runs one job after the other. {@code
 * tests/bench/src/loops/worker.rs} has the protocol.
 */
public final class LoopsWorker {
  static final String UPSERT =
      "INSERT INTO balances VALUES (?, 1, ?, ?) ON CONFLICT (account) DO UPDATE SET orders ="
          + " balances.orders + 1, cents = balances.cents + excluded.cents, sent = excluded.sent";
  static final String STORE_OFFSET = "UPDATE offsets SET next_offset = ? WHERE partition_index = ?";

  private static final AtomicLong CALLS = new AtomicLong();
  private static final Queue<Long> DELAYS_US = new ConcurrentLinkedQueue<>();

  public record Item(
      String id, String sku, String title, int count, BigDecimal price, List<String> tags) {}

  public record Order(
      String id,
      String type,
      Instant at,
      int customer,
      int merchant,
      long cents,
      BigDecimal discount,
      long sent,
      List<Item> items) {}

  record Job(JsonNode fields) {
    String text(String name) {
      return fields.get(name).asText();
    }

    boolean is(String name, String value) {
      return text(name).equals(value);
    }

    boolean isTimed() {
      return fields.get("load").has("Trickle");
    }

    boolean hasDatabase() {
      return !fields.get("driver").isNull();
    }

    boolean hasKeys() {
      return !fields.get("keys").isNull();
    }

    String jdbcUrl() {
      var url = URI.create(text("database_url"));
      return "jdbc:postgresql://%s:%s%s?user=%s"
          .formatted(url.getHost(), url.getPort(), url.getPath(), url.getUserInfo());
    }
  }

  /** A job that has started. */
  interface Running {
    void stop() throws Exception;
  }

  private final List<Path> compilerTimes = compilerTimes();
  private Running running = () -> {};

  private LoopsWorker() throws IOException {}

  public static void main(String[] arguments) {
    var address = System.getenv("BENCH_HARNESS").split(":");
    try (var harness = new Socket(address[0], Integer.parseInt(address[1]))) {
      var worker = new LoopsWorker();
      var requests = new BufferedReader(new InputStreamReader(harness.getInputStream(), UTF_8));
      for (String request; (request = requests.readLine()) != null; ) {
        harness.getOutputStream().write((worker.respond(request) + "\n").getBytes(UTF_8));
      }
    } catch (Exception failure) {
      failure.printStackTrace();
    }
    Runtime.getRuntime().halt(1);
  }

  static void count(int records) {
    CALLS.addAndGet(records);
  }

  static void time(Order order) {
    DELAYS_US.add(ChronoUnit.MICROS.between(Instant.EPOCH, Instant.now()) - order.sent());
    count(1);
  }

  private String respond(String request) throws Exception {
    switch (request) {
      case "usage":
        return usage();
      case "delays":
        return delays();
      case "stop":
        running.stop();
        running = () -> {};
        CALLS.set(0);
        return "";
      default:
        DELAYS_US.clear();
        var job = new Job(new ObjectMapper().readTree(request));
        running = job.is("language", "Spring") ? LoopsSpring.start(job) : LoopsJava.start(job);
        return "";
    }
  }

  private String usage() throws IOException {
    long compilerNs = 0;
    for (var file : compilerTimes) {
      compilerNs += Long.parseLong(Files.readString(file).split(" ")[0]);
    }

    var cpu = ProcessHandle.current().info().totalCpuDuration().orElseThrow();
    return CALLS.get() + " " + cpu.toNanos() + " " + compilerNs;
  }

  private static String delays() {
    var delays = new StringJoiner(" ");
    while (!DELAYS_US.isEmpty()) {
      delays.add(DELAYS_US.remove().toString());
    }
    return delays.toString();
  }

  /** Returns the files that hold the CPU time of the JIT compiler's threads. */
  private static List<Path> compilerTimes() throws IOException {
    var files = new ArrayList<Path>();
    try (var threads = Files.newDirectoryStream(Path.of("/proc/self/task"))) {
      for (var thread : threads) {
        if (Files.readString(thread.resolve("comm")).contains("Compiler")) {
          files.add(thread.resolve("schedstat"));
        }
      }
    }
    return files;
  }
}
