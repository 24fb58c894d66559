package tenure.spring;

import java.util.List;
import java.util.function.Consumer;
import org.apache.kafka.common.TopicPartition;
import org.springframework.context.ApplicationContext;
import org.springframework.kafka.config.KafkaListenerEndpointRegistrar;
import org.springframework.kafka.config.MethodKafkaListenerEndpoint;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.listener.BatchListenerFailedException;
import org.springframework.kafka.listener.CommonLoggingErrorHandler;
import org.springframework.kafka.listener.DeadLetterPublishingRecoverer;
import org.springframework.kafka.listener.DefaultErrorHandler;
import org.springframework.messaging.handler.annotation.support.DefaultMessageHandlerMethodFactory;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.annotation.Propagation;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.support.TransactionTemplate;
import org.springframework.util.ClassUtils;
import org.springframework.util.backoff.FixedBackOff;

/**
 * A listener that knows nothing of Tenure. It writes the row "a", runs its body, and writes "z".
 */
record ComparedListener(
    String id, Form form, Intake intake, Handler handler, Consumer<Application> body) {
  /** Each of the three actions has a record. */
  static final List<String> VALUES = List.of("a", "body", "z");

  enum Form {
    PLAIN,
    ANNOTATED
  }

  enum Intake {
    RECORD,
    BATCH,
    /** A batch listener that throws {@link BatchListenerFailedException}. */
    INDEXED_BATCH
  }

  enum Handler {
    NONE,
    /** The listener's {@code errorHandler}, which writes the row "handled". */
    LISTENER,
    LOGGING,
    /** Writes a row after the first failure. */
    RECOVERING,
    /** Publishes the record after the second failure. */
    PUBLISHING
  }

  /** What a body can use. */
  record Application(String id, ApplicationContext context, String output) {
    void insert(String text) {
      World.insert(id + " " + text);
    }

    void persist(String text) {
      World.ENTITIES.persist(new Note(id + " " + text));
    }

    void save(String text) {
      transact(status -> persist(text));
    }

    void send(Object value) {
      template().send(output, id, value);
    }

    void transact(Consumer<TransactionStatus> work) {
      transact(Propagation.REQUIRED, work);
    }

    void transact(Propagation propagation, Consumer<TransactionStatus> work) {
      transact(template -> template.setPropagationBehavior(propagation.value()), work);
    }

    void transact(Consumer<TransactionTemplate> attributes, Consumer<TransactionStatus> work) {
      var template = new TransactionTemplate(context.getBean(PlatformTransactionManager.class));
      attributes.accept(template);
      template.executeWithoutResult(work);
    }

    @SuppressWarnings("unchecked") // It is the type of the bean.
    KafkaTemplate<Object, Object> template() {
      return context.getBean(KafkaTemplate.class);
    }
  }

  static class Methods {
    private final ComparedListener listener;
    private final Application application;

    Methods(ComparedListener listener, Application application) {
      this.listener = listener;
      this.application = application;
    }

    public void one(String value) {
      if (value.equals("body")) {
        listener.body.accept(application);
      } else {
        application.insert(value);
      }
    }

    public void batch(List<String> values) {
      for (var value : values) {
        try {
          one(value);
        } catch (RuntimeException error) {
          throw listener.intake == Intake.BATCH
              ? error
              : new BatchListenerFailedException(
                  "a record has failed", error, values.indexOf(value));
        }
      }
    }

    @Transactional
    public void oneAnnotated(String value) {
      one(value);
    }

    @Transactional
    public void batchAnnotated(List<String> values) {
      batch(values);
    }
  }

  void register(
      KafkaListenerEndpointRegistrar registrar,
      Application application,
      String topic,
      String group) {
    var methods = new DefaultMessageHandlerMethodFactory();
    methods.afterPropertiesSet();
    var method =
        (intake == Intake.RECORD ? "one" : "batch") + (form == Form.ANNOTATED ? "Annotated" : "");
    var beans = application.context().getAutowireCapableBeanFactory();

    var endpoint = new MethodKafkaListenerEndpoint<>();
    endpoint.setId(id);
    endpoint.setTopics(topic);
    endpoint.setGroupId(group);
    endpoint.setBean(beans.initializeBean(new Methods(this, application), id));
    endpoint.setMethod(ClassUtils.getMethod(Methods.class, method, (Class<?>[]) null));
    endpoint.setBatchListener(intake != Intake.RECORD);
    endpoint.setMessageHandlerMethodFactory(methods);

    var factory = KafkaBeans.factory();
    factory.getContainerProperties().setPollTimeout(500);
    switch (handler) {
      case NONE -> {}
      case LISTENER ->
          endpoint.setErrorHandler(
              (message, error) -> {
                application.insert("handled");
                return null;
              });
      case LOGGING -> factory.setCommonErrorHandler(new CommonLoggingErrorHandler());
      case RECOVERING ->
          factory.setCommonErrorHandler(
              new DefaultErrorHandler(
                  (record, error) -> application.insert("recovered " + record.value()),
                  new FixedBackOff(0, 0)));
      case PUBLISHING -> {
        var publisher =
            new DeadLetterPublishingRecoverer(
                application.template(),
                (record, error) -> new TopicPartition(application.output(), 0));
        factory.setCommonErrorHandler(new DefaultErrorHandler(publisher, new FixedBackOff(0, 1)));
      }
    }
    registrar.registerEndpoint(endpoint, factory);
  }
}
