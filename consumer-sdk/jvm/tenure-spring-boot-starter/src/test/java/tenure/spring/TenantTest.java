package tenure.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.junit.jupiter.params.provider.Arguments.arguments;

import com.zaxxer.hikari.HikariDataSource;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;
import javax.sql.DataSource;
import org.aspectj.lang.annotation.AfterReturning;
import org.aspectj.lang.annotation.Aspect;
import org.hibernate.engine.jdbc.connections.spi.AbstractDataSourceBasedMultiTenantConnectionProviderImpl;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.Arguments;
import org.junit.jupiter.params.provider.MethodSource;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.aop.aspectj.annotation.AspectJProxyFactory;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.context.annotation.Bean;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DelegatingDataSource;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.jdbc.datasource.LazyConnectionDataSourceProxy;
import org.springframework.jdbc.datasource.lookup.AbstractRoutingDataSource;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.orm.jpa.JpaTransactionManager;
import org.springframework.orm.jpa.LocalContainerEntityManagerFactoryBean;
import org.springframework.orm.jpa.persistenceunit.PersistenceManagedTypes;
import org.springframework.orm.jpa.vendor.HibernateJpaVendorAdapter;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionExecution;
import org.springframework.transaction.TransactionExecutionListener;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;
import tenure.spring.TransactionTest.Scripted;

/** A tenant that needs another connection than the fenced one is refused. */
class TenantTest extends World {
  private static final String INSERT = "INSERT INTO note (text) VALUES (?)";

  static class Routed {
    @Bean
    DataSource dataSource(@Value("${test.lazy}") boolean isLazy) {
      var router =
          new AbstractRoutingDataSource() {
            @Override
            protected Object determineCurrentLookupKey() {
              return Tenants.current();
            }
          };
      router.setDefaultTargetDataSource(SHARED.getBean(DataSource.class));
      router.setTargetDataSources(
          Map.of(
              "database", connect(URL.replaceAll("[^/]*$", "postgres")),
              "schema", connect(URL + "?currentSchema=information_schema"),
              "reader", connect(URL + "?readOnly=true")));
      router.afterPropertiesSet();
      return isLazy ? new LazyConnectionDataSourceProxy(router) : router;
    }

    private static DataSource connect(String url) {
      return new DriverManagerDataSource(url, Servers.SUPERUSER, "");
    }
  }

  @ParameterizedTest
  @ValueSource(booleans = {false, true})
  void routingIsRefusedUnlessTheTargetHasTheSameData(boolean isLazy) throws Exception {
    createTopics();
    var context = refresh(child(Scripted.class, Routed.class, Jdbc.class), "test.lazy=" + isLazy);
    var jdbc = new JdbcTemplate(context.getBean(DataSource.class));
    var transactions = new TransactionTemplate(context.getBean(PlatformTransactionManager.class));
    context.getBean(Scripted.class).body =
        call -> {
          switch (call) {
            case 1 -> Tenants.runAs("database", () -> transactions.execute(status -> null));
            case 2 -> Tenants.runAs("schema", () -> jdbc.execute("SELECT 1"));
            default -> Tenants.runAs("reader", () -> jdbc.execute("SELECT 1"));
          }
          jdbc.update(INSERT, "call " + call);
        };

    send("first");
    awaitCommitted(1);

    assertThat(notes()).containsExactly("call 3");
    awaitLog(
        "AbstractRoutingDataSource selects another database, schema or role for the key schema");
  }

  static class ReadsRouted {
    @Bean
    DataSource dataSource() {
      var router =
          new AbstractRoutingDataSource() {
            @Override
            protected Object determineCurrentLookupKey() {
              return TransactionSynchronizationManager.isCurrentTransactionReadOnly();
            }
          };
      router.setDefaultTargetDataSource(SHARED.getBean(DataSource.class));
      router.setTargetDataSources(
          Map.of(true, Routed.connect(URL.replaceAll("[^/]*$", "postgres"))));
      router.afterPropertiesSet();
      return new LazyConnectionDataSourceProxy(router);
    }
  }

