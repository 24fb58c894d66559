package tenure.spring.internal.transaction;

import java.util.Map;
import java.util.Optional;
import org.jspecify.annotations.Nullable;
import org.springframework.context.ConfigurableApplicationContext;
import tenure.TenureException;
import tenure.spring.TenureProperties;

/** A call in a group without a database. The application's own transactions are left alone. */
public final class NoDatabase implements CallTransaction {
  /** The name under {@code tenure.service} and {@code tenure.groups}. */
  public static final String SETTING = "database";

  /** Its only value. */
  public static final String NONE = "none";

  private @Nullable RuntimeException failure;

  /** Begins a call on this thread. */
  public NoDatabase() {
    FencedTransaction.noteListenerThread();
  }

  /** Only this request turns off the fence. A missing bean never does. */
  public static boolean isRequested(ConfigurableApplicationContext context, String group) {
    var properties = context.getBean(TenureProperties.class);
    return NONE.equals(properties.service().get(SETTING))
        || NONE.equals(properties.groups().getOrDefault(group, Map.of()).get(SETTING));
  }

  @Override
  public boolean isIndependent() {
    return true;
  }

  @Override
  public Optional<RuntimeException> failure() {
    return Optional.ofNullable(failure);
  }

  @Override
  public Optional<RuntimeException> ownFailure() {
    return Optional.empty();
  }

  @Override
  public void flush() {
    if (failure != null) {
      throw failure;
    }
  }

  @Override
  public RuntimeException refusal(String message) {
    var refusal = new TenureException(message);
    if (failure == null) {
      failure = refusal;
    }
    return refusal;
  }
}
