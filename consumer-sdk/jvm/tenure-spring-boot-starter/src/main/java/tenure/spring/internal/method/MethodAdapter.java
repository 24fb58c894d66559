package tenure.spring.internal.method;

import java.lang.reflect.InvocationHandler;
import java.lang.reflect.Method;
import java.lang.reflect.Type;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.jspecify.annotations.Nullable;
import org.springframework.aop.support.AopUtils;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.core.MethodParameter;
import org.springframework.core.convert.ConversionException;
import org.springframework.kafka.annotation.KafkaListenerAnnotationBeanPostProcessor;
import org.springframework.kafka.listener.ListenerExecutionFailedException;
import org.springframework.kafka.listener.adapter.AdapterUtils;
import org.springframework.kafka.listener.adapter.BatchMessagingMessageListenerAdapter;
import org.springframework.kafka.listener.adapter.FilteringBatchMessageListenerAdapter;
import org.springframework.kafka.listener.adapter.FilteringMessageListenerAdapter;
import org.springframework.kafka.listener.adapter.HandlerAdapter;
import org.springframework.kafka.listener.adapter.RecordFilterStrategy;
import org.springframework.kafka.listener.adapter.RecordMessagingMessageListenerAdapter;
import org.springframework.kafka.support.Acknowledgment;
import org.springframework.kafka.support.KafkaHeaders;
import org.springframework.kafka.support.KafkaNull;
import org.springframework.kafka.support.KafkaUtils;
import org.springframework.kafka.support.converter.BatchMessagingMessageConverter;
import org.springframework.kafka.support.converter.MessagingMessageConverter;
import org.springframework.kafka.support.converter.RecordMessageConverter;
import org.springframework.messaging.Message;
import org.springframework.messaging.MessageHandlingException;
import org.springframework.messaging.handler.invocation.HandlerMethodArgumentResolver;
import org.springframework.messaging.handler.invocation.HandlerMethodArgumentResolverComposite;
import org.springframework.messaging.handler.invocation.InvocableHandlerMethod;
import org.springframework.messaging.support.GenericMessage;
import org.springframework.util.ReflectionUtils;
import tenure.Reject;
import tenure.spring.internal.container.ContainerCall;
import tenure.spring.internal.container.Input;
import tenure.spring.internal.support.PrivateField;
import tenure.spring.internal.support.Proxies;
import tenure.spring.internal.support.Rejections;
import tenure.spring.internal.support.Tracing;

/**
 * Calls a {@code @TenureListener} or its {@code before} step through Spring Kafka's adapters, and
 * adds the arguments that only Tenure has.
 */
final class MethodAdapter implements HandlerMethodArgumentResolver {
  /** Its parameter types differ between Spring Kafka 3 and 4. */
  private static final Method TO_MESSAGE =
      Objects.requireNonNull(
          ReflectionUtils.findMethod(RecordMessageConverter.class, "toMessage", (Class<?>[]) null));

  private static final ThreadLocal<Call> CURRENT = new ThreadLocal<>();

  /** Runs for each record that the filter has accepted. */
  interface Completion {
    Input complete(Input accepted) throws Exception;
  }

  /** What a listener and its step have in common. */
  static final class Factory {
    private final Object bean;
    private final RecordFilterStrategy<Object, Object> filter;
    private final RecordMessageConverter converter;
    private final Payloads payloads;
    private final Rejections rejections;
    private final KafkaListenerAnnotationBeanPostProcessor<?, ?> spring;

    @SuppressWarnings("unchecked") // The filter belongs to the factory of the deserializers.
    Factory(
        ConfigurableApplicationContext context,
        Object bean,
        @Nullable RecordFilterStrategy<?, ?> filter,
        @Nullable RecordMessageConverter converter,
        Payloads.@Nullable Target target,
        Rejections rejections) {
      this.bean = bean;
      this.rejections = rejections;
      this.filter =
          filter == null ? record -> false : (RecordFilterStrategy<Object, Object>) filter;
      this.converter =
          converter == null || target == null ? new MessagingMessageConverter() : converter;

      spring = annotationProcessor(context);
      payloads =
          new Payloads(
              context.getBeanFactory(), target, spring.getEndpointRegistrar().getValidator());
    }

    MethodAdapter create(Signature signature) {
      return new MethodAdapter(this, signature);
    }

