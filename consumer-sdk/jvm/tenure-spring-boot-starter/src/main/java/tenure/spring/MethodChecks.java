package tenure.spring;

import java.lang.annotation.Annotation;
import java.lang.reflect.Method;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.Future;
import org.springframework.core.KotlinDetector;
import org.springframework.core.ReactiveAdapterRegistry;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.kafka.listener.ConsumerSeekAware;
import org.springframework.scheduling.annotation.Async;

/** What no listener can be. The methods throw {@link IllegalArgumentException} with the reason. */
final class MethodChecks {
  private MethodChecks() {}

  static void check(Class<?> type, Method method) {
    refuse(type, method, Async.class, "its writes would not be fenced, so remove it");
    if (ConsumerSeekAware.class.isAssignableFrom(type)) {
      throw new IllegalArgumentException(
          "Tenure does not call ConsumerSeekAware; remove it, and set the start of a new group with"
              + " spring.kafka.consumer.auto-offset-reset, or move a group with `tenure offsets"
              + " reset`");
    }
    checkSynchronous(method);
  }

  static void refuse(
      Class<?> type, Method method, Class<? extends Annotation> annotation, String fix) {
    if (AnnotatedElementUtils.hasAnnotation(method, annotation)
        || AnnotatedElementUtils.hasAnnotation(type, annotation)) {
      throw new IllegalArgumentException(
          "it cannot have @" + annotation.getSimpleName() + "; " + fix);
    }
  }

  static void checkSynchronous(Method method) {
    var result = method.getReturnType();
    if (Future.class.isAssignableFrom(result)
        || CompletionStage.class.isAssignableFrom(result)
        || ReactiveAdapterRegistry.getSharedInstance().getAdapter(result) != null
        || KotlinDetector.isSuspendingFunction(method)) {
      throw new IllegalArgumentException(
          method.getName() + " is asynchronous; finish the work before the method returns");
    }
  }
}
