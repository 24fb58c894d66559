package tenure.spring.internal.group;

import java.lang.annotation.Annotation;
import java.lang.reflect.Method;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.Future;
import org.springframework.core.KotlinDetector;
import org.springframework.core.ReactiveAdapterRegistry;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.kafka.listener.ConsumerSeekAware;
import org.springframework.scheduling.annotation.Async;
import tenure.spring.internal.support.Findings;

/** What no listener can be. */
public final class MethodChecks {
  private MethodChecks() {}

  public static void check(Class<?> type, Method method, Findings findings) {
    findings.refuseIf(
        has(type, method, Async.class),
        "it cannot have @Async; its writes would not be fenced, so remove it");
    findings.refuseIf(
        ConsumerSeekAware.class.isAssignableFrom(type),
        "Tenure does not call ConsumerSeekAware; remove it, and set the start of a new group with"
            + " spring.kafka.consumer.auto-offset-reset, or move a group with `tenure offsets"
            + " reset`");
    checkSynchronous(method, findings);
  }

  /** Whether a method or its class has an annotation. */
  public static boolean has(Class<?> type, Method method, Class<? extends Annotation> annotation) {
    return AnnotatedElementUtils.hasAnnotation(method, annotation)
        || AnnotatedElementUtils.hasAnnotation(type, annotation);
  }

  public static void checkSynchronous(Method method, Findings findings) {
    var result = method.getReturnType();
    if (Future.class.isAssignableFrom(result)
        || CompletionStage.class.isAssignableFrom(result)
        || ReactiveAdapterRegistry.getSharedInstance().getAdapter(result) != null
        || KotlinDetector.isSuspendingFunction(method)) {
      findings.refuse(
          method.getName() + " is asynchronous; finish the work before the method returns");
    }
  }
}
