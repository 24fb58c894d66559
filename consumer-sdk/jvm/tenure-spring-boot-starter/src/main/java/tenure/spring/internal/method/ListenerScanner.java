package tenure.spring.internal.method;

import java.lang.reflect.Method;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CopyOnWriteArrayList;
import org.springframework.aop.framework.AopProxyUtils;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.core.MethodIntrospector;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.core.annotation.AnnotationUtils;
import tenure.spring.TenureListener;

/** Collects the annotated methods of all beans. */
public final class ListenerScanner implements BeanPostProcessor {
  /** A method of the bean's own class, which may be behind a proxy. */
  public record Found(String beanName, Class<?> type, Method method, TenureListener annotation) {}

  private final List<Found> found = new CopyOnWriteArrayList<>();

  /** Returns them in a stable order, because the first matching pattern receives a record. */
  public List<Found> found() {
    var order =
        Comparator.comparing(Found::beanName).thenComparing(each -> each.method().toString());
    return found.stream().distinct().sorted(order).toList();
  }

  /** Runs before a post-processor can replace the bean with a proxy. */
  @Override
  public Object postProcessBeforeInitialization(Object bean, String name) {
    var type = AopProxyUtils.ultimateTargetClass(bean);
    listeners(type)
        .forEach((method, annotation) -> found.add(new Found(name, type, method, annotation)));
    return bean;
  }

  public static Map<Method, TenureListener> listeners(Class<?> type) {
    if (!AnnotationUtils.isCandidateClass(type, TenureListener.class)) {
      return Map.of();
    }

    MethodIntrospector.MetadataLookup<TenureListener> lookup =
        method -> AnnotatedElementUtils.findMergedAnnotation(method, TenureListener.class);
    return MethodIntrospector.selectMethods(type, lookup);
  }
}
