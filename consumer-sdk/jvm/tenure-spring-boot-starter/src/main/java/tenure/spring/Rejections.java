package tenure.spring;

import java.util.List;
import java.util.Objects;
import java.util.stream.Stream;
import org.postgresql.util.PSQLException;
import tenure.Reject;
import tenure.RetryAfter;
import tenure.Skip;
import tenure.TenureException;

/** Finds the decision about a record in an exception that Spring or a library may have wrapped. */
record Rejections(List<Class<? extends Throwable>> rejectOn) {
  /** Bounds the search, because causes can form a cycle. */
  private static final int CAUSES_MAX = 32;

  /** Returns the exception that Tenure should see. */
  Exception decide(Exception error) {
    var causes = causes(error);
    for (var cause : causes) {
      if (isDecision(cause)) {
        return (Exception) cause;
      }
    }

    for (var cause : causes) {
      if (rejectOn.stream().anyMatch(type -> type.isInstance(cause))) {
        return new Reject(reason(cause, causes), error);
      }
    }
    return error;
  }

  /** Like {@link #decide}, for a decoder, whose failure the application cannot catch. */
  Exception decideOrAdvise(Exception error) {
    var decided = decide(error);
    if (isDecision(decided)) {
      return decided;
    }

    var causes = causes(error);
    var reason = reason(causes.get(causes.size() - 1), causes).lines().findFirst().orElse("");
    return new TenureException(
        reason + "; if that means invalid data, add the exception to rejectOn", error);
  }

  private static boolean isDecision(Throwable error) {
    return error instanceof Reject || error instanceof RetryAfter || error instanceof Skip;
  }

  private static List<Throwable> causes(Throwable error) {
    return Stream.iterate(error, Objects::nonNull, Throwable::getCause).limit(CAUSES_MAX).toList();
  }

  /** Prefers the server's message, because the exception's can contain the values of a row. */
  private static String reason(Throwable matched, List<Throwable> causes) {
    var name = matched.getClass().getSimpleName();
    for (var cause : causes) {
      if (cause instanceof PSQLException error && error.getServerErrorMessage() != null) {
        return name + ": " + error.getServerErrorMessage().getMessage();
      }
    }
    return matched.getMessage() == null ? name : name + ": " + matched.getMessage();
  }
}
