package tenure.spring.internal.transaction;

import java.lang.reflect.Modifier;
import java.sql.Connection;
import java.util.Arrays;
import javax.sql.DataSource;
import org.aopalliance.intercept.MethodInterceptor;
import org.aopalliance.intercept.MethodInvocation;
import org.jspecify.annotations.Nullable;
import org.springframework.aop.framework.Advised;
import org.springframework.aop.framework.AopProxyUtils;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.aop.support.NameMatchMethodPointcutAdvisor;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.core.task.TaskDecorator;
import org.springframework.scheduling.concurrent.ThreadPoolTaskExecutor;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.support.AbstractPlatformTransactionManager;
import org.springframework.util.ReflectionUtils;
import tenure.spring.internal.support.PrivateField;
import tenure.spring.internal.support.Proxies;

/** Wraps the beans through which a listener could leave its transaction unnoticed. */
public final class FenceChecks implements BeanPostProcessor {
  private final OtherConnections connections = new OtherConnections();
  private final boolean isEnabled;

  public FenceChecks(boolean isEnabled) {
    this.isEnabled = isEnabled;
  }

  @Override
  public Object postProcessBeforeInitialization(Object bean, String name) {
    if (isEnabled
        && bean instanceof ThreadPoolTaskExecutor executor
        && PrivateField.TASK_DECORATOR.exists()) {
      var own = (TaskDecorator) PrivateField.TASK_DECORATOR.get(executor);
      executor.setTaskDecorator(
          task -> OtherConnections.propagate(own == null ? task : own.decorate(task)));
    }
    return bean;
  }

  @Override
  public Object postProcessAfterInitialization(Object bean, String name) {
    if (!isEnabled) {
      return bean;
    }

    if (bean instanceof DataSource) {
      return proxy(
          bean,
          call -> {
            FencedTransaction.current()
                .filter(fenced -> isCalledByManager())
                .ifPresent(FencedTransaction::checkManagerIsKnown);
            connections.noteConnection(name);
            var connection = (Connection) call.proceed();
            InitSql.commit(connection);
            return connection;
          },
          "getConnection");
    }

    if (bean instanceof PlatformTransactionManager manager) {
      var target = Proxies.target(manager, PlatformTransactionManager.class);
      return proxy(bean, new Joining(target), "getTransaction", "commit", "rollback");
    }
    return bean;
  }

  /** Whether the application's transactions of a manager are reported to the fenced one. */
  public static boolean intercepts(@Nullable Object manager) {
    return manager instanceof Advised proxy
        && (Arrays.stream(proxy.getAdvisors()).anyMatch(each -> each.getAdvice() instanceof Joining)
            || intercepts(AopProxyUtils.getSingletonTarget(proxy)));
  }

  /** Whether a proxy other than Tenure's sees the calls of a manager. */
  static boolean hasOtherAdvice(@Nullable Object manager) {
    return manager instanceof Advised proxy
        && (!Arrays.stream(proxy.getAdvisors())
                .allMatch(each -> each.getAdvice() instanceof Joining)
            || hasOtherAdvice(AopProxyUtils.getSingletonTarget(proxy)));
  }

  private static boolean isCalledByManager() {
    var manager = AbstractPlatformTransactionManager.class.getName();
    return StackWalker.getInstance()
        .walk(frames -> frames.anyMatch(each -> each.getClassName().equals(manager)));
  }

  /** Spring has no callback for a transaction that joins another. */
  private record Joining(PlatformTransactionManager manager) implements MethodInterceptor {
    @Override
    public @Nullable Object invoke(MethodInvocation call) throws Throwable {
      var fenced = FencedTransaction.current().orElse(null);
      if (fenced == null) {
        return call.proceed();
      }

      var argument = call.getArguments()[0];
      if (argument instanceof TransactionStatus status) {
        var isCommit = call.getMethod().getName().equals("commit");
        if (!isCommit) {
          fenced.caught.noteRollback(status);
        }
        return fenced.endOutermost(status, isCommit) ? null : call.proceed();
      }

      var definition =
          argument instanceof TransactionDefinition given
              ? given
              : TransactionDefinition.withDefaults();
      fenced.checkIsolation(definition);
      var outermost = fenced.beginOutermost(manager, definition);
      return outermost.isPresent() ? outermost.get() : call.proceed();
    }
  }

  private static Object proxy(Object bean, MethodInterceptor interceptor, String... methods) {
    var advisor = new NameMatchMethodPointcutAdvisor(interceptor);
    advisor.setMappedNames(methods);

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
