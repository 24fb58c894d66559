package tenure.spring.internal.container;

import java.time.Duration;
import java.util.Optional;
import org.jspecify.annotations.Nullable;
import org.springframework.kafka.support.Acknowledgment;
import org.springframework.util.Assert;
import tenure.spring.internal.transaction.FencedTransaction;

/** Notes what a listener wants for its records. The offset commits only with the transaction. */
final class CallAcknowledgment implements Acknowledgment {
  /** The record at {@code index} is to come again after {@code delay}. */
  record Nack(int index, Duration delay, String reason) {}

  private final boolean isBatch;
  private volatile int recordCount = 1;
  private volatile boolean isComplete;
  private volatile boolean hasEnded;
  private volatile @Nullable Nack nack;

  CallAcknowledgment(boolean isBatch) {
    this.isBatch = isBatch;
  }

  @Override
  public void acknowledge() {
    checkOpen();
    isComplete = true;
  }

  @Override
  public void acknowledge(int index) {
    checkIndex(index);
    if (index == recordCount - 1) {
      isComplete = true;
    }
  }

  @Override
  public void nack(Duration delay) {
    if (isBatch) {
      throw new UnsupportedOperationException("a batch listener must call nack(index, sleep)");
    }
    checkOpen();
    note(0, delay);
  }

  @Override
  public void nack(int index, Duration delay) {
    checkIndex(index);
    note(index, delay);
  }

  void expect(int recordCount) {
    this.recordCount = recordCount;
  }

  boolean isComplete() {
    return isComplete;
  }

  Optional<Nack> nacked() {
    return Optional.ofNullable(nack);
  }

  void end() {
    hasEnded = true;
  }

  private void note(int index, Duration delay) {
    Assert.isTrue(!delay.isNegative(), "the delay of nack must not be negative");

    var caught = FencedTransaction.current().flatMap(transaction -> transaction.caught.describe());
    var reason = "the listener called nack" + caught.map(text -> " after " + text).orElse("");
    nack = new Nack(index, delay, reason);
  }

  private void checkIndex(int index) {
    if (!isBatch) {
      throw new UnsupportedOperationException("only a batch listener can pass an index");
    }
    checkOpen();
    Assert.isTrue(index >= 0 && index < recordCount, "the index is outside the batch");
  }

  /** A late call shows that the work has left the transaction. A repeated one is harmless. */
  private void checkOpen() {
    Assert.state(
        !hasEnded || isComplete,
        "the listener has returned; finish the work and acknowledge before that");
  }
}
