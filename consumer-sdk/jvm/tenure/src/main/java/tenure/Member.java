package tenure;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import org.jspecify.annotations.Nullable;

/** Runs a service on a thread of its own, and joins the group again after the JVM has stalled. */
final class Member {
  private static final long START_POLL_MS = 20;

  /** How long the caller waits for the checks of a service that waits for its servers. */
  private static final long START_GRACE_NANOS = TimeUnit.SECONDS.toNanos(5);

  private final Plan plan;
  private final CountDownLatch hasEnded = new CountDownLatch(1);
  private volatile Task task;
  private volatile boolean isStopping;
  private volatile boolean hasThrown;
  private volatile @Nullable Throwable failure;

  private Member(Plan plan) {
    this.plan = plan;
    task = Task.start(plan, plan.runRequest());
  }

  static Member start(Plan plan, CompletableFuture<@Nullable Void> ended) {
    Member member = new Member(plan);
    try {
      Thread thread = new Thread(() -> member.serve(ended), "tenure-dispatcher");
      thread.setDaemon(false);
      thread.start();
    } catch (Throwable error) {
      member.task.release();
      throw error;
    }
    return member;
  }

  void stop() {
    isStopping = true;
    task.stop();
  }

  boolean isReady() {
    return task.status().isReady();
  }

  /** Returns an empty text if the rollout may continue. */
  String rolloutHalt() {
    return task.status().rolloutHalt();
  }

  @Nullable Throwable failure() {
    return failure;
  }

  /** An interrupt stops the service, and this waits for its end. */
  void awaitStart() {
    long started = System.nanoTime();
    try {
      boolean isOver = false;
      while (!isOver && !task.status().hasStarted()) {
        isOver = hasEnded.await(START_POLL_MS, TimeUnit.MILLISECONDS);
        isOver |= plan.waitsForServers && System.nanoTime() - started >= START_GRACE_NANOS;
      }
    } catch (InterruptedException interrupt) {
      Thread.currentThread().interrupt();
      awaitEnd();
    }
  }

  /** An interrupt stops the service gracefully. Allocates nothing while it waits. */
  void awaitEnd() {
    boolean wasInterrupted = false;
    while (hasEnded.getCount() > 0) {
      try {
        hasEnded.await();
      } catch (InterruptedException interrupt) {
        wasInterrupted = true;
        stop();
      }
    }

    if (wasInterrupted) {
      Thread.currentThread().interrupt();
    }
  }

  void throwFailure() {
    Throwable error = failure;
    hasThrown = error != null;
    if (error instanceof Error fatal) {
      throw fatal;
    }
    if (error != null) {
      throw new TenureException(
          error instanceof TenureException ? String.valueOf(error.getMessage()) : error.toString(),
          error);
    }
  }

  private void serve(CompletableFuture<@Nullable Void> ended) {
    try {
      while (task.serve().wasStalled() && !isStopping) {
        Log.LOGGER.info("the application has resumed; joining group {} again", plan.group);
        task = Task.start(plan, plan.runRequest());
        if (isStopping) {
          task.stop();
        }
      }
    } catch (Throwable error) {
      failure = error;
    } finally {
      // Nothing up to here allocates, so the waiting threads continue even if the heap is full.
      hasEnded.countDown();
    }

    Throwable error = failure;
    if (error == null) {
      ended.complete(null);
    } else {
      ended.completeExceptionally(error);
      logFailure(Failure.summary(error), error instanceof TenureException ? null : error);
    }
  }

  /** Repeats the entry until the application has received the failure, or closes the service. */
  private void logFailure(String summary, @Nullable Throwable details) {
    Log.LOGGER.error("the service {} has stopped: {}", plan.group, Log.escape(summary), details);

    CompletableFuture.delayedExecutor(1, TimeUnit.MINUTES)
        .execute(
            () -> {
              if (!isStopping && !hasThrown) {
                logFailure(summary, null);
              }
            });
  }
}
