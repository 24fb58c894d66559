package tenure.spring.internal.support;

import java.util.Map;
import java.util.TreeMap;
import org.springframework.context.ConfigurableApplicationContext;

/** Looks up beans for a check, which must not create a lazy one. */
public final class Beans {
  private Beans() {}

  /** Returns the singletons that exist, including those of parent contexts, by name. */
  public static <T> Map<String, T> existing(ConfigurableApplicationContext context, Class<T> type) {
    var found = new TreeMap<String, T>();
    if (context.getParent() instanceof ConfigurableApplicationContext parent) {
      found.putAll(existing(parent, type));
    }

    var beans = context.getBeanFactory();
    for (var name : beans.getBeanNamesForType(type, false, false)) {
      var bean = beans.getSingleton(name);
      if (type.isInstance(bean)) {
        found.put(name, type.cast(bean));
      }
    }
    return found;
  }
}
