package tenure.spring;

import java.lang.reflect.Modifier;
import javax.sql.DataSource;
import org.aopalliance.intercept.MethodInterceptor;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.aop.support.NameMatchMethodPointcutAdvisor;
import org.springframework.beans.DirectFieldAccessor;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.core.task.TaskDecorator;
import org.springframework.scheduling.concurrent.ThreadPoolTaskExecutor;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.util.ReflectionUtils;

/** Wraps the beans through which a listener could leave its transaction unnoticed. */
final class FenceChecks implements BeanPostProcessor {
  private final OtherConnections connections = new OtherConnections();

  @Override
  public Object postProcessBeforeInitialization(Object bean, String name) {
    if (bean instanceof ThreadPoolTaskExecutor executor) {
      var own = (TaskDecorator) new DirectFieldAccessor(executor).getPropertyValue("taskDecorator");
      executor.setTaskDecorator(
          task -> OtherConnections.propagate(own == null ? task : own.decorate(task)));
    }
    return bean;
  }

  @Override
  public Object postProcessAfterInitialization(Object bean, String name) {
    if (bean instanceof DataSource) {
      return proxy(
          bean,
          "getConnection",
          call -> {
            connections.noteConnection(name);
            return call.proceed();
          });
    }

    // Spring has no callback for a transaction that joins another.
    if (bean instanceof PlatformTransactionManager) {
      return proxy(
          bean,
          "getTransaction",
          call -> {
            var fenced = FencedTransaction.current();
            if (fenced.isPresent()
                && call.getArguments()[0] instanceof TransactionDefinition joining) {
              fenced.get().checkIsolation(joining);
            }
            return call.proceed();
          });
    }
    return bean;
  }

  private static Object proxy(Object bean, String method, MethodInterceptor interceptor) {
    var advisor = new NameMatchMethodPointcutAdvisor(interceptor);
    advisor.setMappedName(method);

    var factory = new ProxyFactory(bean);
    factory.setProxyTargetClass(canSubclass(bean.getClass()));
    factory.addAdvisor(advisor);
    return factory.getProxy();
  }

  /** A subclass cannot delegate final methods, which Spring's transaction managers have. */
  private static boolean canSubclass(Class<?> type) {
    var finals =
        ReflectionUtils.getUniqueDeclaredMethods(
            type,
            method ->
                method.getDeclaringClass() != Object.class
                    && Modifier.isFinal(method.getModifiers())
                    && Modifier.isPublic(method.getModifiers()));
    return finals.length == 0 && !Modifier.isFinal(type.getModifiers());
  }
}
