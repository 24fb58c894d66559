package tenure.spring;

import jakarta.persistence.EntityManager;
import java.sql.Connection;
import java.util.Map;
import java.util.function.Consumer;
import java.util.function.Supplier;
import javax.sql.DataSource;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DataSourceUtils;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.orm.jpa.JpaTransactionManager;
import org.springframework.orm.jpa.LocalContainerEntityManagerFactoryBean;
import org.springframework.orm.jpa.SharedEntityManagerCreator;
import org.springframework.orm.jpa.persistenceunit.PersistenceManagedTypes;
import org.springframework.orm.jpa.vendor.HibernateJpaVendorAdapter;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.support.DefaultTransactionDefinition;
import tenure.Service;
import tenure.contract.Driver;
import tenure.contract.JdbcSession;
import tenure.contract.JdbcWorker;
import tenure.contract.Session;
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
  private Supplier<Connection> connections;
  private PlatformTransactionManager manager;

  private ContractWorker(boolean usesJpa) {
    this.usesJpa = usesJpa;
  }

  public static void main(String[] arguments) throws Exception {
    var name = arguments[0].replace("_no_database", "");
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

    inTransaction(TransactionDefinition.PROPAGATION_REQUIRED, call);
  }

  private void inTransaction(int propagation, Call call) throws Exception {
    var status = manager.getTransaction(new DefaultTransactionDefinition(propagation));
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

  @Override
  public Session session(Connection tx) {
    return new SpringSession();
  }

  private final class SpringSession implements Session {
    @Override
    public void execute(String sql) {
      statements.accept(sql);
    }

    @Override
    public Connection connection() {
      return connections.get();
    }

    @Override
    public Session below() {
      return new JdbcSession(connection());
    }

    @Override
    public void nest(String name, Call body) throws Exception {
      // JPA refuses nested transactions.
      if (usesJpa) {
        below().nest(name, body);
      } else {
        inTransaction(TransactionDefinition.PROPAGATION_NESTED, body);
      }
    }
  }

  private PlatformTransactionManager jdbc(DataSource pool) {
    connections = () -> DataSourceUtils.getConnection(pool);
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
      worker.connections =
          () -> entities.unwrap(org.hibernate.Session.class).doReturningWork(tx -> tx);
      return new JpaTransactionManager(factory.getObject());
    }

    private static void execute(EntityManager entities, String sql) {
      if (sql.startsWith("/* doWork */")) {
        entities
            .unwrap(org.hibernate.Session.class)
            .doWork(tx -> new JdbcWorker().execute(tx, sql));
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
