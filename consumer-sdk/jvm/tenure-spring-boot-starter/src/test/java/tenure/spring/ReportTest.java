package tenure.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.lang.reflect.Method;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.stream.Stream;
import javax.sql.DataSource;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerConfig;
import org.apache.kafka.clients.producer.ProducerConfig;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.aop.support.AopUtils;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Lazy;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.config.ConcurrentKafkaListenerContainerFactory;
import org.springframework.kafka.core.DefaultKafkaConsumerFactory;
import org.springframework.kafka.core.DefaultKafkaProducerFactory;
import org.springframework.kafka.core.ProducerFactory;
import org.springframework.kafka.listener.ConcurrentMessageListenerContainer;
import org.springframework.kafka.listener.ConsumerSeekAware;
import org.springframework.kafka.listener.ContainerProperties;
import org.springframework.kafka.listener.DeadLetterPublishingRecoverer;
import org.springframework.kafka.listener.DefaultErrorHandler;
import org.springframework.kafka.listener.MessageListenerContainer;
import org.springframework.kafka.support.Acknowledgment;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionExecutionListener;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.util.StringUtils;
import tenure.spring.internal.container.ContainerChecks;
import tenure.spring.internal.kafka.ClientProperties;

/** Every setting is classified, and one report lists those that are refused or different. */
class ReportTest extends World {
  @Test
  void oldSpringBootIsRefusedByName() {
    var context = new AnnotationConfigApplicationContext();
    context.setClassLoader(
        new ClassLoader(getClass().getClassLoader()) {
          @Override
          public Class<?> loadClass(String type) throws ClassNotFoundException {
            if (type.equals(TransactionExecutionListener.class.getName())) {
              throw new ClassNotFoundException(type);
            }
            return super.loadClass(type);
          }
        });
    context.register(TenureAutoConfiguration.class);

    assertThatThrownBy(() -> refresh(context)).hasMessageContaining("upgrade to 3.5 or 4");
  }

  @Test
  void rollbackOfAnInterceptorsWritesIsReported() {
    var factory = KafkaBeans.factory();
    factory.setRecordInterceptor((record, consumer) -> record);
    var context = child(ContainerRefusalTest.Enabled.class, ContainerRefusalTest.Plain.class);
    context.registerBean(
        "kafkaListenerContainerFactory",
        ConcurrentKafkaListenerContainerFactory.class,
        () -> factory);

    refresh(context, "tenure.listener-groups=*", "tenure.auto-startup=false");

    awaitLog("rolls back its interceptor's writes");
  }

  @Test
  void everyPropertyOfTheClientsAndTheContainerIsClassified() {
    var container =
        Stream.of(ContainerProperties.class, ConcurrentMessageListenerContainer.class)
            .flatMap(type -> Stream.of(type.getMethods()))
            .map(Method::getName)
            .filter(method -> method.matches("set[A-Z].*"))
            .map(method -> StringUtils.uncapitalize(method.substring("set".length())));

    assertThat(container).allMatch(each -> ContainerChecks.SETTINGS.treatment(each).isPresent());
    assertThat(ConsumerConfig.configNames())
        .allMatch(each -> ClientProperties.CONSUMER.treatment(each).isPresent());
    assertThat(ProducerConfig.configNames())
        .allMatch(
            each ->
                ClientProperties.PRODUCER.treatment(each).isPresent()
                    || ClientProperties.isOfConnection(each));
  }

  static class Defaults extends ContainerRefusalTest.Plain {
    @Bean
    static ConcurrentKafkaListenerContainerFactory<Object, Object> kafkaListenerContainerFactory() {
      var factory = KafkaBeans.factory();
      var properties = new HashMap<>(ConsumerConfig.configDef().defaultValues());
      properties.values().removeIf(Objects::isNull);
      properties.putAll(factory.getConsumerFactory().getConfigurationProperties());
      factory.setConsumerFactory(new DefaultKafkaConsumerFactory<>(properties));
      return factory;
    }
  }

  @Test
  void listenerRunsWithEveryConsumerPropertyAtItsDefault() throws Exception {
    createTopics();
    send("a");

    refresh(child(ContainerRefusalTest.Enabled.class, Defaults.class), "tenure.listener-groups=*");

    awaitCommitted(1);
    assertThat(String.join("\n", log()))
        .doesNotContain("the container's", "is ignored", "DefaultErrorHandler");
  }

  static class Different {
    @Bean
    static ConcurrentKafkaListenerContainerFactory<Object, Object> throttled() {
      var factory = KafkaBeans.factory();
      factory.getContainerProperties().setIdleBetweenPolls(5);
      factory.getContainerProperties().setPollTimeout(5);
      return factory;
    }

    @Bean
    static MessageListenerContainer legacy() {
      var container = KafkaBeans.factory().createContainer("other");
      container.setAutoStartup(false);
      return container;
    }

    @Bean
    static ProducerFactory<Object, Object> large() {
      return new DefaultKafkaProducerFactory<>(
          Map.of(
              "bootstrap.servers",
              Servers.BROKERS,
              "max.request.size",
              5_000_000,
              "linger.ms",
              5,
              "ssl.key.password",
              "secret"));
    }

    @KafkaListener(
        topics = NAME,
        groupId = NAME,
        containerFactory = "throttled",
        properties = {"group.instance.id=one", "enable.auto.commit=false"})
    @Transactional
    public void handle(String value) {}

