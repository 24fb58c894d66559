package tenure.spring.internal.support;

import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/** Collects what is refused or different, so that one {@link Report} can list all of it. */
public final class Findings {
  /** The text names the remedy, and never the value of a property, which could be a secret. */
  record Finding(String subject, boolean isRefusal, String text, @Nullable Throwable cause) {}

  private final String subject;
  private final List<Finding> found;
  private final boolean canRefuse;

  /** Begins an empty collection, with the application as its subject. */
  public Findings() {
    this("the application", new ArrayList<>(), true);
  }

  private Findings(String subject, List<Finding> found, boolean canRefuse) {
    this.subject = subject;
    this.found = found;
    this.canRefuse = canRefuse;
  }

  /** Returns a view that adds findings with another subject to the same collection. */
  public Findings about(String other) {
    return new Findings(other, found, canRefuse);
  }

  /** Returns a view whose refusals are listed as differences, and so do not prevent the start. */
  public Findings tolerating() {
    return new Findings(subject, found, false);
  }

  public void refuse(String reason) {
    found.add(new Finding(subject, canRefuse, reason, null));
  }

  public void refuseIf(boolean isRefused, String reason) {
    if (isRefused) {
      refuse(reason);
    }
  }

  /** Notes a difference from Spring Kafka that does not prevent the start. */
  public void warn(String difference) {
    found.add(new Finding(subject, false, difference, null));
  }

  public void warnIf(boolean differs, String difference) {
    if (differs) {
      warn(difference);
    }
  }

  /** Notes an {@link IllegalArgumentException} of {@code create} as a refusal. */
  public <T> Optional<T> attempt(Supplier<T> create) {
    try {
      return Optional.of(create.get());
    } catch (IllegalArgumentException error) {
      found.add(
          new Finding(subject, canRefuse, String.valueOf(error.getMessage()), error.getCause()));
      return Optional.empty();
    }
  }

  /** As {@link #attempt}, without a result. */
  public void check(Runnable check) {
    attempt(
        () -> {
          check.run();
          return true;
        });
  }

  public void addAll(Findings others) {
    found.addAll(others.found);
  }

  /** Throws {@link IllegalStateException} with all findings, if one of them is a refusal. */
  public void throwIfRefused() {
    if (found.stream().anyMatch(Finding::isRefusal)) {
      var error = new IllegalStateException(Report.format(found));
      found.stream().map(Finding::cause).filter(Objects::nonNull).forEach(error::addSuppressed);
      throw error;
    }
  }

  List<Finding> all() {
    return found;
  }
}
