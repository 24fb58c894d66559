package tenure.spring;

import static org.assertj.core.api.Assertions.assertThat;

import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Consumer;
import java.util.stream.IntStream;
import org.hibernate.Session;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.postgresql.core.BaseConnection;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.config.ConcurrentKafkaListenerContainerFactory;
import org.springframework.kafka.listener.DefaultErrorHandler;
import org.springframework.kafka.listener.KafkaListenerErrorHandler;
import org.springframework.orm.jpa.EntityManagerProxy;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.util.backoff.FixedBackOff;
import tenure.Reject;

/** Rollbacks to the savepoint that is set together with the fence. */
class SavepointTest extends World {
  /** Long enough that some failures fall into transactions which the previous commit has begun. */
  private static final List<String> BACKLOG =
      IntStream.range(0, 30)
          .mapToObj(index -> (index % 3 == 1 ? "bad " : "good ") + index)
          .toList();

  /** The savepoints that have directly preceded a listener. */
  private static final Set<String> SAVEPOINTS = ConcurrentHashMap.newKeySet();

  private static final Set<String> SEEN = ConcurrentHashMap.newKeySet();

  private final ConcurrentKafkaListenerContainerFactory<Object, Object> factory =
      KafkaBeans.factory();

  static class Listener {
    @Transactional
    @KafkaListener(
        topics = NAME,
        groupId = NAME,
        containerFactory = "own",
        errorHandler = "${test.handler}")
    public void on(String value) {
      var query =
          "SELECT query FROM pg_stat_activity WHERE datname = current_database() AND query ~ '^"
              + " *SAVEPOINT'";
      OBSERVER.queryForList(query, String.class).forEach(each -> SAVEPOINTS.add(each.strip()));

      insert(value);
      if (value.equals("bad letter") && SEEN.add(value)) {
        throw new Reject("on purpose");
      }
      if (value.startsWith("bad")) {
        JDBC.execute("SELECT 1 / 0");
      }
    }
  }

  @BeforeEach
  void forget() {
    SAVEPOINTS.clear();
    SEEN.clear();
  }

  @ParameterizedTest
  @ValueSource(classes = {Jdbc.class, Jpa.class})
  void recoveredFailureKeepsItsOffsetAndLosesItsRows(Class<?> manager) throws Exception {
    factory.setCommonErrorHandler(
        new DefaultErrorHandler(
            (record, error) -> insert("recovered " + record.value()), new FixedBackOff(0, 0)));

    consume(manager, "", BACKLOG);

    var expected = BACKLOG.stream().map(value -> value.replace("bad", "recovered bad")).toList();
    assertThat(notes()).containsExactlyInAnyOrderElementsOf(expected);
    assertThat(SAVEPOINTS).containsExactly("SAVEPOINT tenure_start");
  }

  @Test
  void insertOfAnInterceptorSurvivesASwallowedFailure() throws Exception {
    checkInterceptor(Jdbc.class, World::insert);
  }

  @Test
  void insertThroughHibernatesUnwrappedConnectionSurvivesToo() throws Exception {
    checkInterceptor(
        Jpa.class,
        note -> {
          var session = (Session) ((EntityManagerProxy) ENTITIES).getTargetEntityManager();
          var sql = "INSERT INTO note (text) VALUES ('" + note + "')";
          session.doWork(connection -> connection.unwrap(BaseConnection.class).execSQLUpdate(sql));
        });
  }

  @Test
  void swallowedFailureDoesNotRestoreARetriedDeadLetter() throws Exception {
    var context = consume(Jdbc.class, "swallowing", List.of("bad letter"));
    assertThat(letters()).hasSize(1);

    context.getBean(TenureServices.class).create(name).retryDeadLetters();

    assertThat(letters()).isEmpty();
    assertThat(notes()).isEmpty();
  }

  private void checkInterceptor(Class<?> manager, Consumer<String> write) throws Exception {
    factory.setRecordInterceptor(
        (record, consumer) -> {
          if (record.value().toString().startsWith("bad")) {
            write.accept("intercepted " + record.value());
          }
          return record;
        });

    consume(manager, "swallowing", BACKLOG);

    var expected = BACKLOG.stream().map(value -> value.replace("bad", "intercepted bad")).toList();
    assertThat(notes()).containsExactlyInAnyOrderElementsOf(expected);
  }

  private ConfigurableApplicationContext consume(
      Class<?> manager, String errorHandler, List<String> values) throws Exception {
    Servers.createTopic(name, 1);
    send(values.toArray(String[]::new));

    var context = child(manager, KafkaBeans.class, Listener.class);
    context.registerBean("own", ConcurrentKafkaListenerContainerFactory.class, () -> factory);
    context.registerBean(
        "swallowing", KafkaListenerErrorHandler.class, () -> (message, error) -> null);
    refresh(context, "tenure.listener-groups=" + name, "test.handler=" + errorHandler);

    awaitCommitted(values.size());
    return context;
  }
}
