package tenure.spring.internal.container;

import java.lang.reflect.Method;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.Callable;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.kafka.annotation.KafkaHandler;
import org.springframework.kafka.listener.KafkaBackoffException;
import org.springframework.kafka.listener.ListenerExecutionFailedException;
import org.springframework.kafka.support.Acknowledgment;
import org.springframework.kafka.support.KafkaUtils;
import org.springframework.transaction.UnexpectedRollbackException;
import tenure.Pause;
import tenure.Service;
import tenure.Skip;
import tenure.spring.internal.support.Rejections;
import tenure.spring.internal.transaction.CallTransaction;
import tenure.spring.internal.transaction.FencedTransaction;
import tenure.spring.internal.transaction.NoDatabase;
import tenure.spring.internal.transaction.OtherConnections;

/**
 * One attempt of a listener, in a fenced transaction unless its group has no database.
 *
 * <table>
 *   <caption>The first row that applies decides what follows a failure</caption>
 *   <tr><th>Failure<th>Result
 *   <tr><td>A refusal, or an outage<td>Tenure retries
 *   <tr><td>{@code Reject} or another decision<td>Tenure applies it
 *   <tr><td>Of a {@code @TenureListener}<td>A dead letter for {@code rejectOn}; otherwise a retry
 *   <tr><td>After a {@code nack}<td>The record comes again after the delay
 *   <tr><td>In a trial<td>The partition returns to the member that failed first
 *   <tr><td>That a rollout samples<td>Tenure retries, and tries the record on a settled member
 *   <tr><td>That Spring Kafka would not have had<td>Tenure splits the batch, or retries
 *   <tr><td>Without an error handler<td>A dead letter for invalid data; otherwise Tenure retries
 *   <tr><td>Of several records<td>Tenure splits the batch
 *   <tr><td>The error handler backs off<td>The partition pauses, or with parallel keys the key
 *   <tr><td>The error handler keeps the record<td>Tenure retries
 *   <tr><td>The error handler recovers<td>The recoverer's writes commit with the offset, and so
 *       does what a listener without a transaction has completed
 * </table>
 */
public final class ContainerCall {
  private static final Logger LOG = LoggerFactory.getLogger(ContainerCall.class);

  private static final ThreadLocal<ContainerCall> CURRENT = new ThreadLocal<>();

  private final ListenerContainer container;
  private final List<Input> inputs;
  private final List<ConsumerRecord<Object, Object>> records;
  private final Optional<FencedTransaction> fenced;
  private final CallTransaction transaction;
  private final boolean isTrial = Service.isTrial();
  private final boolean isSampled = Service.isSampled();
  private final CallAcknowledgment acknowledgment;
  private final Delivery delivery;
  private final Sends sends;
  private boolean needsAcknowledgment;

  /** False if interceptors or the filter have dropped all records. */
  private boolean hasReachedListener;

  /** Whether one record's failure has rolled back the writes of the others. */
  private boolean hasUndoneBatch;

  /** Whether a failure has been kept from the listener's {@code errorHandler}. */
  private boolean isWithheld;

  /** What the last invocation of the listener has thrown. */
  private @Nullable Exception thrown;

  ContainerCall(ListenerContainer container, List<Input> inputs, Sends sends) {
    this.container = container;
    this.inputs = inputs;
    this.records = inputs.stream().map(Input::record).toList();
    this.sends = sends;
    fenced = container.hasDatabase() ? Optional.of(FencedTransaction.required()) : Optional.empty();
    transaction = fenced.isPresent() ? fenced.get() : new NoDatabase();
    acknowledgment = new CallAcknowledgment(container.takesBatches());
    delivery = new Delivery(container, records, acknowledgment);
  }

  /** Returns the call that runs on this thread. It ends before the commit and its callbacks. */
  public static Optional<ContainerCall> current() {
    return Optional.ofNullable(CURRENT.get());
  }

  /** Returns the transaction of the call that runs on this thread. */
  static CallTransaction transaction() {
    return current().orElseThrow().transaction;
  }

  public List<Input> inputs() {
    return inputs;
  }

