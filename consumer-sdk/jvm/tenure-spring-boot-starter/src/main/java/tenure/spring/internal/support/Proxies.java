package tenure.spring.internal.support;

import java.lang.reflect.InvocationHandler;
import java.lang.reflect.Proxy;
import org.springframework.aop.framework.AopProxyUtils;

/** Creates and removes proxies. */
public final class Proxies {
  private Proxies() {}

  /** Returns a bean without Spring's proxies. */
  public static <T> T target(T bean, Class<T> type) {
    var target = AopProxyUtils.getSingletonTarget(bean);
    return target == null ? bean : target(type.cast(target), type);
  }

  /** Returns an implementation of an interface. */
  public static <T> T implement(Class<T> type, InvocationHandler handler) {
    var loader = Proxies.class.getClassLoader();
    return type.cast(Proxy.newProxyInstance(loader, new Class<?>[] {type}, handler));
  }
}
