package tenure;

import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.UndeclaredThrowableException;
import java.sql.BatchUpdateException;
import java.sql.SQLException;
import java.sql.SQLTransientConnectionException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.IdentityHashMap;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.postgresql.util.PSQLException;
import org.postgresql.util.ServerErrorMessage;

/**
 * An exception as {@code call.rs} reads it.
 *
 * @param decision what the application wants for the record; empty for an ordinary failure
 */
record Failure(
    String message,
    String decision,
    long delayMs,
    @Nullable Diagnosis diagnosis,
    boolean isPoolTimeout) {
  /** The coordinator gets no text after this separator. {@code details.rs} has the rules. */
  static final String DETAILS = "; details: ";

  /** HikariCP closes a connection after this error, although it works. */
  static final String FEATURE_NOT_SUPPORTED = "0A000";

  static final String CONNECTION_FAILURE = "08006";

  /** It only repeats that an earlier statement of the transaction has failed. */
  static final String IN_FAILED_TRANSACTION = "25P02";

  private static final String SERIALIZATION_FAILURE = "40001";

  /** Bounds the search, because a batch has an exception for each of its statements. */
  private static final int CAUSES_MAX = 100;

  /** The classes of Tenure and of common libraries. */
  private static final Pattern LIBRARY =
      Pattern.compile(
          "tenure\\.([A-Z]|spring\\.internal\\.)|(java|javax|jakarta|jdk|sun|kotlin|okhttp3|feign"
              + "|tools\\.jackson|com\\.(sun|zaxxer|fasterxml)|io\\.(confluent|micrometer)"
              + "|org\\.(apache|hibernate|jooq|postgresql|springframework))\\.");

  /**
   * The fields of a database error. The server's message has no row values, unlike that of the
   * exception.
   */
  record Diagnosis(
      String code, @Nullable String message, @Nullable String detail, @Nullable String routine) {}

  /** A lost connection counts as the cause, so that an outage never makes a dead letter. */
  static Failure of(Throwable thrown, boolean isDisconnected) {
    List<Diagnosis> found = diagnoses(thrown);
    boolean isEvicted = found.stream().anyMatch(each -> each.code().equals(FEATURE_NOT_SUPPORTED));
    if (isDisconnected && !isEvicted) {
      found.add(new Diagnosis(CONNECTION_FAILURE, null, null, null));
    }
    Diagnosis diagnosis = found.isEmpty() ? null : found.get(classify(found).integer());

    Throwable error = unwrap(thrown);
    long delayMs = TimeUnit.MILLISECONDS.convert(delayOf(error));
    boolean isPoolTimeout =
        causes(thrown).stream().anyMatch(SQLTransientConnectionException.class::isInstance);
    return new Failure(
        describe(error, diagnosis), decisionOf(error), delayMs, diagnosis, isPoolTimeout);
  }

  /** Returns the first database error behind an exception that is not the fault of the data. */
  static Optional<SQLException> outage(@Nullable Throwable thrown) {
    for (Throwable cause : thrown == null ? List.<Throwable>of() : causes(thrown)) {
      if (cause instanceof SQLException error
          && diagnoses(error).stream().anyMatch(Failure::isOutage)) {
        return Optional.of(error);
      }
    }
    return Optional.empty();
  }

  /** Describes an error without the script that may follow its first paragraph. */
  static String summary(Throwable error) {
    String text =
        error instanceof TenureException ? String.valueOf(error.getMessage()) : error.toString();
    int end = text.indexOf("\n\n");
    return (end < 0 ? text : text.substring(0, end) + " (see the exception)")
        .replaceAll("\\s+", " ");
  }

  /** Returns the type, the place in the application and the SQLSTATE, which quote no record. */
  String typeAndPlace(Throwable error) {
    String place =
        Stream.of(error.getStackTrace())
            .filter(frame -> !LIBRARY.matcher(frame.getClassName()).lookingAt())
            .findFirst()
            .map(frame -> " at " + frame.getFileName() + ":" + frame.getLineNumber())
            .orElse("");
    return error.getClass().getSimpleName() + place + codeOf(diagnosis);
  }

  /** Turns a message that may quote a record into the details of a summary. */
  Failure withSummary(Throwable thrown) {
    Throwable error = unwrap(thrown);
    if (isDecision() || error instanceof TenureException) {
      return this;
    }

    String details = causeOf(error, diagnosis).replaceAll("\\s+", " ").strip();
    String text = typeAndPlace(error) + (details.isEmpty() ? "" : DETAILS + details);
    return new Failure(text, decision, delayMs, diagnosis, isPoolTimeout);
  }

  boolean isDecision() {
    return !decision.isEmpty();
  }

  boolean isSerializationFailure() {
    return diagnosis != null && diagnosis.code().equals(SERIALIZATION_FAILURE);
  }

  boolean isTransient() {
    if (diagnosis == null) {
      return false;
    }

    WireReader result = classify(List.of(diagnosis));
    result.integer();
    return result.flag();
  }

  void write(WireWriter out) {
    out.text(message).text(decision).wide(delayMs);
    if (diagnosis == null) {
      out.text(null).text(null).text(null);
    } else {
      out.text(diagnosis.code()).text(diagnosis.detail()).text(diagnosis.routine());
    }
    out.flag(isPoolTimeout);
  }

  /** Returns the index of the decisive error, and whether it is transient. */
  private static WireReader classify(List<Diagnosis> diagnoses) {
    WireWriter request =
        new WireWriter()
            .list(diagnoses, (out, each) -> new Failure("", "", 0, each, false).write(out));
    return Native.call(Native.Operation.CLASSIFY, 0, request);
  }

  private static boolean isOutage(Diagnosis diagnosis) {
    WireWriter request = new WireWriter();
    new Failure("", "", 0, diagnosis, false).write(request);
    return !diagnosis.code().equals(IN_FAILED_TRANSACTION)
        && Native.call(Native.Operation.IS_OUTAGE, 0, request).flag();
  }

  private static Duration delayOf(Throwable error) {
    if (error instanceof Pause pause) {
      return pause.delay();
    }
    return error instanceof RetryAfter retry ? retry.delay() : Duration.ZERO;
  }

  private static String decisionOf(Throwable error) {
    if (error instanceof Pause) {
      return "pause";
    }
    if (error instanceof RetryAfter) {
      return "defer";
    }
    if (error instanceof Reject) {
      return "reject";
    }
    return error instanceof Skip ? "skip" : "";
  }

  /** Removes the wrappers that reflection and futures add. */
  private static Throwable unwrap(Throwable error) {
    boolean isWrapper =
        error instanceof UndeclaredThrowableException
            || error instanceof InvocationTargetException
            || error instanceof CompletionException
            || error instanceof ExecutionException;
    Throwable cause = error.getCause();
    return isWrapper && cause != null ? unwrap(cause) : error;
  }

  static String describe(Throwable error, @Nullable Diagnosis diagnosis) {
    String text = Objects.toString(error.getMessage(), "");
    if (text.isEmpty() || (decisionOf(error).isEmpty() && !(error instanceof TenureException))) {
      String cause = causeOf(error, diagnosis);
      text = error.getClass().getSimpleName() + (cause.isEmpty() ? "" : ": " + cause);
    }
    return (text + codeOf(diagnosis)).replaceAll("\\s+", " ").strip();
  }

  private static String causeOf(Throwable error, @Nullable Diagnosis diagnosis) {
    if (diagnosis != null && diagnosis.message() != null) {
      return diagnosis.message();
    }
    return Objects.toString(error.getMessage(), "").lines().findFirst().orElse("");
  }

  private static String codeOf(@Nullable Diagnosis diagnosis) {
    return diagnosis == null ? "" : " (" + diagnosis.code() + ")";
  }

  private static List<Diagnosis> diagnoses(Throwable thrown) {
    List<Diagnosis> found = new ArrayList<>();
    for (Throwable cause : causes(thrown)) {
      if (repeatsNextError(cause)) {
        continue;
      }

      ServerErrorMessage server =
          cause instanceof PSQLException error ? error.getServerErrorMessage() : null;
      if (server != null && server.getSQLState() != null) {
        found.add(
            new Diagnosis(
                server.getSQLState(),
                server.getMessage(),
                server.getDetail(),
                server.getRoutine()));
      } else if (cause instanceof SQLException error && error.getSQLState() != null) {
        found.add(new Diagnosis(error.getSQLState(), null, null, null));
      } else if (cause instanceof SQLTransientConnectionException) {
        found.add(new Diagnosis(CONNECTION_FAILURE, null, null, null));
      }
    }
    return found;
  }

  /** A batch and a pool's timeout copy the SQLSTATE of an error, but not the server's message. */
  private static boolean repeatsNextError(Throwable error) {
    if (error instanceof SQLTransientConnectionException timeout) {
      return timeout.getNextException() instanceof PSQLException next
          && next.getServerErrorMessage() != null;
    }
    return error instanceof BatchUpdateException batch && batch.getNextException() != null;
  }

  /** Returns an exception and those that led to it or followed it. */
  static List<Throwable> causes(Throwable thrown) {
    Set<Throwable> seen = Collections.newSetFromMap(new IdentityHashMap<>());
    List<Throwable> found = new ArrayList<>(List.of(thrown));
    seen.add(thrown);

    for (int index = 0; index < found.size() && index < CAUSES_MAX; index++) {
      Throwable each = found.get(index);
      List<@Nullable Throwable> related = new ArrayList<>();
      related.add(each.getCause());
      related.add(each instanceof SQLException error ? error.getNextException() : null);
      related.addAll(List.of(each.getSuppressed()));
      related.stream().filter(other -> other != null && seen.add(other)).forEach(found::add);
    }
    return found;
  }
}
