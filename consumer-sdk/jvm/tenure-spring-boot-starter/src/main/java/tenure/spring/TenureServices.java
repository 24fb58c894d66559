package tenure.spring;

import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.ConcurrentHashMap;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.boot.availability.AvailabilityChangeEvent;
import org.springframework.boot.availability.LivenessState;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.SmartLifecycle;
import org.springframework.kafka.config.KafkaListenerEndpointRegistry;
import org.springframework.kafka.listener.AbstractMessageListenerContainer;
import tenure.Service;

/**
 * The services of the application's listeners, one for each group.
 *
 * <p>They start after all beans, and thus after database migrations. At shutdown they commit what
 * is in progress and leave their groups, before the connection pool closes.
 */
public final class TenureServices implements SmartLifecycle {
  private static final Logger LOG = LoggerFactory.getLogger(TenureServices.class);

  /** The state of a group's service in this process. */
  public enum State {
    /** It has not been started, or has been stopped. */
    STOPPED,
    /** It runs, but does not pass Tenure's readiness probe. */
    NOT_READY,
    /** It runs and is ready. */
    READY,
    /** It has ended with an error, and the application's liveness is broken. */
    FAILED
  }

  private final ConfigurableApplicationContext context;
  private final Groups groups;
  private final TenureProperties properties;
  private final Map<String, Service> started = new ConcurrentHashMap<>();

  TenureServices(
      ConfigurableApplicationContext context, Groups groups, TenureProperties properties) {
    this.context = context;
    this.groups = groups;
    this.properties = properties;
  }

  /**
   * Returns a new service with the listeners of a group, for a {@link tenure.Drill} or for retrying
   * dead letters. It has not started.
   *
   * @throws IllegalArgumentException if no listener has the group
   */
  public Service create(String group) {
    return find(group).service();
  }

  /** Returns the state of each group's service, by the group's name. */
  public Map<String, State> states() {
    var states = new TreeMap<String, State>();
    groups.all().forEach(group -> states.put(group.name, state(group.name)));
    return states;
  }

  /** Starts the services, except those whose listeners disable {@code autoStartup}. */
  @Override
  public synchronized void start() {
    try {
      groups.all().stream()
          .filter(group -> group.isAutoStartup)
          .forEach(group -> start(group.name));
    } catch (RuntimeException error) {
      stop();
      throw error;
    }
  }

  /**
   * Starts the service of a group unless it has been started, and returns after its startup checks.
   *
   * @throws IllegalArgumentException if no listener has the group
   */
  public synchronized void start(String group) {
    if (started.containsKey(group)) {
      return;
    }

    var found = find(group);
    var service = found.service();
    if (properties.succession()) {
      checkKafkaListeners(group);
      found.predecessor().ifPresent(predecessor -> succeed(service, predecessor));
    }

    service.start();
    started.put(group, service);
    service.ended().exceptionally(error -> reportFailure(group, error));
  }

  /** Stops all services. */
  @Override
  public synchronized void stop() {
    // Each waits for its listeners, and their deadlines must not add up.
    var closing =
        started.values().stream()
            .map(service -> new Thread(service::close, "tenure-stop"))
            .toList();
    closing.forEach(Thread::start);
    started.values().forEach(Service::close);
    started.clear();
  }

  /** Stops the service of a group, if it has been started. */
  public synchronized void stop(String group) {
    var service = started.remove(group);
    if (service != null) {
      service.close();
    }
  }

  @Override
  public boolean isRunning() {
    return !started.isEmpty();
  }

  @Override
  public boolean isAutoStartup() {
    return properties.autoStartup();
  }

  @Override
  public int getPhase() {
    return AbstractMessageListenerContainer.DEFAULT_PHASE;
  }

  private Group find(String name) {
    return groups.all().stream()
        .filter(group -> group.name.equals(name))
        .findFirst()
        .orElseThrow(
            () ->
                new IllegalArgumentException(
                    "no @TenureListener has the group "
                        + name
                        + "; the groups are "
                        + states().keySet()));
  }

  private State state(String group) {
    var service = started.get(group);
    if (service == null) {
      return State.STOPPED;
    }
    if (service.failure().isPresent()) {
      return State.FAILED;
    }
    return service.isReady() ? State.READY : State.NOT_READY;
  }

  /** The service would wait forever for a Kafka group that this application keeps using. */
  private void checkKafkaListeners(String group) {
    for (var registry : context.getBeanProvider(KafkaListenerEndpointRegistry.class)) {
      for (var container : registry.getListenerContainers()) {
        if (group.equals(container.getGroupId())) {
          throw new IllegalStateException(
              "group "
                  + group
                  + " has both a @TenureListener and the @KafkaListener "
                  + container.getListenerId()
                  + "; move all listeners of a group in one release");
        }
      }
    }
  }

  private static void succeed(Service service, String predecessor) {
    LOG.info(
        "Kafka group {} exists, so the service takes over its offsets once it has no members",
        predecessor);
    service.set("succeeds", predecessor);
  }

  @SuppressWarnings("NullAway") // The stage's type is Void.
  private Void reportFailure(String group, Throwable error) {
    LOG.error("the service of group {} has failed; restart the application", group, error);
    AvailabilityChangeEvent.publish(context, LivenessState.BROKEN);
    return null;
  }
}