  @Test
  void readsThatAreRoutedToACopyRunOnTheListenersConnection() throws Exception {
    var context = start(Scripted.class, ReadsRouted.class, Jdbc.class);
    var jdbc = new JdbcTemplate(context.getBean(DataSource.class));
    var reads = new TransactionTemplate(context.getBean(PlatformTransactionManager.class));
    reads.setReadOnly(true);
    context.getBean(Scripted.class).body =
        call -> {
          var query = "SELECT count(*) FROM account";
          var count = reads.execute(status -> jdbc.queryForObject(query, Integer.class));
          jdbc.update(INSERT, "call " + call + " found " + count);
        };

    send("first");
    awaitCommitted(1);

    assertThat(notes()).containsExactly("call 1 found 5");
  }

  static class TenantSource extends DelegatingDataSource {
    TenantSource() {
      super(SHARED.getBean(DataSource.class));
    }

    @Override
    public Connection getConnection() throws SQLException {
      var connection = super.getConnection();
      connection.setClientInfo("ApplicationName", Tenants.current());
      return connection;
    }
  }

  static class TenantPool extends HikariDataSource {
    @Override
    public Connection getConnection() throws SQLException {
      var connection = super.getConnection();
      connection.setSchema(Tenants.current());
      return connection;
    }
  }

  static class TenantManager extends JdbcTransactionManager {
    private static final long serialVersionUID = 1;

    TenantManager() {
      super(SHARED.getBean(DataSource.class));
    }

    @Override
    protected void prepareTransactionalConnection(
        Connection connection, TransactionDefinition definition) throws SQLException {
      connection.setSchema(Tenants.current());
    }
  }

  static class TenantListener implements TransactionExecutionListener {
    @Override
    public void afterBegin(TransactionExecution transaction, Throwable failure) {
      JDBC.queryForList("SELECT set_config('app.tenant', ?, true)", Tenants.current());
    }
  }

  @Aspect
  static class TenantAspect {
    @AfterReturning(
        pointcut = "execution(* javax.sql.DataSource.getConnection(..))",
        returning = "connection")
    public void select(Connection connection) throws SQLException {
      connection.setSchema(Tenants.current());
    }
  }

  static Stream<Arguments> hooks() {
    var pool = SHARED.getBean(DataSource.class);
    var advised = new AspectJProxyFactory(new DelegatingDataSource(pool));
    advised.addAspect(new TenantAspect());
    var observed = new JdbcTransactionManager(pool);
    observed.addListener(new TenantListener());

    return Stream.of(
        arguments("TenantSource.getConnection", new JdbcTransactionManager(new TenantSource())),
        arguments(
            "TenantPool.getConnection",
            new JdbcTransactionManager(new DelegatingDataSource(new TenantPool()))),
        arguments(
            "an aspect of DataSource.getConnection",
            new JdbcTransactionManager(advised.<DataSource>getProxy())),
        arguments("TenantManager.prepareTransactionalConnection", new TenantManager()),
        arguments("TenantListener.afterBegin", observed));
  }

  @ParameterizedTest
  @MethodSource("hooks")
  void codeThatPreparesAConnectionForItsThreadFailsTheStart(
      String hook, PlatformTransactionManager manager) {
    var context = child(Scripted.class);
    context.registerBean("transactionManager", PlatformTransactionManager.class, () -> manager);

    assertThatThrownBy(() -> refresh(context, "tenure.auto-startup=false"))
        .hasStackTraceContaining(hook + " runs before each listener call")
        .hasStackTraceContaining("tenure.uniform-connections=true");
  }

