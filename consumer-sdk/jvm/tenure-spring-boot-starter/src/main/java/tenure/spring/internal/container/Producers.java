package tenure.spring.internal.container;

import java.lang.reflect.InvocationHandler;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import org.aopalliance.intercept.MethodInterceptor;
import org.apache.kafka.clients.producer.Callback;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.Producer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.TopicPartition;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.aop.framework.Advised;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.aop.support.AopUtils;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.core.ProducerFactory;
import org.springframework.kafka.core.ProducerPostProcessor;
import org.springframework.kafka.core.RoutingKafkaTemplate;
import tenure.spring.internal.kafka.ProducerParts;
import tenure.spring.internal.support.Proxies;

/**
 * Wraps the application's producers, so that the running call's {@link Sends} see their records.
 */
public final class Producers implements BeanPostProcessor {
  private static final Logger LOG = LoggerFactory.getLogger(Producers.class);

  /** It has no state, because a template with its own properties copies it to another factory. */
  private static final ProducerPostProcessor<Object, Object> DIVERSION = Producers::wrap;

  /** The declared topics that no warning has named yet. */
  private static final Set<String> UNWARNED = ConcurrentHashMap.newKeySet();

  private final boolean wrapsProducerBeans;

  Producers(List<String> declared) {
    wrapsProducerBeans = !declared.isEmpty();
    UNWARNED.addAll(declared);
  }

  @Override
  public Object postProcessAfterInitialization(Object bean, String name) {
    if (wrapsProducerBeans && bean instanceof Producer<?, ?> producer) {
      return wrapBean(producer);
    }

    install(bean);
    return bean;
  }

  /** Whether a listener's sends through a producer bean can be stored. */
  public static boolean isWrapped(Object bean) {
    var target = ProducerParts.unwrap(bean);
    return (bean instanceof Advised && target.getClass() == KafkaProducer.class)
        || (Proxy.isProxyClass(target.getClass())
            && Proxy.getInvocationHandler(target) instanceof Diversion);
  }

  static boolean isInstalled(KafkaTemplate<?, ?> template) {
    var factory = template instanceof RoutingKafkaTemplate ? null : template.getProducerFactory();
    return factory != null && factory.getPostProcessors().stream().anyMatch(DIVERSION::equals);
  }

  /** Applies to the later producers of a template or a factory. Ignores any other object. */
  @SuppressWarnings("unchecked") // The wrapper passes on keys and values of any type.
  static synchronized void install(@Nullable Object source) {
    var found =
        source instanceof KafkaTemplate<?, ?> template && !(source instanceof RoutingKafkaTemplate)
            ? template.getProducerFactory()
            : source;
    if (!(found instanceof ProducerFactory<?, ?> any)) {
      return;
    }

    var factory = (ProducerFactory<Object, Object>) any;
    var others = List.copyOf(factory.getPostProcessors());
    if (!others.contains(DIVERSION)) {
      // The application's wrappers must see a record before it is stored.
      others.forEach(factory::removePostProcessor);
      factory.addPostProcessor(DIVERSION);
      others.forEach(factory::addPostProcessor);
    }
  }

  @SuppressWarnings("unchecked") // As above.
  private static Producer<Object, Object> wrap(Producer<Object, Object> producer) {
    return Proxies.implement(
        Producer.class, new Diversion(producer, ProducerParts.of(producer).orElse(null), false));
  }

  /** Leaves a subclass or a wrapper of the application, whose own {@code send} would be skipped. */
  private static Object wrapBean(Producer<?, ?> bean) {
    var target = ProducerParts.unwrap(bean);
    var parts = ProducerParts.of(target);
    if (target.getClass() != KafkaProducer.class || parts.isEmpty()) {
      return bean;
    }

    var diversion = new Diversion(bean, parts.get(), true);
    var factory = new ProxyFactory(bean);
    factory.setProxyTargetClass(bean instanceof KafkaProducer);
    factory.addAdvice(
        (MethodInterceptor) call -> diversion.invoke(bean, call.getMethod(), call.getArguments()));
    return factory.getProxy();
  }

  /** A stored record has neither a partition nor an offset yet. */
  private static CompletableFuture<RecordMetadata> complete(
      ProducerRecord<?, ?> record, @Nullable Callback callback) {
    var partition = new TopicPartition(record.topic(), RecordMetadata.UNKNOWN_PARTITION);
    var metadata = new RecordMetadata(partition, -1, 0, -1, -1, -1);
    if (callback != null) {
      callback.onCompletion(metadata, null);
    }
    return CompletableFuture.completedFuture(metadata);
  }

  private record Diversion(Producer<?, ?> producer, @Nullable ProducerParts parts, boolean isBean)
      implements InvocationHandler {
    @Override
    @SuppressWarnings("unchecked") // It passes on keys and values of any type.
    public @Nullable Object invoke(Object proxy, Method method, Object[] arguments)
        throws Throwable {
      if (method.getName().equals("send")
          && arguments[0] instanceof ProducerRecord<?, ?> record
          && store((ProducerRecord<Object, Object>) record)) {
        return complete(record, arguments.length > 1 ? (Callback) arguments[1] : null);
      }
      return AopUtils.invokeJoinpointUsingReflection(producer, method, arguments);
    }

    private boolean store(ProducerRecord<Object, Object> record) {
      var sends = Sends.current();
      if (sends.isPresent()) {
        return sends.get().store(producer, parts, isBean, record);
      }

      if (UNWARNED.remove(record.topic())) {
        LOG.warn(
            "thread {} sends directly to {}, outside the call of a @KafkaListener; such a record"
                + " can overtake stored ones, so use TenureTemplate if their order matters",
            Thread.currentThread().getName(),
            record.topic());
      }
      return false;
    }
  }
}