    @KafkaListener(topics = NAME, groupId = OUTPUT, autoStartup = "false")
    public void other(String value) {}
  }

  @Test
  void oneWarningListsAllDifferences() throws Exception {
    createTopics();

    refreshOnTenure(child(KafkaBeans.class, Different.class));

    assertThat(log())
        .filteredOn(line -> line.startsWith("Tenure's report"))
        .singleElement()
        .asString()
        .contains(
            "0 refused",
            "the container's idleBetweenPolls",
            "the consumer's group.instance.id",
            "bean large: the producer's max.request.size",
            "the producer's ssl.key.password",
            "container bean legacy: it stays on Spring Kafka",
            "Different.other: it stays on Spring Kafka",
            "must fit its topic before compression",
            "without an error handler",
            "kafka.consumer.*")
        .doesNotContain("pollTimeout", "linger.ms", "enable.auto.commit", "secret");
  }

  static class Wrapped extends ContainerRefusalTest.Plain {
    @Bean
    static ConcurrentKafkaListenerContainerFactory<Object, Object> kafkaListenerContainerFactory() {
      var publisher = new DeadLetterPublishingRecoverer(KafkaBeans.template());
      var factory = KafkaBeans.factory();
      factory.setCommonErrorHandler(
          new DefaultErrorHandler((record, error) -> publisher.accept(record, error)));
      return factory;
    }
  }

  @Test
  void recovererWhoseSendsAreNotStoredIsReported() {
    refresh(
        child(ContainerRefusalTest.Enabled.class, Wrapped.class),
        "tenure.listener-groups=*",
        "tenure.auto-startup=false");

    awaitLog("make that template a bean");
  }

  static class Refused implements ConsumerSeekAware {
    @KafkaListener(
        topics = OUTPUT,
        groupId = NAME,
        properties = {
          "security.protocol=SASL_SSL",
          "sasl.mechanism=GSSAPI",
          "interceptor.classes=Missing",
          "ssl.truststore.location=missing.jks"
        })
    public void seek(String value, Consumer<?, ?> consumer) {}

    @TenureListener(topics = NAME, groupId = NAME + "_own")
    public void own(String value, Acknowledgment acknowledgment) {}
  }

  @Test
  void oneExceptionListsAllRefusalsAndDifferences() {
    assertThatThrownBy(
            () -> refreshOnTenure(child(KafkaBeans.class, Different.class, Refused.class)))
        .rootCause()
        .hasMessageContainingAll(
            "Refused.seek, @TenureListener Refused.own are refused: Tenure does not call",
            "remove the parameter Consumer",
            "an attempt that will be repeated is undone entirely",
            "remove the parameter Acknowledgment",
            "is refused: the consumer's sasl.mechanism",
            "cannot read its ssl.truststore.location",
            "is refused: one of its interceptor.classes cannot be created",
            "must agree on Kafka client properties",
            "idleBetweenPolls",
            "container bean legacy");
  }

  @Lazy
  static class Unused extends ContainerRefusalTest.NotTransactional {}

  @Test
  void listenerOfALazyBeanIsReportedWhenItStarts() throws Exception {
    createTopics();
    send("a");
    var context =
        refresh(
            child(KafkaBeans.class, Unused.class),
            "tenure.listener-groups=*",
            "tenure.publishes=" + name + "_output");
    awaitLog("it is lazy");

    context.getBean(Unused.class);

    awaitCommitted(1);
    awaitLog("must fit its topic before compression");
  }

  static class Later {
    @TenureListener(
        topics = NAME,
        groupId = NAME,
        autoStartup = "false",
        properties = {"security.protocol=SSL", "ssl.truststore.location=missing.jks"})
    void handle(String value) {}
  }

  @Test
  void clientOfAGroupThatDoesNotStartRefusesNothing() {
    refresh(child(Later.class));

    awaitLog("cannot read its ssl.truststore.location");
  }

  @ParameterizedTest
  @ValueSource(booleans = {false, true})
  void dependencyAloneChangesNoBean(boolean hasListener) {
    var pool = new DriverManagerDataSource(URL);
    var manager = new JdbcTransactionManager(pool);
    var context = new AnnotationConfigApplicationContext();
    var sources = context.getEnvironment().getPropertySources();
    sources.forEach(source -> sources.remove(source.getName()));
    context.register(TenureAutoConfiguration.class, KafkaBeans.class);
    context.registerBean("pool", DataSource.class, () -> pool);
    context.registerBean("manager", PlatformTransactionManager.class, () -> manager);
    if (hasListener) {
      context.register(Later.class);
    }

    refresh(context);

    assertThat(List.of("pool", "manager"))
        .allMatch(bean -> AopUtils.isAopProxy(context.getBean(bean)) == hasListener);
    assertThat(manager.getTransactionExecutionListeners()).hasSize(hasListener ? 1 : 0);
    assertThat(log())
        .filteredOn(line -> line.startsWith("Tenure's report"))
        .hasSize(hasListener ? 1 : 0);
  }

  private void refreshOnTenure(AnnotationConfigApplicationContext context) {
    refresh(context, "tenure.listener-groups=" + name, "tenure.publishes=" + name + "_output");
  }
}