    /** It has the application's converters and its {@code KafkaListenerConfigurer}. */
    private static KafkaListenerAnnotationBeanPostProcessor<?, ?> annotationProcessor(
        ConfigurableApplicationContext context) {
      KafkaListenerAnnotationBeanPostProcessor<?, ?> found =
          context.getBeanProvider(KafkaListenerAnnotationBeanPostProcessor.class).getIfUnique();
      if (found == null) {
        found = new KafkaListenerAnnotationBeanPostProcessor<>();
        found.setApplicationContext(context);
      }
      return found;
    }
  }

  /** The state of one call. */
  private static final class Call {
    final Map<String, Input> inputs = new HashMap<>();
    final List<Converted> accepted = new ArrayList<>();
    final Completion completion;

    /** Null for a step. */
    final @Nullable ContainerCall container;

    @Nullable Object result;

    Call(List<Input> inputs, Completion completion, @Nullable ContainerCall container) {
      this.container = container;
      inputs.forEach(input -> this.inputs.put(position(input.record()), input));
      this.completion = completion;
    }
  }

  private record Converted(Input input, Message<?> message) {}

  private final Factory factory;
  private final Signature signature;
  private final HandlerMethodArgumentResolver headers;
  private final RecordMessagingMessageListenerAdapter<Object, Object> records;
  private final FilteringMessageListenerAdapter<Object, Object> filteredRecords;
  private final FilteringBatchMessageListenerAdapter<Object, Object> batches;

  @SuppressWarnings("NullAway") // Without a method, an adapter allows Tenure's parameters.
  private MethodAdapter(Factory factory, Signature signature) {
    this.factory = factory;
    this.signature = signature;

    var method = AopUtils.selectInvocableMethod(signature.method, factory.bean.getClass());
    var springs =
        factory
            .spring
            .getMessageHandlerMethodFactory()
            .createInvocableHandlerMethod(factory.bean, method);
    headers =
        signature.takesHeaders()
            ? (HandlerMethodArgumentResolver) PrivateField.ARGUMENT_RESOLVERS.require(springs)
            : new HandlerMethodArgumentResolverComposite();

    var handler = new HandlerAdapter(new Invocation(springs));
    records = new RecordMessagingMessageListenerAdapter<>(factory.bean, null);
    records.setMessageConverter(recordConverter());
    records.setHandlerMethod(handler);
    filteredRecords =
        Tracing.detach(new FilteringMessageListenerAdapter<>(records, factory.filter));

    var whole = new BatchMessagingMessageListenerAdapter<Object, Object>(factory.bean, null);
    whole.setBatchMessageConverter(new BatchConverter());
    whole.setHandlerMethod(handler);
    batches = Tracing.detach(new FilteringBatchMessageListenerAdapter<>(whole, factory.filter));
  }

  boolean discards(ConsumerRecord<Object, Object> record) {
    return factory.filter.filter(record);
  }

  /** Calls the method for those records of the running call that the filter accepts, if any. */
  void invoke(List<ConsumerRecord<Object, Object>> delivered, Completion completion) {
    var container = ContainerCall.current().orElseThrow();
    var all = new ArrayList<>(delivered);
    run(
        new Call(container.inputs(), completion, container),
        signature.takesBatches
            ? () -> batches.onMessage(all)
            : () -> filteredRecords.onMessage(all.get(0)));
  }

  /** Returns the method's result for one record. */
  @Nullable Object invokeUnfiltered(Input input) {
    var call = new Call(List.of(input), accepted -> accepted, null);
    run(call, () -> records.onMessage(input.record(), null, null));
    return call.result;
  }

  @Override
  public boolean supportsParameter(MethodParameter parameter) {
    return true;
  }

  @Override
  public @Nullable Object resolveArgument(MethodParameter parameter, Message<?> message)
      throws Exception {
    var kind = signature.kind(parameter.getParameterIndex());
    if (kind == Signature.Kind.HEADER) {
      try {
        return headers.resolveArgument(parameter, message);
      } catch (MessageHandlingException | ConversionException error) {
        throw new Reject("a header is invalid" + Rejections.DETAILS + error.getMessage(), error);
      }
    }

    var arguments = new ArrayList<@Nullable Object>();
    CURRENT.get().accepted.forEach(each -> arguments.add(argument(kind, each)));
    return signature.takesBatches ? arguments : arguments.get(0);
  }

