package tenure.spring.internal.support;

import java.sql.SQLException;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.stream.Stream;
import org.postgresql.util.PSQLException;
import org.springframework.kafka.listener.ErrorHandlingUtils;
import org.springframework.kafka.support.converter.ConversionException;
import org.springframework.messaging.converter.MessageConversionException;
import org.springframework.messaging.handler.annotation.support.MethodArgumentNotValidException;
import org.springframework.validation.Errors;
import tenure.Pause;
import tenure.Reject;
import tenure.RetryAfter;
import tenure.Service;
import tenure.Skip;
import tenure.TenureException;

/** Finds the decision about a record in an exception that Spring or a library may have wrapped. */
public record Rejections(List<Class<? extends Throwable>> rejectOn) {
  /** The coordinator gets no text after this separator, as with {@link Service#describe}. */
  public static final String DETAILS = "; details: ";

  /** Bounds the search, because causes can form a cycle. */
  private static final int CAUSES_MAX = 32;

  /** Returns the decision that an exception is, or has as a cause. */
  public static Optional<Exception> decision(Throwable error) {
    return causes(error).stream()
        .filter(Rejections::isDecision)
        .map(Exception.class::cast)
        .findFirst();
  }

  public static <T> Optional<T> cause(Throwable error, Class<T> type) {
    return causes(error).stream().filter(type::isInstance).map(type::cast).findFirst();
  }

  /** Whether a statement has failed only because an earlier one had aborted the transaction. */
  public static boolean followsFailedStatement(Throwable error) {
    return cause(error, SQLException.class)
        .filter(each -> "25P02".equals(each.getSQLState()))
        .isPresent();
  }

  /** Removes the wrappers of Spring Kafka's adapters. */
  public static Exception unwrap(Exception error) {
    return ErrorHandlingUtils.findRootCause(error);
  }

  /** Describes an exception in one line, for operators. */
  public static String describe(Exception error) {
    return reason(unwrap(error), causes(error)).lines().findFirst().orElse("");
  }

  /** Returns the message of an error of PostgreSQL, without its details. */
  public static Optional<String> serverMessage(Throwable error) {
    return error instanceof PSQLException failed && failed.getServerErrorMessage() != null
        ? Optional.ofNullable(failed.getServerErrorMessage().getMessage())
        : Optional.empty();
  }

  /** Rejects invalid JSON and a payload that is not valid. Otherwise returns the cause. */
  public static Exception rejectInvalid(Exception error) {
    var cause = unwrap(error);
    var isConversion =
        cause instanceof ConversionException || cause instanceof MessageConversionException;
    var json = causes(cause).stream().filter(Json::isInvalidData).findFirst();
    if (isConversion && json.isPresent()) {
      return Json.reject(json.get());
    }

    // The message of this exception contains the record's values.
    if (cause instanceof MethodArgumentNotValidException invalid) {
      var errors = invalid.getBindingResult();
      return new Reject(errors == null ? "the value is invalid" : violation(errors));
    }
    return cause;
  }

  /** Describes the first error of a validation, without the value. */
  public static String violation(Errors errors) {
    var field = errors.getFieldError();
    var where = field == null ? "the value" : field.getField();
    var error = field == null ? errors.getAllErrors().get(0) : field;

    // The key of a map is data, and a message can interpolate the value.
    var summary = where.replaceAll("(?s)\\[.*]", "[]") + " is invalid: " + error.getCode();
    var message = error.getDefaultMessage();
    return message == null ? summary : summary + DETAILS + where + ": " + message;
  }

  /** Returns the exception that Tenure should see. */
  public Exception decide(Exception error) {
    var decision = decision(error);
    if (decision.isPresent()) {
      return decision.get();
    }

    var causes = causes(error);
    for (var cause : causes) {
      if (rejectOn.stream().anyMatch(type -> type.isInstance(cause))) {
        return new Reject(reason(cause, causes), error);
      }
    }
    return error;
  }

  /**
   * Like {@link #decide}, for a deserializer or a converter, whose failure the application cannot
   * catch.
   */
  public Exception decideOrAdvise(Exception error) {
    var decided = decide(error);
    if (isDecision(decided)) {
      return decided;
    }

    var causes = causes(error);
    var reason = reason(causes.get(causes.size() - 1), causes).lines().findFirst().orElse("");
    return new TenureException(
        "the deserializer or the converter has failed; if that means invalid data, add the"
            + " exception to rejectOn: "
            + reason,
        error);
  }

  private static boolean isDecision(Throwable error) {
    return error instanceof Reject
        || error instanceof RetryAfter
        || error instanceof Skip
        || error instanceof Pause;
  }

  private static List<Throwable> causes(Throwable error) {
    return Stream.iterate(error, Objects::nonNull, Throwable::getCause).limit(CAUSES_MAX).toList();
  }

  /** Prefers the server's message, because the exception's can contain the values of a row. */
  private static String reason(Throwable matched, List<Throwable> causes) {
    if (matched instanceof TenureException) {
      return String.valueOf(matched.getMessage());
    }

    for (var cause : causes) {
      var message = serverMessage(cause);
      if (message.isPresent()) {
        return Service.describe(matched, message.get());
      }
    }
    return Service.describe(matched, Objects.toString(matched.getMessage(), "none"));
  }
}
