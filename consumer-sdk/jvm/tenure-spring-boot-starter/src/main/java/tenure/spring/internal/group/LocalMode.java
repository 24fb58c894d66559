package tenure.spring.internal.group;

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
public final class LocalMode implements SmartApplicationListener {
  /** By name, because an application has spring-test only in its tests. */
  private static final Set<String> TEST_EVENTS =
      Set.of(
          "org.springframework.test.context.event.BeforeTestClassEvent",
          "org.springframework.test.context.event.BeforeTestMethodEvent");

  private static final long READY_POLL_MS = 20;

  private record Started(Service service, String databaseUrl) {}

  /** By group. A displaced service notices that only later, possibly after its test has begun. */
  private static final Map<String, Started> LAST_STARTED = new ConcurrentHashMap<>();

  private final ObjectProvider<Services> services;

  public LocalMode(ObjectProvider<Services> services) {
    this.services = services;
  }

  /**
   * Waits until the service owns its partitions, so that no other context takes a test's record.
   */
  static void start(Group group, Service service) {
    var started = new Started(service, group.databaseUrl());
    var previous = LAST_STARTED.get(group.name);
    // Each context has its own embedded broker, and the last test has left rows in the outbox.
    // Closing sends them to their broker. After a takeover, they would go to this one.
    if (previous != null && previous.databaseUrl().equals(started.databaseUrl())) {
      previous.service().close();
    }

    service.start();
    LAST_STARTED.put(group.name, started);
    var unused =
        service.ended().handle((result, error) -> LAST_STARTED.remove(group.name, started));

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
    var last = LAST_STARTED.get(group.name);
    return last != null && last.service().equals(service);
  }

  @Override
  public boolean supportsEventType(Class<? extends ApplicationEvent> type) {
    return TEST_EVENTS.contains(type.getName());
  }

  @Override
  public void onApplicationEvent(ApplicationEvent event) {
    services.ifAvailable(Services::restartLocal);
  }
}