  private static void run(Call call, Runnable deliver) {
    // A step can run within the call of its listener.
    var outer = CURRENT.get();
    CURRENT.set(call);
    try {
      deliver.run();
    } finally {
      CURRENT.set(outer);
    }
  }

  @SuppressWarnings("NullAway") // It ignores that the type argument of the message is nullable.
  private static @Nullable Object argument(Signature.Kind kind, Converted converted) {
    var input = converted.input();
    var original = input.message();
    var payload = payloadOf(converted.message());
    return switch (kind) {
      case PAYLOAD -> payload;
      case RECORD -> input.record();
      case METADATA -> AdapterUtils.buildConsumerRecordMetadata(input.record());
      case SPRING_MESSAGE, HEADER -> converted.message();
      case TENURE_MESSAGE ->
          new tenure.Message<@Nullable Object>(
              payload,
              original.record(),
              original.attempt(),
              original.resource(),
              original.epoch(),
              original.token());
      case BEFORE_RESULT -> input.prepared();
    };
  }

  private RecordMessageConverter recordConverter() {
    InvocationHandler handler =
        (proxy, method, arguments) ->
            method.equals(TO_MESSAGE)
                ? accept((ConsumerRecord<?, ?>) arguments[0])
                : AopUtils.invokeJoinpointUsingReflection(factory.converter, method, arguments);
    return Proxies.implement(RecordMessageConverter.class, handler);
  }

  /** Converts a record that has passed the filter, and adds it to the call. */
  @SuppressWarnings("unchecked") // The adapter passes on the records that it was given.
  private Message<?> accept(ConsumerRecord<?, ?> record) {
    var call = CURRENT.get();
    try {
      var message = convert(record);
      var original =
          Objects.requireNonNull(
              call.inputs.get(position(record)), "a filter or an interceptor has added a record");
      var input =
          new Input(
              original.message(), (ConsumerRecord<Object, Object>) record, original.prepared());
      call.accepted.add(new Converted(call.completion.complete(input), message));
      return message;
    } catch (Exception error) {
      throw new ListenerExecutionFailedException("cannot prepare the record", error);
    }
  }

  private Message<?> convert(ConsumerRecord<?, ?> record) throws Exception {
    try {
      var type = factory.payloads.type();
      var message =
          (Message<?>)
              Objects.requireNonNull(
                  ReflectionUtils.invokeMethod(
                      TO_MESSAGE, factory.converter, record, null, null, type));
      var payload = factory.payloads.convert(payloadOf(message));

      var all = new HashMap<>(message.getHeaders());
      all.put(KafkaHeaders.GROUP_ID, KafkaUtils.getConsumerGroupId());
      return new GenericMessage<>(Objects.requireNonNullElse(payload, KafkaNull.INSTANCE), all);
    } catch (Exception error) {
      throw factory.rejections.decideOrAdvise(Rejections.rejectInvalid(error));
    }
  }

  private static @Nullable Object payloadOf(Message<?> message) {
    return message.getPayload() instanceof KafkaNull ? null : message.getPayload();
  }

  private static String position(ConsumerRecord<?, ?> record) {
    return record.topic() + "/" + record.partition() + "/" + record.offset();
  }

  /** Each header of its message is a list, with an element for each record. */
  private final class BatchConverter extends BatchMessagingMessageConverter {
    @Override
    public Message<?> toMessage(
        List<ConsumerRecord<?, ?>> accepted,
        @Nullable Acknowledgment acknowledgment,
        Consumer<?, ?> consumer,
        Type type) {
      accepted.forEach(MethodAdapter.this::accept);
      return super.toMessage(accepted, acknowledgment, consumer, type);
    }
  }

  /** Keeps the method's result from the adapter, which would send it as a reply. */
  private final class Invocation extends InvocableHandlerMethod {
    Invocation(InvocableHandlerMethod method) {
      super(method);
      setMessageMethodArgumentResolvers(
          new HandlerMethodArgumentResolverComposite().addResolver(MethodAdapter.this));
    }

    @Override
    public @Nullable Object invoke(Message<?> message, Object... provided) throws Exception {
      var call = CURRENT.get();
      if (call.container == null) {
        call.result = super.invoke(message);
      } else if (!call.accepted.isEmpty()) {
        call.container.invoke(signature.method, true, () -> super.invoke(message));
      }
      return null;
    }
  }
}