  void run() throws Exception {
    var description = container.description();
    container.retries().checkDue(records);
    fenced.ifPresent(this::enter);

    CURRENT.set(this);
    KafkaUtils.setConsumerGroupId(description.group());
    try {
      attempt();
      container.retries().forget(records);
    } catch (Exception error) {
      var failure = acknowledgment.nacked().map(nack -> afterNack(nack, error)).orElse(error);

      // With parallel keys, no later record would replace the state of one that has ended so.
      var hasEnded =
          Rejections.decision(failure).filter(each -> !(each instanceof Pause)).isPresent();
      if (hasEnded && container.parallelKeys().isPresent()) {
        container.retries().forget(records);
      }
      throw failure;
    } finally {
      acknowledgment.end();
      CURRENT.remove();
      Sends.leave();
      KafkaUtils.clearConsumerGroupId();
    }
  }

  private void enter(FencedTransaction fenced) {
    fenced.separate(container.listener().separation());
    sends.enter(fenced);
    OtherConnections.enter(container.description().name());
  }

  /** Runs the invocation of one of the listener's methods. */
  public @Nullable Object invoke(
      Method method, boolean hasRecords, Callable<@Nullable Object> invocation) throws Exception {
    // The member that failed may have a newer method for the record's type.
    if (isTrial && isDefaultHandler(method)) {
      throw new Skip();
    }
    hasReachedListener |= hasRecords;

    Object result;
    try {
      result = invocation.call();
      thrown = null;
      hasUndoneBatch = false;
    } catch (Exception error) {
      thrown = error;
      hasUndoneBatch = records.size() > 1 && !transaction.isIndependent();
      sends.forgetFailure();
      throw error;
    }

    // A filtered record needs no acknowledgment, so only the method's own return counts.
    if (List.of(method.getParameterTypes()).contains(Acknowledgment.class)) {
      needsAcknowledgment = delivery.isAcknowledgedManually();
    }
    return result;
  }

  /** Decides whether to keep a failure from the listener's {@code errorHandler}. */
  boolean withhold(Exception error) {
    isWithheld = isDecided(error) || hasUndoneBatch || transaction.ownFailure().isPresent();
    return isWithheld;
  }

  private boolean isDecided(Exception error) {
    return isTrial
        || isSampled
        || acknowledgment.nacked().isPresent()
        || verdict(error).isPresent();
  }

  /** Returns the exception that goes straight to Tenure, past every error handler and a nack. */
  private Optional<Exception> verdict(Exception error) {
    // The listener has caught a NOWAIT under its own savepoint, and then defers its record.
    var decision = container.listener().verdict(error).or(() -> Rejections.decision(error));
    if (decision.isPresent() && fenced.filter(FencedTransaction::hasUndoneTimeout).isPresent()) {
      return decision;
    }

    return transaction
        .failure()
        .<Exception>map(failure -> failure)
        .or(() -> container.listener().verdict(error))
        .or(() -> Service.outage(error))
        .or(() -> decision)
        .or(() -> Rejections.cause(error, KafkaBackoffException.class).map(this::untilDue));
  }

  private void attempt() throws Exception {
    var description = container.description();
    var start =
        container.hasErrorHandler() && !transaction.isIndependent()
            ? fenced.orElseThrow().mark()
            : null;
    try {
      container.tracing().receive(description.name(), description.group(), records, this::deliver);
    } catch (Exception error) {
      recover(error, start);
    } finally {
      delivery.end();
    }
  }

  private @Nullable Object deliver() throws Exception {
    delivery.run();
    sends.check();
    // The member that failed may have a newer filter, which selects the record.
    if (isTrial && !hasReachedListener) {
      throw new Skip();
    }
    if (!hasReachedListener) {
      LOG.debug(
          "{} has dropped offset {} without a call",
          container.description().name(),
          records.get(0).offset());
    }

    var nack = acknowledgment.nacked();
    if (nack.isPresent()) {
      throw hold(nack.get(), nack.get().reason());
    }
    // Advice has swallowed the exception.
    if (hasUndoneBatch) {
      throw Retries.split();
    }
    if (needsAcknowledgment && !acknowledgment.isComplete()) {
      transaction.refuse(
          "the listener returned without acknowledge or nack; call one of them before it returns");
    }

    transaction.flush();
    // The listener's errorHandler or advice has swallowed the exception.
    if (thrown != null) {
      noteAbsorbed(inputs, Rejections.describe(thrown));
    }
    return null;
  }

