package tenure.spring;

import static tenure.spring.ComparedListener.Form.ANNOTATED;
import static tenure.spring.ComparedListener.Form.PLAIN;

import jakarta.persistence.EntityManagerFactory;
import jakarta.persistence.LockModeType;
import java.sql.PreparedStatement;
import java.sql.Statement;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.function.Consumer;
import javax.sql.DataSource;
import org.assertj.core.api.SoftAssertions;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.postgresql.core.BaseConnection;
import org.springframework.context.annotation.Bean;
import org.springframework.dao.DataIntegrityViolationException;
import org.springframework.jdbc.core.ConnectionCallback;
import org.springframework.jdbc.core.StatementCallback;
import org.springframework.jdbc.datasource.DelegatingDataSource;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.orm.jpa.JpaTransactionManager;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.annotation.Propagation;
import org.springframework.transaction.event.TransactionalEventListener;
import org.springframework.transaction.support.TransactionTemplate;
import tenure.spring.ComparedListener.Application;
import tenure.spring.ComparedListener.Form;
import tenure.spring.ComparedListener.Handler;
import tenure.spring.ComparedListener.Intake;

/** A listener leaves what it leaves under Spring Kafka, or its partition stops with a remedy. */
class ListenerMeaningTest extends Comparison {
  private static final String DECLINED = "rows [a, declined, z], sends []";
  private static final String RECOVERED = "rows [a, recovered body, z], sends []";

  /** The last component has the writes, or the remedy of a stop. */
  private record Case(ComparedListener listener, String onSpringKafka, String onTenure) {}

  private final List<Case> cases = new ArrayList<>();

  static class Events {
    @TransactionalEventListener(fallbackExecution = true)
    public void save(Application application) {
      application.save("event");
    }
  }

  /** The shared application's manager would be hidden by the second one. */
  static class OwnJpa {
    @Bean
    PlatformTransactionManager transactionManager(EntityManagerFactory factory) {
      return new JpaTransactionManager(factory);
    }
  }

  /** Another bean, which no injection by type finds. */
  static class SecondManager {
    @Bean(autowireCandidate = false)
    PlatformTransactionManager second(DataSource dataSource) {
      return new JdbcTransactionManager(dataSource);
    }
  }

  @AfterEach
  void dropDeferredConstraint() {
    OBSERVER.execute("DROP TABLE IF EXISTS part");
  }

  @Test
  void listenerKeepsItsWritesOrStopsWithoutPassingItsRecord() throws Exception {
    addIsolatedFailures();
    addPassedRecords();
    addOwnFailures();
    compare(Events.class);
  }

  @ParameterizedTest
  @ValueSource(classes = {OwnJpa.class, Jdbc.class})
  void listenerSeesOnlyItsOwnTransactionsWithTheirAttributes(Class<?> manager) throws Exception {
    addStates();
    addOtherManagers();
    addReadOnly();
    addTimeouts();
    if (manager == OwnJpa.class) {
      addAttributesOfJpa();
    }
    compare(manager, SecondManager.class);
  }

  private void compare(Class<?>... beans) throws Exception {
    var listeners = cases.stream().map(Case::listener).toList();
    sendRecords(listeners);

    OBSERVER.execute(
        "CREATE TABLE part (id int PRIMARY KEY, parent int REFERENCES part INITIALLY DEFERRED)");
    var kafka = onSpringKafka(listeners, beans);
    OBSERVER.execute("DELETE FROM part");
    var tenure = onTenure(listeners, beans);

    var softly = new SoftAssertions();
    for (var each : cases) {
      var id = each.listener().id();
      var result = tenure.get(each.listener());
      softly
          .assertThat(kafka.get(each.listener()).writes())
          .as(id + " on Spring Kafka")
          .isEqualTo(each.onSpringKafka());
      softly.assertThat(result.stop().orElse(result.writes())).as(id).contains(each.onTenure());
      if (result.stop().isPresent()) {
        softly
            .assertThat(result)
            .as(id)
            .isEqualTo(new Result(1, List.of("a"), List.of(), result.stop()));
      }
    }
    softly.assertAll();
  }

