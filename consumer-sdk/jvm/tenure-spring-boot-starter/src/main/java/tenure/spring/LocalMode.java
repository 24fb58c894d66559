package tenure.spring;

import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.context.ApplicationEvent;
import org.springframework.context.event.SmartApplicationListener;
import tenure.Service;

/**
 * Gives a group in the local mode to the context of the running test.
 *
 * <p>Spring caches the contexts of tests, and the service of each new one displaces the others.
 */
final class LocalMode implements SmartApplicationListener {
  /** By name, because an application has spring-test only in its tests. */
  private static final Set<String> TEST_EVENTS =
      Set.of(
          "org.springframework.test.context.event.BeforeTestClassEvent",
          "org.springframework.test.context.event.BeforeTestMethodEvent");

  private static final long READY_POLL_MS = 20;

  /** By group. A displaced service notices that only later, possibly after its test has begun. */
  private static final Map<String, Service> LAST_STARTED = new ConcurrentHashMap<>();

  private final ObjectProvider<TenureServices> services;

  LocalMode(ObjectProvider<TenureServices> services) {
    this.services = services;
  }

  /**
   * Waits until the service owns its partitions, so that no other context takes a test's record.
   */
  static void start(Group group, Service service) {
    service.start();
    LAST_STARTED.put(group.name, service);
    var unused =
        service.ended().handle((result, error) -> LAST_STARTED.remove(group.name, service));

    var deadline = System.nanoTime() + group.startupTimeout().toNanos();
    try {
      while (!service.isReady()
          && service.failure().isEmpty()
          && System.nanoTime() - deadline < 0) {
        Thread.sleep(READY_POLL_MS);
      }
    } catch (InterruptedException interrupt) {
      Thread.currentThread().interrupt();
    }
  }

  /** Whether the service still runs, and no later one of its group has started in this JVM. */
  static boolean isCurrent(Group group, Service service) {
    return service.equals(LAST_STARTED.get(group.name));
  }

  @Override
  public boolean supportsEventType(Class<? extends ApplicationEvent> type) {
    return TEST_EVENTS.contains(type.getName());
  }

  @Override
  public void onApplicationEvent(ApplicationEvent event) {
    services.ifAvailable(TenureServices::restartLocal);
  }
}
