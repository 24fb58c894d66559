package tenure.spring.internal.container;

import java.util.List;
import java.util.Optional;
import tenure.spring.internal.group.Endpoint;
import tenure.spring.internal.support.Findings;
import tenure.spring.internal.transaction.FencedTransaction;

/** What a {@link ListenerContainer} leaves to the annotation of its listener. */
public interface Listener {
  /** Runs ahead of a record's transaction, and returns the input with its result. */
  interface Step {
    Input prepare(Input input) throws Exception;
  }

  /** Returns the annotation and the listener's name, for the report. */
  String subject();

  /**
   * Checks the listener. Even a refused one has a description, so that its group is checked too.
   */
  Endpoint.Description describe(ListenerContainer container, Findings findings);

  FencedTransaction.Separation separation();

  default Optional<Step> step() {
    return Optional.empty();
  }

  /** Returns its retry topics and their dead-letter topic. */
  default List<String> retryTopics(ListenerContainer container) {
    return List.of();
  }

  /** Returns the exception for Tenure, if the annotation decides what follows a failed call. */
  default Optional<Exception> verdict(Exception error) {
    return Optional.empty();
  }

  /** Returns the exception for Tenure when a deserializer has failed. */
  default Exception undecodable(RuntimeException error) {
    return error;
  }
}