  private void addIsolatedFailures() {
    same("service", DECLINED, declining(ListenerMeaningTest::failInService));
    same("statement", DECLINED, declining(app -> app.insert("invalid")));
    same("flush", DECLINED, declining(app -> app.save("invalid")));
    same(
        "query",
        DECLINED,
        declining(app -> ENTITIES.createNativeQuery("SELECT 1 / 0").getResultList()));
    same("serializer", DECLINED, declining(app -> app.send(7)));
    same("large", DECLINED, declining(app -> app.send("x".repeat(2_000_000))));
    same(
        "deferredStatement",
        DECLINED,
        declining(app -> JDBC.update("INSERT INTO part VALUES (1, 0)")));

    same(
        "deferred",
        DECLINED,
        app -> {
          try {
            app.transact(status -> JDBC.update("INSERT INTO part VALUES (2, 0)"));
          } catch (DataIntegrityViolationException error) {
            app.insert("declined");
          }
          app.transact(
              status ->
                  JDBC.batchUpdate(
                      "INSERT INTO part VALUES (3, 4)", "INSERT INTO part VALUES (4, 3)"));
        });

    same(
        "unsaved",
        "rows [a, balance 0, z], sends []",
        app -> {
          var found = new ArrayList<Account>();
          app.transact(status -> found.add(ENTITIES.find(Account.class, 0)));
          found.get(0).balance = -40;
          app.transact(status -> app.persist("balance " + ENTITIES.find(Account.class, 0).balance));
        });

    same(
        "propagations",
        "rows [NEVER, NOT_SUPPORTED, SUPPORTS, a, nested, z], sends []",
        app -> {
          for (var propagation : Propagation.values()) {
            swallow(
                () ->
                    app.transact(
                        propagation,
                        status -> {
                          app.insert(propagation.name());
                          app.insert("invalid");
                        }));
          }
          app.transact(Propagation.NESTED, status -> app.persist("nested"));
        });

    same(
        "aborted",
        "rows [a, later, z], sends [duplicate]",
        app -> {
          app.transact(
              status -> {
                app.insert("undone");
                swallow(() -> app.insert("invalid"));
                app.send("duplicate");
              });
          app.insert("later");
        });

    same(
        "mandatory",
        DECLINED,
        declining(app -> app.transact(Propagation.MANDATORY, status -> app.insert("row"))));

    // Some versions of Hibernate read the key of an IDENTITY column in this way.
    ConnectionCallback<Object> keys =
        connection -> {
          var insert = "INSERT INTO note (text) VALUES ('keys row')";
          try (var statement =
              connection.prepareStatement(insert, Statement.RETURN_GENERATED_KEYS)) {
            statement.executeUpdate();
            return ((PreparedStatement) statement.getGeneratedKeys().getStatement()).getMetaData();
          }
        };
    same("keys", "rows [a, row, z], sends []", app -> JDBC.execute(keys));

    same("event", "rows [a, event, z], sends []", app -> app.context().publishEvent(app));
  }

  private void addPassedRecords() {
    Consumer<Application> mail =
        app -> {
          app.save("order");
          app.insert("audit");
          app.send("ordered");
          failInService(app);
        };
    same("mail", "rows [a, audit, order, recovered body, z], sends [ordered]", mail);
    cases.add(
        new Case(
            new ComparedListener("repeated", PLAIN, Intake.INDEXED_BATCH, Handler.PUBLISHING, mail),
            "rows [a, audit, audit, order, order, z], sends [ordered, ordered, body]",
            "rows [a, audit, order, z], sends [ordered, body]"));

    cases.add(
        new Case(
            new ComparedListener(
                "annotatedBatch",
                ANNOTATED,
                Intake.BATCH,
                Handler.LISTENER,
                ListenerMeaningTest::failInService),
            "rows [handled], sends []",
            "rows [a, handled, z], sends []"));
    add("annotatedViolation", ANNOTATED, RECOVERED, RECOVERED, app -> app.save("invalid"));
    add("annotatedLarge", ANNOTATED, RECOVERED, RECOVERED, app -> app.send("x".repeat(2_000_000)));
  }

  private void addOwnFailures() {
    var nothing = "rows [a, z], sends []";
    add(
        "annotatedAborted",
        ANNOTATED,
        nothing,
        "ON CONFLICT DO NOTHING",
        app -> swallow(() -> app.insert("invalid")));
    add(
        "vacuum",
        PLAIN,
        nothing,
        "move it out of the listener",
        app -> JDBC.execute("VACUUM account"));

    add(
        "isolation",
        PLAIN,
        nothing,
        "move it out of the listener",
        app ->
            app.transact(status -> JDBC.execute("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE")));

    StatementCallback<Boolean> ending =
        statement -> {
          statement.execute("ROLLBACK");
          return statement.execute("INSERT INTO note (text) VALUES ('ending row'); COMMIT");
        };
    add(
        "ending",
        PLAIN,
        "rows [a, row, z], sends []",
        "move it out of the listener",
        app -> JDBC.execute(ending));

    ConnectionCallback<Object> unwrapped =
        connection -> connection.unwrap(BaseConnection.class).execSQLQuery("SELECT 1 / 0");
    add(
        "unwrapped",
        PLAIN,
        DECLINED,
        "run it in a @Transactional method",
        declining(app -> JDBC.execute(unwrapped)));
  }

