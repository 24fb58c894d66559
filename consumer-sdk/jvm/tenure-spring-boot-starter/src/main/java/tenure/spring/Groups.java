package tenure.spring;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.TreeMap;
import java.util.function.Supplier;
import org.springframework.beans.factory.DisposableBean;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.SmartLifecycle;
import org.springframework.util.function.SingletonSupplier;
import tenure.Service;
import tenure.spring.internal.container.ListenerContainer;
import tenure.spring.internal.container.ListenerRegistry;
import tenure.spring.internal.group.Endpoint;
import tenure.spring.internal.group.Group;
import tenure.spring.internal.group.Services;
import tenure.spring.internal.method.ListenerScanner;
import tenure.spring.internal.method.TenureMethod;
import tenure.spring.internal.support.Findings;
import tenure.spring.internal.support.Report;
import tenure.spring.internal.transaction.NoDatabase;

/**
 * The groups of all listeners.
 *
 * <p>They are checked as the first step of the application's start, when Spring Kafka has
 * registered its containers.
 */
final class Groups implements Services.Source, SmartLifecycle, DisposableBean {
  /** The containers of {@link TenureListener}s, which are not in Spring Kafka's registry. */
  private record OwnContainers(List<ListenerContainer> containers, Findings findings) {}

  /** The group is absent if a refusal has prevented it. */
  private record CheckedGroup(List<Endpoint> endpoints, Optional<Group> group, Findings findings) {}

  private final ConfigurableApplicationContext context;
  private final ListenerScanner scanner;
  private final TenureProperties properties;
  private final Supplier<OwnContainers> own = SingletonSupplier.of(this::createContainers);
  private final Report report = new Report();

  /** Guarded by this. */
  private final Map<String, CheckedGroup> groups = new TreeMap<>();

  private volatile boolean isChecked;

  /** The registry may be destroyed before this bean. */
  private volatile List<ListenerContainer> lastChecked = List.of();

  Groups(
      ConfigurableApplicationContext context,
      ListenerScanner scanner,
      TenureProperties properties) {
    this.context = context;
    this.scanner = scanner;
    this.properties = properties;
  }

  /** A container that is registered or unregistered later changes its group. */
  @Override
  public List<Group> all() {
    var previous = lastChecked;
    var findings = new Findings();
    var all = form(findings);
    if (isChecked && !lastChecked.equals(previous)) {
      new ApplicationChecks(context, findings.tolerating()).checkGroups(all);
    }

    // Before the start, the differences wait for the complete report.
    if (isChecked) {
      report.publish(findings);
    } else {
      findings.throwIfRefused();
    }
    return all;
  }

  @Override
  public void checkWhole(String group) {
    var findings = new Findings();
    new ApplicationChecks(context, findings).checkWhole(group);
    findings.throwIfRefused();
  }

  @Override
  public void start() {
    var findings = new Findings();
    var all = form(findings);
    var listeners = containers().stream().map(Endpoint::description).toList();
    new ApplicationChecks(context, findings).run(listeners, all);

    report.publish(findings);
    isChecked = true;
  }

  @Override
  public void stop() {}

  @Override
  public void destroy() {
    lastChecked.forEach(ListenerContainer::release);
  }

  @Override
  public boolean isRunning() {
    return isChecked;
  }

  @Override
  public int getPhase() {
    return Integer.MIN_VALUE;
  }

  /** Returns the name of a property without its separators. */
  static String plain(String name) {
    return name.replaceAll("[-_.]", "").toLowerCase(Locale.ROOT);
  }

  private List<ListenerContainer> containers() {
    var containers = new ArrayList<>(own.get().containers());
    ListenerRegistry.of(context).ifPresent(registry -> containers.addAll(registry.containers()));
    return containers;
  }

  private List<Group> form(Findings findings) {
    findings.addAll(own.get().findings());

    var containers = containers();

    var endpoints = new HashMap<String, List<Endpoint>>();
    for (var container : containers) {
      findings.addAll(container.findings());
      endpoints
          .computeIfAbsent(container.description().group(), any -> new ArrayList<>())
          .add(container);
    }

    lastChecked = containers;

    var checked = update(endpoints);
    checked.forEach(each -> findings.addAll(each.findings()));
    return checked.stream().flatMap(each -> each.group().stream()).toList();
  }

  private synchronized List<CheckedGroup> update(Map<String, List<Endpoint>> endpoints) {
    groups.keySet().retainAll(endpoints.keySet());
    endpoints.forEach(
        (name, members) -> {
          var known = groups.get(name);
          if (known == null || !known.endpoints().equals(members)) {
            groups.put(name, check(name, members));
          }
        });
    return List.copyOf(groups.values());
  }

  private CheckedGroup check(String name, List<Endpoint> members) {
    var findings = new Findings().about("group " + name);
    var settings = settings(name, findings);
    var group = findings.attempt(() -> new Group(context, name, members, settings, findings));
    return new CheckedGroup(members, group, findings);
  }

  private OwnContainers createContainers() {
    createLazyListeners();

    var findings = new Findings();
    var containers =
        scanner.found().stream()
            .flatMap(found -> TenureMethod.container(context, found, findings).stream())
            .toList();
    return new OwnContainers(containers, findings);
  }

  /** A lazy bean that nothing injects would otherwise never consume. */
  private void createLazyListeners() {
    var beans = context.getBeanFactory();
    for (var name : beans.getBeanDefinitionNames()) {
      var definition = beans.getBeanDefinition(name);
      var type =
          definition.isLazyInit() && !definition.isAbstract() ? beans.getType(name, false) : null;
      if (type != null && !ListenerScanner.listeners(type).isEmpty()) {
        beans.getBean(name);
      }
    }
  }

  private Map<String, String> settings(String group, Findings findings) {
    var settings = new HashMap<String, String>();
    for (var source :
        List.of(properties.service(), properties.groups().getOrDefault(group, Map.of()))) {
      source.forEach((name, value) -> findings.check(() -> put(settings, name, value)));
    }
    return settings;
  }

  private static void put(Map<String, String> settings, String name, String value) {
    if (!name.equals(NoDatabase.SETTING)) {
      settings.put(settingName(name), value);
    } else if (!value.equals(NoDatabase.NONE)) {
      throw new IllegalArgumentException(
          "its setting database can only be none; remove it to use the transaction manager's");
    }
  }

  /** Accepts the relaxed forms of a name, such as the one from an environment variable. */
  private static String settingName(String name) {
    return Service.settingNames().stream()
        .filter(known -> plain(known).equals(plain(name)))
        .findFirst()
        .orElseThrow(
            () ->
                new IllegalArgumentException(
                    "tenure.service and tenure.groups have no setting "
                        + name
                        + "; the settings are "
                        + Service.settingNames()));
  }
}
