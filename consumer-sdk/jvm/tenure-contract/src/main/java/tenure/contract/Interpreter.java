package tenure.contract;

import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicInteger;
import tenure.Reject;

/** Runs scripts. {@code tests/service/workers/contract/script.rs} does the same in Rust. */
final class Interpreter {
  private static final long GATE_POLL_MS = 20;

  private final boolean isDisabled;
  private final Map<Long, Integer> calls = new ConcurrentHashMap<>();
  private final AtomicInteger sleepers = new AtomicInteger();

  interface Statements {
    void execute(String sql) throws Exception;
  }

  Interpreter(boolean isDisabled) {
    this.isDisabled = isDisabled;
  }

  void run(Script script, String stage, Statements statements) throws Exception {
    if (isDisabled || !stage.equals(script.stage()) || !takesTurn(script)) {
      return;
    }

    if (script.gate() != null) {
      passGate(script.gate());
    }
    if (script.sleepMs() > 0) {
      sleepCounted(script.sleepMs());
    }

    try {
      act(script, statements);
    } catch (Exception error) {
      switch (script.onError()) {
        case "reject" -> throw new Reject(String.valueOf(error.getMessage()), error);
        case "return" -> throw error;
        case "roll_back" -> rollBackToSavepoint(statements);
        default -> {}
      }
    }
  }

  private boolean takesTurn(Script script) {
    int count = calls.merge(script.id(), 1, Integer::sum);
    return script.times() == null || count <= script.times();
  }

  private static void passGate(String gate) throws InterruptedException {
    Path file = Path.of(Worker.variable("GATES"), gate);
    if (Files.exists(file)) {
      System.out.println("waiting at " + gate + ".");
    }
    while (Files.exists(file)) {
      Thread.sleep(GATE_POLL_MS);
    }
  }

  private void sleepCounted(long milliseconds) throws InterruptedException {
    System.out.println("sleepers=" + sleepers.incrementAndGet());
    try {
      Thread.sleep(milliseconds);
    } finally {
      sleepers.decrementAndGet();
    }
  }

  private static void act(Script script, Statements statements) throws Exception {
    for (String sql : script.sql()) {
      statements.execute(sql);
    }
    if (script.error() != null) {
      throw new IllegalStateException(script.error());
    }
  }

  private static void rollBackToSavepoint(Statements statements) {
    try {
      statements.execute("ROLLBACK TO script");
    } catch (Exception ignored) {
      // The script swallows every error.
    }
  }
}