  private void addStates() {
    same("outside", "rows [a, none, z], sends []", app -> app.insert(Libraries.observe()));
    same(
        "between",
        "rows [a, actual synchronized own cached, none, z], sends []",
        app -> {
          app.transact(own -> own.setName("own"), status -> app.insert(Libraries.observe()));
          app.insert(Libraries.observe());
        });

    // The transaction suspends the session of the method around it.
    same(
        "supporting",
        "rows [a, none, resumed, suspended, synchronized cached, z], sends []",
        app -> {
          app.transact(
              Propagation.SUPPORTS,
              status -> {
                app.insert(Libraries.observe());
                var first = Libraries.DICE.roll();
                app.transact(
                    inner -> app.insert(Libraries.DICE.roll() == first ? "shared" : "suspended"));
                app.insert(Libraries.DICE.roll() == first ? "resumed" : "lost");
              });
          app.insert(Libraries.observe());
        });
  }

  private void addOtherManagers() {
    same(
        "secondBean",
        "rows [a, actual synchronized cached, none, z], sends []",
        app -> {
          var manager = app.context().getBean("second", PlatformTransactionManager.class);
          new TransactionTemplate(manager)
              .executeWithoutResult(status -> app.insert(Libraries.observe()));
          app.insert(Libraries.observe());
        });

    var pool = SHARED.getBean(DataSource.class);
    var sources = Map.of("joining", pool, "separate", new DelegatingDataSource(pool));
    sources.forEach(
        (id, source) ->
            add(
                id,
                PLAIN,
                "rows [a, row, z], sends []",
                "a transaction manager that is no bean",
                app ->
                    new TransactionTemplate(new JdbcTransactionManager(source))
                        .executeWithoutResult(status -> app.insert("row"))));
  }

  private void addReadOnly() {
    same(
        "reading",
        "rows [a, actual synchronized read-only cached on, z], sends [read]",
        app -> {
          var seen = new ArrayList<String>();
          app.transact(
              own -> own.setReadOnly(true),
              status -> {
                seen.add(Libraries.observe());
                seen.add(JDBC.queryForObject("SHOW transaction_read_only", String.class));
                app.send("read");
              });
          app.insert(String.join(" ", seen));
        });

    same(
        "failedRead",
        DECLINED,
        declining(
            app ->
                app.transact(own -> own.setReadOnly(true), status -> JDBC.execute("SELECT 1/0"))));
    add(
        "writing",
        PLAIN,
        DECLINED,
        "remove readOnly",
        declining(app -> app.transact(own -> own.setReadOnly(true), status -> app.insert("row"))));
  }

  private void addTimeouts() {
    same("expired", DECLINED, declining(app -> overrun(app, () -> app.insert("late"))));

    // A cancelled statement is an outage, whoever has set its timeout.
    add(
        "cancelled",
        PLAIN,
        DECLINED,
        "canceling statement",
        declining(
            app ->
                app.transact(
                    own -> own.setTimeout(1), status -> JDBC.execute("SELECT pg_sleep(5)"))));
  }

  private void addAttributesOfJpa() {
    same("expiredFlush", DECLINED, declining(app -> overrun(app, () -> app.persist("late"))));
    add(
        "lockingQuery",
        PLAIN,
        DECLINED,
        "remove readOnly",
        declining(
            app ->
                app.transact(
                    own -> own.setReadOnly(true),
                    status -> ENTITIES.find(Account.class, 0, LockModeType.PESSIMISTIC_WRITE))));
  }

  /** Runs {@code write} in a transaction whose timeout has passed. */
  private static void overrun(Application application, Runnable write) {
    application.transact(
        own -> own.setTimeout(1),
        status -> {
          OBSERVER.execute("SELECT pg_sleep(2.1)");
          write.run();
        });
  }

  private void same(String id, String writes, Consumer<Application> body) {
    add(id, PLAIN, writes, writes, body);
  }

  private void add(
      String id, Form form, String onSpringKafka, String onTenure, Consumer<Application> body) {
    var listener = new ComparedListener(id, form, Intake.RECORD, Handler.RECOVERING, body);
    cases.add(new Case(listener, onSpringKafka, onTenure));
  }

  private static void failInService(Application application) {
    application.transact(
        status -> {
          application.insert("undone");
          throw new IllegalStateException("insufficient funds");
        });
  }

  private static Consumer<Application> declining(Consumer<Application> work) {
    return application -> {
      try {
        work.accept(application);
      } catch (RuntimeException error) {
        application.insert("declined");
      }
    };
  }

  private static void swallow(Runnable work) {
    try {
      work.run();
    } catch (RuntimeException swallowed) {
      // The listener continues.
    }
  }
}
