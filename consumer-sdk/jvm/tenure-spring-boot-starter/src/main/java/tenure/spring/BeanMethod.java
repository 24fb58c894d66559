package tenure.spring;

import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import org.jspecify.annotations.Nullable;
import org.springframework.aop.support.AopUtils;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.core.ResolvableType;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;
import tenure.spring.Parameter.Kind;

/** A listener or a {@code before} step, which is called through the bean's proxy. */
final class BeanMethod {
  private final Object bean;
  private final Method method;
  private final Method invocable;
  private final List<Parameter> parameters = new ArrayList<>();

  BeanMethod(
      ConfigurableApplicationContext context,
      Object bean,
      Class<?> type,
      Method method,
      boolean takesBatches) {
    this.bean = bean;
    this.method = method;
    this.invocable = AopUtils.selectInvocableMethod(method, bean.getClass());
    ReflectionUtils.makeAccessible(invocable);

    for (var declared : Parameter.declared(type, method)) {
      parameters.add(new Parameter(context.getBeanFactory(), declared, takesBatches));
    }
    if (parameters.stream().filter(each -> each.kind == Kind.PAYLOAD).count() > 1) {
      throw new IllegalArgumentException(
          method.getName()
              + " has several parameters for the payload; mark the others with @Header");
    }
  }

  /** Whether a method takes batches if neither its annotation nor its factory decides that. */
  static boolean impliesBatches(Class<?> type, Method method) {
    var lists =
        Parameter.declared(type, method).stream()
            .filter(
                each ->
                    Parameter.annotated(each).isEmpty() && each.getParameterType() == List.class)
            .map(each -> Parameter.typed(ResolvableType.forMethodParameter(each).getGeneric(0)))
            .toList();
    if (!lists.isEmpty() && lists.stream().allMatch(Kind.PAYLOAD::equals)) {
      throw new IllegalArgumentException(
          "its List can be a batch or one record's value; set batch = \"true\" or batch ="
              + " \"false\"");
    }
    return !lists.isEmpty();
  }

  /** Returns what the method declares about the value, if it takes that. */
  Optional<Payloads.Target> payload() {
    var targets = parameters.stream().flatMap(each -> each.payload().stream()).toList();
    return targets.stream()
        .filter(each -> each.type().toClass() != Object.class)
        .findFirst()
        .or(() -> targets.stream().findFirst());
  }

  void checkStep(@Nullable BeanMethod step) {
    for (var parameter : parameters) {
      if (parameter.kind == Kind.BEFORE_RESULT
          && (step == null
              || !ClassUtils.isAssignable(
                  parameter.element.toClass(), step.method.getReturnType()))) {
        throw new IllegalArgumentException(
            "@BeforeResult needs a before step that returns " + parameter.element);
      }
    }

    var own = payload();
    var steps = Optional.ofNullable(step).flatMap(BeanMethod::payload);
    if (own.isPresent()
        && steps.isPresent()
        && !steps.get().type().toClass().isAssignableFrom(own.get().type().toClass())) {
      throw new IllegalArgumentException(
          "its before step must take the payload as " + own.get().type());
    }
  }

  @Nullable Object invoke(List<Input> inputs) throws Exception {
    var arguments = new Object[parameters.size()];
    for (int index = 0; index < arguments.length; index++) {
      arguments[index] = parameters.get(index).resolve(inputs);
    }

    try {
      return invocable.invoke(bean, arguments);
    } catch (InvocationTargetException error) {
      if (error.getCause() instanceof Error fatal) {
        throw fatal;
      }
      throw error.getCause() instanceof Exception cause ? cause : error;
    }
  }
}