  @Test
  void listenerSelectsItsTenantAsTheRefusalAdvises() throws Exception {
    OBSERVER.execute("CREATE SCHEMA %s; CREATE TABLE %<s.note (text text)".formatted(name));
    createTopics();
    var source = new TenantSource();
    var context = child(Scripted.class);
    context.registerBean(
        "transactionManager",
        PlatformTransactionManager.class,
        () -> new JdbcTransactionManager(source));
    refresh(context, "tenure.uniform-connections=true");

    var jdbc = new JdbcTemplate(source);
    var transactions = new TransactionTemplate(context.getBean(PlatformTransactionManager.class));
    context.getBean(Scripted.class).body =
        call ->
            transactions.executeWithoutResult(
                status -> {
                  jdbc.execute("SET LOCAL search_path = " + name);
                  jdbc.update(INSERT, "of the tenant");
                });

    send("first");
    awaitCommitted(1);

    assertThat(notes()).isEmpty();
    assertThat(OBSERVER.queryForList("SELECT text FROM " + name + ".note", String.class))
        .containsExactly("of the tenant");
  }

  static class NoResolver {
    @Bean
    PlatformTransactionManager transactionManager(DataSource dataSource) {
      var factory = new LocalContainerEntityManagerFactoryBean();
      factory.setDataSource(dataSource);
      factory.setJpaVendorAdapter(new HibernateJpaVendorAdapter());
      factory.setManagedTypes(PersistenceManagedTypes.of(Document.class.getName()));
      factory.afterPropertiesSet();
      return new JpaTransactionManager(factory.getObject());
    }
  }

  @Test
  void transactionThatCannotBeginLogsItsCause() throws Exception {
    start(Scripted.class, NoResolver.class);

    send("first");

    awaitLog("no tenant identifier specified");
  }

  static class Connections
      extends AbstractDataSourceBasedMultiTenantConnectionProviderImpl<String> {
    private static final long serialVersionUID = 1;

    @Override
    protected DataSource selectAnyDataSource() {
      return SHARED.getBean(DataSource.class);
    }

    @Override
    protected DataSource selectDataSource(String tenant) {
      return selectAnyDataSource();
    }
  }

  static class TenantConnections {
    @Bean
    PlatformTransactionManager transactionManager(DataSource dataSource) {
      var factory = new LocalContainerEntityManagerFactoryBean();
      factory.setDataSource(dataSource);
      factory.setJpaVendorAdapter(new HibernateJpaVendorAdapter());
      factory.setManagedTypes(PersistenceManagedTypes.of());
      factory.setJpaPropertyMap(
          Map.of(
              "hibernate.tenant_identifier_resolver", new Tenants(),
              "hibernate.multi_tenant_connection_provider", new Connections()));
      factory.afterPropertiesSet();
      return new JpaTransactionManager(factory.getObject());
    }
  }

  @Test
  void tenantWithItsOwnConnectionsIsRefused() throws Exception {
    var context = start(Scripted.class, TenantConnections.class);
    var transactions = new TransactionTemplate(context.getBean(PlatformTransactionManager.class));
    context.getBean(Scripted.class).body =
        call ->
            Tenants.runAs(
                call == 1 ? "acme" : "default",
                () -> transactions.executeWithoutResult(status -> insert("call " + call)));

    send("first");
    awaitCommitted(1);

    assertThat(notes()).containsExactly("call 2");
    awaitLog("tenant acme has its own connections");
  }

  @Test
  void tenantThatIsSetTooLateOrClearedTooEarlyIsReported() throws Exception {
    var context = start(Scripted.class);
    var transactions = SHARED.getBean(TransactionTemplate.class);
    var event = new TransactionTest.AfterCommit(() -> insert(Tenants.current()));
    context.getBean(Scripted.class).body =
        call ->
            Tenants.runAs(
                "acme",
                () ->
                    transactions.executeWithoutResult(
                        status -> {
                          context.publishEvent(event);
                          Tenants.runAs("globex", () -> save(new Document(1)));
                        }));

    send("first");

    await(World::notes, List.of("default"));
    awaitLog("a transaction of tenant acme has callbacks");
    awaitLog("the thread has tenant globex, but its transaction began with tenant acme");
  }

  @Test
  void tenantsAreRefusedWithoutChecks() {
    assertThatThrownBy(
            () -> refresh(child(Scripted.class, TenantConnections.class), "tenure.checks=false"))
        .hasStackTraceContaining("remove tenure.checks=false");
  }
}
