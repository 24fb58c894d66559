package tenure.spring;

import jakarta.persistence.EntityManager;
import java.sql.Connection;
import java.util.Map;
import java.util.function.Consumer;
import javax.sql.DataSource;
import org.hibernate.Session;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.orm.jpa.JpaTransactionManager;
import org.springframework.orm.jpa.LocalContainerEntityManagerFactoryBean;
import org.springframework.orm.jpa.SharedEntityManagerCreator;
import org.springframework.orm.jpa.persistenceunit.PersistenceManagedTypes;
import org.springframework.orm.jpa.vendor.HibernateJpaVendorAdapter;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionDefinition;
import tenure.Service;
import tenure.contract.Driver;
import tenure.contract.JdbcWorker;
import tenure.contract.Worker;
import tenure.spring.internal.transaction.Database;
import tenure.spring.internal.transaction.FenceChecks;
import tenure.spring.internal.transaction.FencedTransaction;

/**
 * The contract worker for Spring. As {@code spring_jdbc} and {@code spring_jpa}, it has the
 * starter's transactions but no application context, which would triple the time to start.
 */
public final class ContractWorker implements Driver {
  private final boolean usesJpa;
  private Consumer<String> statements;
  private PlatformTransactionManager manager;

  private ContractWorker(boolean usesJpa) {
    this.usesJpa = usesJpa;
  }

  public static void main(String[] arguments) throws Exception {
    var name = arguments[0];
    Driver driver =
        switch (name) {
          case "spring_kafka_listener" -> new ListenerDriver(true);
          case "spring_tenure_listener" -> new ListenerDriver(false);
          default -> new ContractWorker(name.equals("spring_jpa"));
        };
    Worker.run(driver, arguments);
  }

  @Override
  public Service service(Worker worker, String group, DataSource pool) {
    var target = usesJpa ? Jpa.manager(this, pool) : jdbc(pool);
    manager =
        (PlatformTransactionManager)
            new FenceChecks(true).postProcessAfterInitialization(target, "manager");
    var database = new Database(manager);
    return worker
        .subscribe(new Service(group, pool))
        .transactions(
            () -> FencedTransaction.begin(database, TransactionDefinition.withDefaults()));
  }

  /** The listener of JPA is {@code @Transactional}, and that of JDBC is not. */
  @Override
  public void surround(Call call) throws Exception {
    if (!usesJpa) {
      call.run();
      return;
    }

    var status = manager.getTransaction(TransactionDefinition.withDefaults());
    try {
      call.run();
    } catch (Exception error) {
      manager.rollback(status);
      throw error;
    }
    manager.commit(status);
  }

  /** Ignores {@code tx}: Spring must find the transaction. */
  @Override
  public void execute(Connection tx, String sql) {
    statements.accept(sql);
  }

  private PlatformTransactionManager jdbc(DataSource pool) {
    statements = new JdbcTemplate(pool)::execute;
    return new JdbcTransactionManager(pool);
  }

  private static final class Jpa {
    static PlatformTransactionManager manager(ContractWorker worker, DataSource pool) {
      var factory = new LocalContainerEntityManagerFactoryBean();
      factory.setDataSource(pool);
      factory.setJpaVendorAdapter(new HibernateJpaVendorAdapter());
      factory.setManagedTypes(PersistenceManagedTypes.of());
      factory.setJpaPropertyMap(Map.of("jakarta.persistence.validation.mode", "none"));
      factory.afterPropertiesSet();

      var entities = SharedEntityManagerCreator.createSharedEntityManager(factory.getObject());
      worker.statements = sql -> execute(entities, sql);
      return new JpaTransactionManager(factory.getObject());
    }

    private static void execute(EntityManager entities, String sql) {
      if (sql.startsWith("/* doWork */")) {
        entities.unwrap(Session.class).doWork(tx -> new JdbcWorker().execute(tx, sql));
        return;
      }

      var query = entities.createNativeQuery(sql);
      if (sql.startsWith("SELECT")) {
        query.getResultList();
      } else {
        query.executeUpdate();
      }
    }
  }
}
