package tenure.spring.internal.group;

import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.Stream;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.boot.availability.AvailabilityChangeEvent;
import org.springframework.boot.availability.LivenessState;
import org.springframework.context.ConfigurableApplicationContext;
import tenure.Service;
import tenure.spring.TenureProperties;
import tenure.spring.internal.transaction.FencedTransaction;
import tenure.spring.internal.transaction.OtherConnections;

/** Keeps a service running for the enabled listeners of each group. */
public final class Services {
  private static final Logger LOG = LoggerFactory.getLogger(Services.class);

  private static final Duration PROBE_PAUSE = Duration.ofSeconds(1);

  /** The application's groups. */
  public interface Source {
    /** Throws {@link IllegalStateException} if a listener or a group is refused. */
    List<Group> all();

    /** Throws {@link IllegalStateException} if Spring Kafka runs a part of the group. */
    void checkWhole(String group);
  }

  private final ConfigurableApplicationContext context;
  private final Source groups;
  private final TenureProperties properties;
  private final Map<String, Started> started = new ConcurrentHashMap<>();

  /** The groups whose start waits for Kafka. */
  private final Set<String> waiting = ConcurrentHashMap.newKeySet();

  private volatile boolean isLaunching;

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

  public Services(
      ConfigurableApplicationContext context, Source groups, TenureProperties properties) {
    this.context = context;
    this.groups = groups;
    this.properties = properties;
  }

  public synchronized void start() {
    try {
      endpoints().filter(Endpoint::startsAutomatically).forEach(each -> each.setEnabled(true));
      reconcile();
    } catch (RuntimeException error) {
      stop();
      throw error;
    }
  }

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

  public synchronized void stop() {
    endpoints().forEach(each -> each.setEnabled(false));
    close(List.copyOf(started.keySet()));
  }

  public synchronized void stop(String group) {
    endpoints()
        .filter(each -> each.description().group().equals(group))
        .forEach(each -> each.setEnabled(false));
    close(List.of(group));
  }

  public boolean isRunning() {
    return !waiting.isEmpty() || isLaunching || !started.isEmpty();
  }

  public Group find(String name) {
    return groups.all().stream()
        .filter(group -> group.name.equals(name))
        .findFirst()
        .orElseThrow(
            () ->
                new IllegalArgumentException(
                    "no listener on Tenure has the group "
                        + name
                        + "; the groups are "
                        + groups.all().stream().map(group -> group.name).toList()));
  }

  /** Returns the service of a group, if it has been started. It may have failed since. */
  public Optional<Service> serviceOf(Group group) {
    return Optional.ofNullable(started.get(group.name)).map(Started::service);
  }

  /** Applies a change of a container. On a listener's thread, it only requests that. */
  public void refresh() {
    if (isChanging.get()) {
      return;
    }

    // A thread that a listener or its error handler starts inherits that listener.
    var reconcile = OtherConnections.detach(this::reconcile);
    if (!FencedTransaction.isListenerThread()) {
      reconcile.run();
      return;
    }

    inBackground("restart", reconcile);
  }

  /** Replaces each service at most once for all that {@code changes} does to its containers. */
  public void changeTogether(Runnable changes) {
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
          && !waiting.contains(group.name)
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
    if (group.mustAwaitKafka()) {
      LOG.warn("Kafka does not respond, so group {} starts in the background", group.name);
      waiting.add(group.name);
      inBackground("start", () -> awaitKafka(group));
      return;
    }
    var predecessor = properties.succession() ? group.predecessor() : Optional.<String>empty();

    var service = group.service(content.endpoints(), group.existingRecoveryTopics(), true);
    predecessor.ifPresent(name -> succeed(service, name));
    if (group.waitsForServers()) {
      service.waitForServers();
    }
    service.start();

    started.put(group.name, new Started(service, content));
    service
        .ended()
        .exceptionally(
            error -> reportFailure("the service of group " + group.name + " has failed", error));
  }

  private void awaitKafka(Group group) {
    do {
      LockSupport.parkNanos(PROBE_PAUSE.toNanos());
    } while (group.endpoints.stream().anyMatch(Endpoint::isEnabled) && group.mustAwaitKafka());

    synchronized (this) {
      // Spring stops only a running bean, and the application may close during this start.
      isLaunching = true;
      waiting.remove(group.name);
      try {
        if (!context.isClosed()) {
          reconcile();
        }
      } finally {
        isLaunching = false;
      }
    }
  }

  private void inBackground(String action, Runnable work) {
    Runnable reporting =
        () -> {
          try {
            work.run();
          } catch (RuntimeException error) {
            reportFailure("a service cannot " + action, error);
          }
        };
    new Thread(reporting, "tenure-" + action).start();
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