  private void recover(Exception error, FencedTransaction.@Nullable Mark start) throws Exception {
    if (isDecided(error)) {
      throw verdict(error).orElse(error);
    }

    if (records.size() > 1 && (container.hasErrorHandler() || isWithheld)) {
      throw Retries.split();
    }
    var ownFailure = transaction.ownFailure();
    if (ownFailure.isPresent()) {
      throw ownFailure.get();
    }
    if (!container.hasErrorHandler()) {
      container.retries().countUnhandled(records.get(0), Rejections.unwrap(error));
      throw Rejections.rejectInvalid(error);
    }

    if (start != null) {
      fenced.orElseThrow().undo(start);
    }
    fenced.ifPresent(FencedTransaction::checkNotAborted);
    sends.beginRecovery();
    var failed = delivery.delivered().size() == 1 ? delivery.delivered().get(0) : records.get(0);
    var outcome = container.retries().handle(container, failed, decorate(error));

    // The error handler catches what its recoverer throws.
    var outage = Service.outage(null);
    if (outage.isPresent()) {
      container.retries().forget(records);
      throw outage.get();
    }
    sends.check();
    transaction.flush();

    var backOff = outcome.backOff();
    if (backOff != null || outcome.passesRecord()) {
      noteAbsorbed(inputs, Rejections.describe(error));
    }
    if (backOff != null) {
      var reason = "the error handler retries after " + Rejections.describe(error);
      throw container.retries().hold(records, records.get(0), backOff, reason);
    }
    if (!outcome.passesRecord()) {
      throw Rejections.unwrap(error);
    }
  }

  private static void noteAbsorbed(List<Input> failed, String error) {
    failed.forEach(input -> Service.noteAbsorbed(input.message().record(), error));
  }

  /** Returns the exception for Tenure, when {@code error} has followed a nack. */
  private Exception afterNack(CallAcknowledgment.Nack nack, Exception error) {
    var verdict = verdict(error);
    if (verdict.isPresent()) {
      return verdict.get();
    }

    // The listener has caught a failure, so its transaction cannot commit. The nack has the cause.
    if (Rejections.unwrap(error) instanceof UnexpectedRollbackException) {
      return hold(nack, nack.reason());
    }

    var name = container.description().name();
    Service.logFailure(name + " failed after nack; its record comes again", error);
    return hold(nack, nack.reason() + "; the call then failed with " + Rejections.describe(error));
  }

  private RuntimeException hold(CallAcknowledgment.Nack nack, String reason) {
    // The records before it could only commit in a second call, which would repeat their effects.
    if (nack.index() > 0 && fenced.isEmpty()) {
      return transaction.refusal(
          "nack within a batch needs a rollback, and the group has no database; use a record"
              + " listener, or throw an exception to have the whole batch retried");
    }

    if (isSampled) {
      return new IllegalStateException("the record waits for a second opinion: " + reason);
    }

    noteAbsorbed(inputs.subList(0, 1), reason);
    var record = delivery.delivered().get(nack.index());
    return container.retries().hold(records, record, nack.delay(), reason);
  }

  /** A record of a retry topic is early. The pause replaces that of Spring Kafka's scheduler. */
  private Pause untilDue(KafkaBackoffException early) {
    container.resumePartition(early.getTopicPartition());
    var delayMs = Math.max(0, early.getDueTimestamp() - System.currentTimeMillis());
    return new Pause(Duration.ofMillis(delayMs), "the next record of the retry topic is not due");
  }

  private static boolean isDefaultHandler(Method method) {
    var handler = AnnotatedElementUtils.findMergedAnnotation(method, KafkaHandler.class);
    return handler != null && handler.isDefault();
  }

  /** Error handlers and the headers of dead-letter records expect this form. */
  private Exception decorate(Exception error) {
    var group = container.description().group();
    return error instanceof ListenerExecutionFailedException
        ? new ListenerExecutionFailedException(error.getMessage(), group, error.getCause())
        : new ListenerExecutionFailedException("Listener failed", group, error);
  }
}
