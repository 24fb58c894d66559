package tenure.spring;

import java.util.stream.Stream;
import org.springframework.beans.BeansException;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.boot.context.properties.source.ConfigurationPropertyName;
import org.springframework.boot.context.properties.source.ConfigurationPropertySources;
import org.springframework.boot.context.properties.source.ConfigurationPropertyState;
import org.springframework.context.ConfigurableApplicationContext;
import tenure.spring.internal.method.ListenerScanner;

/** Decides, before any bean exists, whether an application uses Tenure or only depends on it. */
final class Usage {
  private static final ConfigurationPropertyName PREFIX = ConfigurationPropertyName.of("tenure");

  private Usage() {}

  /**
   * Any property or variable of Tenure counts, because the declared type of a bean can hide its
   * listeners, and those of a child context are unknown.
   */
  static boolean isEvident(ConfigurableApplicationContext context) {
    for (var source : ConfigurationPropertySources.get(context.getEnvironment())) {
      if (source.containsDescendantOf(PREFIX) == ConfigurationPropertyState.PRESENT) {
        return true;
      }
    }

    // A source may be unable to list its properties.
    if (Stream.of("tenure.listener-groups", "tenure.checks")
        .anyMatch(context.getEnvironment()::containsProperty)) {
      return true;
    }

    var beans = context.getBeanFactory();
    return Stream.of(beans.getBeanDefinitionNames()).anyMatch(name -> hasListener(beans, name));
  }

  private static boolean hasListener(BeanFactory beans, String name) {
    try {
      var type = beans.getType(name, false);
      return type != null && !ListenerScanner.listeners(type).isEmpty();
    } catch (BeansException | IllegalStateException unloadable) {
      // Spring reports that if it ever creates the bean.
      return false;
    }
  }
}
