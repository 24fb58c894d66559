package tenure.spring;

import java.lang.reflect.Method;
import org.apache.kafka.clients.consumer.Consumer;
import org.jspecify.annotations.Nullable;
import org.springframework.kafka.config.KafkaListenerEndpoint;
import org.springframework.kafka.config.MethodKafkaListenerEndpoint;
import org.springframework.kafka.listener.KafkaListenerErrorHandler;
import org.springframework.kafka.listener.ListenerExecutionFailedException;
import org.springframework.kafka.support.Acknowledgment;
import org.springframework.messaging.Message;
import org.springframework.messaging.handler.annotation.support.MessageHandlerMethodFactory;
import org.springframework.messaging.handler.invocation.InvocableHandlerMethod;

/**
 * Reports to the running {@link ContainerCall} what Spring's adapter hides from its container.
 * Under Spring Kafka's own container, the hooks only delegate.
 */
final class EndpointHooks {
  private EndpointHooks() {}

  /** Returns whether the endpoint is that of a method, and so has the hooks. */
  static boolean install(KafkaListenerEndpoint endpoint) {
    if (!(endpoint instanceof MethodKafkaListenerEndpoint<?, ?> method)) {
      return false;
    }

    var type = MethodKafkaListenerEndpoint.class;
    var methods =
        PrivateField.of(type, "messageHandlerMethodFactory", MessageHandlerMethodFactory.class);
    if (methods.get(method) instanceof MessageHandlerMethodFactory factory) {
      method.setMessageHandlerMethodFactory(
          (bean, each) -> watch(each, factory.createInvocableHandlerMethod(bean, each)));
    }

    var errors = PrivateField.of(type, "errorHandler", KafkaListenerErrorHandler.class);
    if (errors.get(method) instanceof KafkaListenerErrorHandler handler) {
      method.setErrorHandler(new RecordErrorsOnly(handler));
    }
    return true;
  }

  private static InvocableHandlerMethod watch(Method method, InvocableHandlerMethod handler) {
    return new InvocableHandlerMethod(handler) {
      @Override
      public @Nullable Object invoke(Message<?> message, Object... provided) throws Exception {
        var call = ContainerCall.current();
        return call.isPresent()
            ? call.get().invoke(method, () -> handler.invoke(message, provided))
            : handler.invoke(message, provided);
      }
    };
  }

  /**
   * Keeps outages, decisions and the failures after a {@code nack} from a listener's {@code
   * errorHandler}.
   */
  private record RecordErrorsOnly(KafkaListenerErrorHandler handler)
      implements KafkaListenerErrorHandler {
    @Override
    public Object handleError(Message<?> message, ListenerExecutionFailedException error) {
      return handler.handleError(message, error);
    }

    @Override
    public Object handleError(
        Message<?> message,
        ListenerExecutionFailedException error,
        Consumer<?, ?> consumer,
        @Nullable Acknowledgment acknowledgment) {
      if (ContainerCall.current().filter(call -> call.bypassesErrorHandlers(error)).isPresent()) {
        throw error;
      }
      return handler.handleError(message, error, consumer, acknowledgment);
    }
  }
}
