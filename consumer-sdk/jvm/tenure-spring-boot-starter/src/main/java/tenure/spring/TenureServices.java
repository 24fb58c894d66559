package tenure.spring;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.ConcurrentHashMap;
import java.util.stream.Stream;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.boot.availability.AvailabilityChangeEvent;
import org.springframework.boot.availability.LivenessState;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.SmartLifecycle;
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
    /** It has ended with an error. Outside the local mode, the application's liveness is broken. */
    FAILED
  }

  private final ConfigurableApplicationContext context;
  private final Groups groups;
  private final TenureProperties properties;
  private final Map<String, Started> started = new ConcurrentHashMap<>();

  /** Whether this thread is in {@link #changeTogether}. */
  private final ThreadLocal<Boolean> isChanging = ThreadLocal.withInitial(() -> false);

  /** What a service consists of. It is replaced when this changes. */
  private record Content(List<Endpoint> endpoints, List<Set<String>> discoveredTopics) {
    static Content of(Group group) {
      var enabled = group.endpoints.stream().filter(Endpoint::isEnabled).toList();
      return new Content(enabled, enabled.stream().map(Endpoint::discoveredTopics).toList());
    }
  }

  private record Started(Service service, Content content) {}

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
    var found = find(group);
    return found.service(found.endpoints, found.recoveryTopics(), false);
  }

  /** Returns the state of each group's service, by the group's name. */
  public Map<String, State> states() {
    var states = new TreeMap<String, State>();
    groups.all().forEach(group -> states.put(group.name, state(group)));
    return states;
  }

  /** Starts the services, except those whose listeners disable {@code autoStartup}. */
  @Override
  public synchronized void start() {
    try {
      endpoints().filter(Endpoint::startsAutomatically).forEach(each -> each.setEnabled(true));
      reconcile();
    } catch (RuntimeException error) {
      stop();
      throw error;
    }
  }

  /**
   * Starts the service of a group with all its listeners, and returns after its startup checks.
   *
   * @throws IllegalArgumentException if no listener has the group
   */
  public synchronized void start(String group) {
    var endpoints = find(group).endpoints;
    endpoints.forEach(each -> each.setEnabled(true));
    try {
      reconcile();
    } catch (RuntimeException error) {
      endpoints.forEach(each -> each.setEnabled(false));
      throw error;
    }
  }

  /** Stops all services. */
  @Override
  public synchronized void stop() {
    endpoints().forEach(each -> each.setEnabled(false));
    close(List.copyOf(started.keySet()));
  }

  /** Stops the service of a group, if it has been started. */
  public synchronized void stop(String group) {
    endpoints()
        .filter(each -> each.description().group().equals(group))
        .forEach(each -> each.setEnabled(false));
    close(List.of(group));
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

  /** Applies a change of a container. On a listener's thread, it only requests that. */
  void refresh() {
    if (isChanging.get()) {
      return;
    }
    if (!FencedTransaction.isListenerThread()) {
      reconcile();
      return;
    }

    Runnable reconcile =
        () -> {
          // The thread inherits the listener, for which it does not work.
          OtherConnections.leave();
          try {
            reconcile();
          } catch (RuntimeException error) {
            reportFailure("a service cannot restart", error);
          }
        };
    new Thread(reconcile, "tenure-restart").start();
  }

  /** Replaces each service at most once for all that {@code changes} does to its containers. */
  void changeTogether(Runnable changes) {
    isChanging.set(true);
    try {
      changes.run();
    } finally {
      isChanging.remove();
    }
    refresh();
  }

  /** Restarts the local services that another context has displaced, or that have failed. */
  synchronized void restartLocal() {
    var displaced = new ArrayList<String>();
    for (var group : groups.all()) {
      var running = started.get(group.name);
      if (running != null && group.isLocal() && !LocalMode.isCurrent(group, running.service())) {
        displaced.add(group.name);
      }
    }

    if (!displaced.isEmpty()) {
      close(displaced);
      reconcile();
    }
  }

  /** Makes each group's service consist of its enabled listeners. */
  private synchronized void reconcile() {
    var all = groups.all();
    var wanted = new HashMap<String, Content>();
    all.forEach(group -> wanted.put(group.name, Content.of(group)));

    close(
        started.entrySet().stream()
            .filter(each -> !each.getValue().content().equals(wanted.get(each.getKey())))
            .map(Map.Entry::getKey)
            .toList());

    for (var group : all) {
      var content = Objects.requireNonNull(wanted.get(group.name));
      if (!content.endpoints().isEmpty()
          && !started.containsKey(group.name)
          && !context.isClosed()) {
        launch(group, content);
      }
    }
  }

  private void launch(Group group, Content content) {
    if (group.isLocal()) {
      var service = group.service(content.endpoints(), group.existingRecoveryTopics(), true);
      LocalMode.start(group, service);
      started.put(group.name, new Started(service, content));
      return;
    }

    if (properties.succession()) {
      groups.checkWhole(group.name);
    }
    var predecessor = properties.succession() ? group.predecessor() : Optional.<String>empty();

    var service = group.service(content.endpoints(), group.existingRecoveryTopics(), true);
    predecessor.ifPresent(name -> succeed(service, name));
    service.start();

    started.put(group.name, new Started(service, content));
    service
        .ended()
        .exceptionally(
            error -> reportFailure("the service of group " + group.name + " has failed", error));
  }

  private void close(List<String> names) {
    var services =
        names.stream().map(started::remove).filter(Objects::nonNull).map(Started::service).toList();

    // Each waits for its listeners, and their deadlines must not add up.
    services.forEach(service -> new Thread(service::close, "tenure-stop").start());
    services.forEach(Service::close);
  }

  private Stream<Endpoint> endpoints() {
    return groups.all().stream().flatMap(group -> group.endpoints.stream());
  }

  Group find(String name) {
    return groups.all().stream()
        .filter(group -> group.name.equals(name))
        .findFirst()
        .orElseThrow(
            () ->
                new IllegalArgumentException(
                    "no listener on Tenure has the group "
                        + name
                        + "; the groups are "
                        + states().keySet()));
  }

  State state(Group group) {
    var running = started.get(group.name);
    if (running == null) {
      var isRestarting = group.endpoints.stream().anyMatch(Endpoint::isEnabled);
      return isRestarting ? State.NOT_READY : State.STOPPED;
    }
    if (running.service().failure().isPresent()) {
      return State.FAILED;
    }
    return running.service().isReady() ? State.READY : State.NOT_READY;
  }

  private static void succeed(Service service, String predecessor) {
    LOG.info(
        "Kafka group {} exists, so the service takes over its offsets once it has no members",
        predecessor);
    service.set("succeeds", predecessor);
  }

  @SuppressWarnings("NullAway") // The stage's type is Void.
  private Void reportFailure(String what, Throwable error) {
    LOG.error("{}; restart the application", what, error);
    AvailabilityChangeEvent.publish(context, LivenessState.BROKEN);
    return null;
  }
}
