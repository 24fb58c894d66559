package tenure.spring.internal.method;

import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Optional;
import org.jspecify.annotations.Nullable;
import org.springframework.beans.factory.config.BeanExpressionContext;
import org.springframework.beans.factory.config.ConfigurableBeanFactory;
import org.springframework.context.expression.StandardBeanExpressionResolver;
import org.springframework.core.convert.support.DefaultConversionService;

/** Resolves the placeholders and expressions in the attributes of one listener. */
final class Expressions extends BeanExpressionContext {
  /** Spring Kafka's name for the listener's own bean. */
  private static final String LISTENER = "__listener";

  private final StandardBeanExpressionResolver resolver;
  private final Object bean;

  Expressions(ConfigurableBeanFactory beans, Object bean) {
    super(beans, null);
    this.resolver = new StandardBeanExpressionResolver(beans.getBeanClassLoader());
    this.bean = bean;
  }

  /** Returns an empty result for an attribute that is not set. */
  <T> Optional<T> value(String attribute, Class<T> type) {
    return evaluate(attribute)
        .map(value -> DefaultConversionService.getSharedInstance().convert(value, type));
  }

  /** Returns the bean that the attribute names or evaluates to. */
  <T> Optional<T> bean(String attribute, Class<T> type) {
    return evaluate(attribute)
        .map(value -> value instanceof String name ? getBeanFactory().getBean(name) : value)
        .map(type::cast);
  }

  /** Flattens arrays, collections and comma-separated lists. */
  List<String> names(String[] attributes) {
    var names = new ArrayList<String>();
    for (var attribute : attributes) {
      value(attribute, String[].class).ifPresent(values -> names.addAll(Arrays.asList(values)));
    }
    return names;
  }

  @Override
  public boolean containsObject(String key) {
    return key.equals(LISTENER) || super.containsObject(key);
  }

  @Override
  public @Nullable Object getObject(String key) {
    return key.equals(LISTENER) ? bean : super.getObject(key);
  }

  private Optional<Object> evaluate(String attribute) {
    var text = getBeanFactory().resolveEmbeddedValue(attribute);
    if (text != null && text.contains("${")) {
      throw new IllegalArgumentException("a placeholder in " + text + " has no value");
    }
    return Optional.ofNullable(resolver.evaluate(text, this)).filter(value -> !value.equals(""));
  }
}
