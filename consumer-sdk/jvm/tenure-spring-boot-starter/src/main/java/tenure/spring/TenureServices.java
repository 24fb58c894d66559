package tenure.spring;

import java.util.Map;
import java.util.Optional;
import java.util.TreeMap;
import org.springframework.context.SmartLifecycle;
import org.springframework.kafka.listener.AbstractMessageListenerContainer;
import tenure.Service;
import tenure.spring.internal.group.Endpoint;
import tenure.spring.internal.group.Group;
import tenure.spring.internal.group.Services;

/**
 * The services of the application's listeners, one for each group.
 *
 * <p>They start after all beans, and thus after database migrations. At shutdown they commit what
 * is in progress and leave their groups, before the connection pool closes.
 */
public final class TenureServices implements SmartLifecycle {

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

  private final Services services;
  private final Groups groups;
  private final TenureProperties properties;

  TenureServices(Services services, Groups groups, TenureProperties properties) {
    this.services = services;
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
    var found = services.find(group);
    return found.service(found.endpoints, found.recoveryTopics(), false);
  }

  /** Returns the state of each group's service, by the group's name. */
  public Map<String, State> states() {
    var states = new TreeMap<String, State>();
    groups.all().forEach(group -> states.put(group.name, state(group)));
    return states;
  }

  /**
   * Returns the error of a group whose state is {@link State#FAILED}.
   *
   * @throws IllegalArgumentException if no listener has the group
   */
  public Optional<Throwable> failure(String group) {
    return services.failureOf(services.find(group));
  }

  /** Returns why a rollout should halt at this process, by the name of each such group. */
  public Map<String, String> rolloutHalts() {
    var halts = new TreeMap<String, String>();
    for (var group : groups.all()) {
      services
          .serviceOf(group)
          .flatMap(Service::rolloutHalt)
          .ifPresent(halt -> halts.put(group.name, halt));
    }
    return halts;
  }

  /** Starts the services, except those whose listeners disable {@code autoStartup}. */
  @Override
  public void start() {
    services.start();
  }

  /**
   * Starts the service of a group with all its listeners, and returns after its startup checks.
   *
   * @throws IllegalArgumentException if no listener has the group
   */
  public void start(String group) {
    services.start(group);
  }

  /** Stops all services. */
  @Override
  public void stop() {
    services.stop();
  }

  /** Stops the service of a group, if it has been started. */
  public void stop(String group) {
    services.stop(group);
  }

  @Override
  public boolean isRunning() {
    return services.isRunning();
  }

  @Override
  public boolean isAutoStartup() {
    return properties.autoStartup();
  }

  @Override
  public int getPhase() {
    return AbstractMessageListenerContainer.DEFAULT_PHASE;
  }

  private State state(Group group) {
    if (services.failureOf(group).isPresent()) {
      return State.FAILED;
    }
    if (services.serviceOf(group).isEmpty()) {
      var isRestarting = group.endpoints.stream().anyMatch(Endpoint::isEnabled);
      return isRestarting ? State.NOT_READY : State.STOPPED;
    }
    return services.isReady(group) ? State.READY : State.NOT_READY;
  }
}
