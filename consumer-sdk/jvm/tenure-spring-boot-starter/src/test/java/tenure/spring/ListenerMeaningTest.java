package tenure.spring;

import static tenure.spring.ComparedListener.Form.ANNOTATED;
import static tenure.spring.ComparedListener.Form.PLAIN;

import java.sql.PreparedStatement;
import java.sql.Statement;
import java.util.ArrayList;
import java.util.List;
import java.util.function.Consumer;
import org.assertj.core.api.SoftAssertions;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.postgresql.core.BaseConnection;
import org.springframework.dao.DataIntegrityViolationException;
import org.springframework.jdbc.core.ConnectionCallback;
import org.springframework.jdbc.core.StatementCallback;
import org.springframework.transaction.annotation.Propagation;
import org.springframework.transaction.event.TransactionalEventListener;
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

  @AfterEach
  void dropDeferredConstraint() {
    OBSERVER.execute("DROP TABLE IF EXISTS part");
  }

  @Test
  void listenerKeepsItsWritesOrStopsWithoutPassingItsRecord() throws Exception {
    addIsolatedFailures();
    addPassedRecords();
    addOwnFailures();
    var listeners = cases.stream().map(Case::listener).toList();
    sendRecords(listeners);

    OBSERVER.execute(
        "CREATE TABLE part (id int PRIMARY KEY, parent int REFERENCES part INITIALLY DEFERRED)");
    var kafka = onSpringKafka(listeners, Events.class);
    OBSERVER.execute("DELETE FROM part");
    var tenure = onTenure(listeners, Events.class);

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
