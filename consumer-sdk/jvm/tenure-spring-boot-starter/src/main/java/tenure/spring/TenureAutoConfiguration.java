package tenure.spring;

import io.micrometer.core.instrument.binder.MeterBinder;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.beans.factory.config.BeanFactoryPostProcessor;
import org.springframework.boot.SpringBootVersion;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import tenure.spring.internal.container.ListenerRegistry;
import tenure.spring.internal.group.LocalMode;
import tenure.spring.internal.group.Services;
import tenure.spring.internal.method.ListenerScanner;
import tenure.spring.internal.transaction.FenceChecks;
import tenure.spring.internal.transaction.TransactionEnds;

/** Runs a service for each group of {@code tenure.listener-groups} or {@link TenureListener}. */
@AutoConfiguration
@EnableConfigurationProperties(TenureProperties.class)
public final class TenureAutoConfiguration {
  /**
   * Off by default, because the overall health includes every indicator, and may route requests.
   */
  private static final String ROLLOUT_HEALTH = "management.health.tenure-rollout.enabled";

  TenureAutoConfiguration() {}

  /** Before Spring Boot 3.2, the other beans would fail with a {@link NoClassDefFoundError}. */
  @Bean
  @ConditionalOnMissingClass("org.springframework.transaction.TransactionExecutionListener")
  static BeanFactoryPostProcessor tenureVersionCheck() {
    return beans -> {
      throw new IllegalStateException(
          "Tenure's starter cannot run on Spring Boot "
              + SpringBootVersion.getVersion()
              + "; upgrade to 3.5 or 4");
    };
  }

  /** Spring Boot ignores an unknown name in the environment and in system properties. */
  @Bean
  static BeanFactoryPostProcessor tenureRemovedPropertyCheck(
      ConfigurableApplicationContext context) {
    return beans -> {
      var binder = Binder.get(context.getEnvironment());
      if (binder.bind("tenure.transactional-listeners", String[].class).isBound()) {
        throw new IllegalStateException(
            "tenure.transactional-listeners no longer exists; remove it, and add @Transactional to"
                + " each listener that relies on one transaction, such as one that changes entities"
                + " without saving them; a batch listener with that annotation can lose records"
                + " under Spring Kafka, so run it only on Tenure");
      }
    };
  }

  @Bean
  static ListenerScanner tenureListenerScanner() {
    return new ListenerScanner();
  }

  @Bean
  static BeanFactoryPostProcessor tenureListenerRegistryInstaller(
      ConfigurableApplicationContext context) {
    return ListenerRegistry.installer(context);
  }

  @Bean
  @ConditionalOnProperty(name = "tenure.checks", matchIfMissing = true)
  static FenceChecks tenureFenceChecks(ConfigurableApplicationContext context) {
    return new FenceChecks(Usage.isEvident(context));
  }

  @Bean
  static TransactionEnds tenureTransactionEnds(ConfigurableApplicationContext context) {
    return new TransactionEnds(Usage.isEvident(context));
  }

  @Bean
  Groups tenureGroups(
      ConfigurableApplicationContext context,
      ListenerScanner scanner,
      TenureProperties properties) {
    return new Groups(context, scanner, properties);
  }

  @Bean
  Services tenureRunningServices(
      ConfigurableApplicationContext context, Groups groups, TenureProperties properties) {
    return new Services(context, groups, properties);
  }

  @Bean
  TenureServices tenureServices(Services services, Groups groups, TenureProperties properties) {
    return new TenureServices(services, groups, properties);
  }

  @Bean
  LocalMode tenureLocalMode(ObjectProvider<Services> services) {
    return new LocalMode(services);
  }

  @Bean
  TenureTemplate tenureTemplate(ConfigurableApplicationContext context, Groups groups) {
    return new TenureTemplate(context, groups);
  }

  @Configuration(proxyBeanMethods = false)
  @ConditionalOnClass(MeterBinder.class)
  static class Metrics {
    @Bean
    ServiceMetrics tenureMetrics() {
      return new ServiceMetrics();
    }
  }

  @Configuration(proxyBeanMethods = false)
  @ConditionalOnClass(name = "org.springframework.boot.actuate.health.HealthIndicator")
  @ConditionalOnProperty(name = "management.health.tenure.enabled", matchIfMissing = true)
  static class Boot3Health {
    @Bean
    org.springframework.boot.actuate.health.HealthIndicator tenureHealthIndicator(
        TenureServices services) {
      return () -> convert(ServiceHealth.of(services.states()));
    }

    @Bean
    @ConditionalOnProperty(ROLLOUT_HEALTH)
    org.springframework.boot.actuate.health.HealthIndicator tenureRolloutHealthIndicator(
        TenureServices services) {
      return () -> convert(ServiceHealth.ofRollout(services));
    }

    private static org.springframework.boot.actuate.health.Health convert(ServiceHealth health) {
      return org.springframework.boot.actuate.health.Health.status(health.status())
          .withDetails(health.details())
          .build();
    }
  }

  @Configuration(proxyBeanMethods = false)
  @ConditionalOnClass(name = "org.springframework.boot.health.contributor.HealthIndicator")
  @ConditionalOnProperty(name = "management.health.tenure.enabled", matchIfMissing = true)
  static class Boot4Health {
    @Bean
    org.springframework.boot.health.contributor.HealthIndicator tenureHealthIndicator(
        TenureServices services) {
      return () -> convert(ServiceHealth.of(services.states()));
    }

    @Bean
    @ConditionalOnProperty(ROLLOUT_HEALTH)
    org.springframework.boot.health.contributor.HealthIndicator tenureRolloutHealthIndicator(
        TenureServices services) {
      return () -> convert(ServiceHealth.ofRollout(services));
    }

    private static org.springframework.boot.health.contributor.Health convert(
        ServiceHealth health) {
      return org.springframework.boot.health.contributor.Health.status(health.status())
          .withDetails(health.details())
          .build();
    }
  }
}
