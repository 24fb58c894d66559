package tenure.spring;

import java.util.Objects;
import org.hibernate.context.spi.CurrentTenantIdentifierResolver;

/** The tenant of a thread, for Hibernate and for routing. */
public class Tenants implements CurrentTenantIdentifierResolver<String> {
  private static final ThreadLocal<String> CURRENT = new ThreadLocal<>();

  static String current() {
    return Objects.requireNonNullElse(CURRENT.get(), "default");
  }

  static void runAs(String tenant, Runnable work) {
    CURRENT.set(tenant);
    try {
      work.run();
    } finally {
      CURRENT.remove();
    }
  }

  @Override
  public String resolveCurrentTenantIdentifier() {
    return current();
  }

  @Override
  public boolean validateExistingCurrentSessions() {
    return true;
  }
}
