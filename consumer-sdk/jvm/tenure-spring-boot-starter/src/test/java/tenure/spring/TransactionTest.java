package tenure.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.springframework.transaction.TransactionDefinition.ISOLATION_READ_COMMITTED;
import static org.springframework.transaction.TransactionDefinition.ISOLATION_SERIALIZABLE;

import com.zaxxer.hikari.HikariDataSource;
import jakarta.persistence.EntityManagerFactory;
import java.io.IOException;
import java.sql.Connection;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.Executor;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Consumer;
import javax.sql.DataSource;
import org.hibernate.CacheMode;
import org.hibernate.Hibernate;
import org.hibernate.Session;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.context.ApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.dao.DataAccessException;
import org.springframework.dao.DataIntegrityViolationException;
import org.springframework.jdbc.core.ConnectionCallback;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.orm.jpa.JpaTransactionManager;
import org.springframework.transaction.NestedTransactionNotSupportedException;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.annotation.Propagation;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.event.TransactionPhase;
import org.springframework.transaction.event.TransactionalEventListener;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;
import tenure.Reject;
import tenure.spring.internal.support.Proxies;

/** The ways in which Spring code could write outside the fence, twice, or not at all. */
class TransactionTest extends World {
  private ApplicationContext context;

  /** The listener's code. Its calls count from 1. */
  interface Body {
    void run(int call) throws Exception;
  }

  record BeforeCommit(Runnable action) {}

  record AfterCommit(Runnable action) {}

  static class Initializing {
    @Bean
    PlatformTransactionManager transactionManager(EntityManagerFactory factory) {
      var manager = new JpaTransactionManager(factory);
      manager.setEntityManagerInitializer(
          session -> session.setProperty("caller", Tenants.current()));
      return manager;
    }
  }

  static class Scripted {
    final AtomicInteger calls = new AtomicInteger();
    volatile Body body;

    @TenureListener(topics = NAME, id = NAME, rejectOn = DataIntegrityViolationException.class)
    void handle(String value) throws Exception {
      body.run(calls.incrementAndGet());
    }

    @TransactionalEventListener(phase = TransactionPhase.BEFORE_COMMIT)
    void on(BeforeCommit event) {
      event.action().run();
    }

    @TransactionalEventListener
    void on(AfterCommit event) {
      event.action().run();
    }
  }

  @ParameterizedTest
  @ValueSource(classes = {Jpa.class, Jdbc.class})
  void suspendingTheTransactionIsRefusedEvenIfTheListenerCatchesThat(Class<?> manager)
      throws Exception {
    var propagations = List.of(Propagation.REQUIRES_NEW, Propagation.NOT_SUPPORTED);
    handleOne(
        manager,
        call -> {
          insert("call " + call);
          if (call <= propagations.size()) {
            try {
              template(propagations.get(call - 1))
                  .executeWithoutResult(status -> insert("outside"));
            } catch (RuntimeException error) {
              if (call == 2) {
                throw new Reject("not the record's fault", error);
              }
            }
          }
        });

    assertThat(notes()).containsExactly("call 3");
    assertThat(letters()).isEmpty();
    awaitLog("REQUIRES_NEW, NOT_SUPPORTED or another transaction manager");
  }

  static class Declared extends Scripted {
    @Override
    @Transactional(rollbackFor = Exception.class)
    void handle(String value) throws Exception {
      super.handle(value);
    }
  }

  @ParameterizedTest
  @ValueSource(classes = {Jpa.class, Jdbc.class})
  void outageFailsTheAttemptEvenIfTheListenerCatchesItAroundATransaction(Class<?> manager)
      throws Exception {
    var conditions =
        List.of(
            "undefined_table", "insufficient_privilege", "deadlock_detected", "unique_violation");
    handleOne(
        manager,
        call -> {
          try {
            var sql = "DO $$ BEGIN RAISE " + conditions.get(call - 1) + "; END $$";
            template(Propagation.REQUIRED).executeWithoutResult(status -> JDBC.execute(sql));
          } catch (RuntimeException error) {
            insert("caught " + call);
          }
        });

    assertThat(notes()).containsExactly("caught 4");
    assertThat(log()).filteredOn(line -> line.contains("is not @Transactional")).hasSize(1);
  }

  @ParameterizedTest
  @ValueSource(classes = {Jpa.class, Jdbc.class})
  void rollbackOnlyFailsTheRecordOfATransactionalListener(Class<?> manager) throws Exception {
    handleOne(
        Declared.class,
        manager,
        call -> {
          insert("call " + call);
          if (call == 1) {
            template(Propagation.REQUIRED).executeWithoutResult(TransactionStatus::setRollbackOnly);
          }
        });

    assertThat(notes()).containsExactly("call 2");
    assertThat(log()).anyMatch(line -> line.matches("the handler failed at .* rollback-only.*"));
  }

  @ParameterizedTest
  @ValueSource(classes = {Jpa.class, Jdbc.class})
  void stricterIsolationOfAJoiningTransactionIsRefused(Class<?> manager) throws Exception {
    handleOne(
        manager,
        call -> {
          var joining = template(Propagation.REQUIRED);
          joining.setIsolationLevel(call == 1 ? ISOLATION_SERIALIZABLE : ISOLATION_READ_COMMITTED);
          joining.executeWithoutResult(status -> insert("call " + call));
        });

    assertThat(notes()).containsExactly("call 2");
    awaitLog(
        "unless the listener takes batches, annotate it with @Transactional(isolation ="
            + " Isolation.SERIALIZABLE)");
  }

  @ParameterizedTest
  @ValueSource(classes = {Jpa.class, Jdbc.class})
  void errorThatACallbackSwallowsFailsTheCommit(Class<?> manager) throws Exception {
    var committed = new CopyOnWriteArrayList<Integer>();
    handleOne(
        manager,
        call -> {
          insert("call " + call);
          context.publishEvent(new AfterCommit(() -> committed.add(call)));
          if (call == 1) {
            context.publishEvent(new BeforeCommit(TransactionTest::swallowError));
          } else if (call == 2) {
            TransactionSynchronizationManager.registerSynchronization(
                new TransactionSynchronization() {
                  @Override
                  public void beforeCompletion() {
                    swallowError();
                  }
                });
          }
        });

    assertThat(notes()).containsExactly("call 3");
    await(() -> committed, List.of(3));
  }

  @Test
  void rejectionBeforeTheCommitIsRetried() throws Exception {
    handleOne(
        Jpa.class,
        call ->
            context.publishEvent(
                new BeforeCommit(
                    () -> {
                      save(new Note("call " + call));
                      if (call == 1) {
                        throw new Reject("too late");
                      }
                    })));

    assertThat(notes()).containsExactly("call 2");
    assertThat(letters()).isEmpty();
  }

  static class Zoned {
    @Bean
    DataSource dataSource() {
      var pool = (HikariDataSource) new PublishingTest.WithoutAutocommit().dataSource();
      pool.setConnectionInitSql("SET TIME ZONE 'Asia/Tokyo'");
      return pool;
    }
  }

  @Test
  void initSqlOfAPoolWithoutAutocommitSurvivesRollbacks() throws Exception {
    var zones = new CopyOnWriteArrayList<String>();
    context = start(Scripted.class, Zoned.class, Jdbc.class);
    var dataSource = context.getBean(DataSource.class);
    context.getBean(Scripted.class).body =
        call -> {
          zones.add(new JdbcTemplate(dataSource).queryForObject("SHOW TimeZone", String.class));
          if (call < 4) {
            throw new IOException("rolls back");
          }
        };
    send("first");
    awaitCommitted(1);

    assertThat(zones).hasSize(4).containsOnly("Asia/Tokyo");
  }

  @Test
  void checkedExceptionRollsBack() throws Exception {
    handleOne(
        Jpa.class,
        call -> {
          insert("call " + call);
          if (call == 1) {
            throw new IOException("checked");
          }
        });

    assertThat(notes()).containsExactly("call 2");
  }

  @Test
  void violationAtTheFlushBelongsToItsRecord() throws Exception {
    handleOne(Jpa.class, call -> save(new Note("invalid")));

    assertThat(letters()).singleElement().asString().contains("violates check constraint");
  }

  @Test
  void reasonOfAFailedBatchHasNoValues() throws Exception {
    var rows = List.<Object[]>of(new Object[] {"valid"}, new Object[] {"invalid secret"});
    handleOne(Jdbc.class, call -> JDBC.batchUpdate("INSERT INTO note (text) VALUES (?)", rows));

    assertThat(notes()).isEmpty();
    assertThat(letters())
        .singleElement()
        .asString()
        .contains("note_text_check")
        .doesNotContain("secret");
  }

  @Test
  void commitOnTheTemplatesConnectionIsRefused() throws Exception {
    ConnectionCallback<Boolean> commit =
        (Connection connection) -> {
          connection.commit();
          return true;
        };
    handleOne(
        Jpa.class,
        call -> {
          insert("call " + call);
          if (call == 1) {
            JDBC.execute(commit);
          }
        });

    assertThat(notes()).containsExactly("call 2");
    awaitLog("must not end its transaction");
  }

  @Test
  void jpaRefusesNestedTransactionsAsItDoesElsewhere() throws Exception {
    handleOne(
        Jpa.class,
        call -> {
          assertThatThrownBy(() -> template(Propagation.NESTED).execute(status -> null))
              .isInstanceOf(NestedTransactionNotSupportedException.class);
          insert("refused");
        });

    assertThat(notes()).containsExactly("refused");
  }

  @Test
  void failureAfterTheCommitDoesNotRepeatTheRecord() throws Exception {
    handleOne(
        Jpa.class,
        call -> {
          insert("call " + call);
          TransactionSynchronizationManager.registerSynchronization(
              new TransactionSynchronization() {
                @Override
                public void afterCommit() {
                  throw new IllegalStateException("too late");
                }
              });
        });
    awaitLog("a commit callback failed");

    send("second");
    awaitCommitted(2);
    assertThat(notes()).containsExactly("call 1", "call 2");
  }

  @ParameterizedTest
  @ValueSource(strings = {"new thread", "task executor", "common pool"})
  void connectionOnAnotherThreadIsReported(String kind) throws Exception {
    Executor executor =
        switch (kind) {
          case "new thread" -> task -> new Thread(task).start();
          case "task executor" -> SHARED.getBean("applicationTaskExecutor", Executor.class);
          default -> task -> ForkJoinPool.commonPool().execute(task);
        };
    CompletableFuture.runAsync(() -> insert("no listener"), executor).join();
    assertThat(log()).noneMatch(line -> line.contains("not fenced"));

    handleOne(
        Jpa.class, call -> CompletableFuture.runAsync(() -> insert("unfenced"), executor).join());

    awaitLog("runs; its writes are not fenced");
  }

  @Test
  void connectionOfAnIdGeneratorIsNotReported() throws Exception {
    OBSERVER.execute(
        "CREATE TABLE ticket (id bigint); CREATE TABLE hibernate_sequences (sequence_name text,"
            + " next_val bigint)");
    handleOne(Jpa.class, call -> save(new Ticket()));

    assertThat(OBSERVER.queryForList("SELECT id FROM ticket")).hasSize(1);
    assertThat(log()).noneMatch(line -> line.contains("not fenced"));
  }

  @Test
  void uncommittedRowsBypassTheSecondLevelCache() throws Exception {
    var modes = new CopyOnWriteArrayList<CacheMode>();
    Consumer<TransactionStatus> noteMode =
        status -> modes.add(ENTITIES.unwrap(Session.class).getCacheMode());
    handleOne(
        Jpa.class,
        call -> {
          template(Propagation.REQUIRED).executeWithoutResult(noteMode);
          template(Propagation.REQUIRED).executeWithoutResult(noteMode);
        });

    assertThat(modes).containsExactly(CacheMode.NORMAL, CacheMode.IGNORE);
  }

  @Test
  void entityLoadsLazilyAfterTheCommit() throws Exception {
    handleOne(
        Jpa.class,
        call ->
            template(Propagation.REQUIRED)
                .executeWithoutResult(
                    status -> {
                      var account = ENTITIES.getReference(Account.class, 1);
                      context.publishEvent(
                          new AfterCommit(
                              () ->
                                  insert(
                                      "balance "
                                          + Hibernate.unproxy(account, Account.class).balance)));
                    }));

    await(World::notes, List.of("balance 0"));
  }

  @Test
  void initializerOfTheManagerPreparesEachSession() throws Exception {
    handleOne(
        Initializing.class,
        call ->
            Tenants.runAs(
                "acme",
                () ->
                    template(Propagation.REQUIRED)
                        .executeWithoutResult(
                            status -> insert("for " + ENTITIES.getProperties().get("caller")))));

    assertThat(notes()).containsExactly("for acme");
  }

  @Test
  void transactionThatIsLeftOpenFailsTheAttempt() throws Exception {
    handleOne(
        Jpa.class,
        call -> {
          var manager = context.getBean(PlatformTransactionManager.class);
          var status = manager.getTransaction(null);
          ENTITIES.persist(new Note("call " + call));
          if (call > 1) {
            manager.commit(status);
          }
        });

    assertThat(notes()).containsExactly("call 2");
    awaitLog("without ending it");
  }

  @Test
  void guardRefusesOtherThreadsAndWritesAfterTheCommit() throws Exception {
    OBSERVER.execute(Servers.tenureSql("--guard", "note"));
    var refusals = new CopyOnWriteArrayList<String>();
    Runnable write =
        () -> {
          try {
            insert("unfenced");
          } catch (DataAccessException error) {
            refusals.add(error.getMessage());
          }
        };

    handleOne(
        Jpa.class,
        call -> {
          save(new Note("fenced"));
          CompletableFuture.runAsync(write).join();
          context.publishEvent(new AfterCommit(write));
        });

    await(() -> assertThat(refusals).hasSize(2).allMatch(text -> text.contains("TN001")));
    assertThat(notes()).containsExactly("fenced");
  }

  private static void swallowError() {
    try {
      insert("invalid");
    } catch (DataAccessException swallowed) {
      // The transaction is aborted, and Spring does not know.
    }
  }

  private TransactionTemplate template(Propagation propagation) {
    var template = new TransactionTemplate(context.getBean(PlatformTransactionManager.class));
    template.setPropagationBehavior(propagation.value());
    return template;
  }

  private void handleOne(Class<?> manager, Body body) throws Exception {
    handleOne(Scripted.class, manager, body);
  }

  private void handleOne(Class<?> listener, Class<?> manager, Body body) throws Exception {
    context = start(listener, manager);
    Proxies.target(context.getBean(Scripted.class), Scripted.class).body = body;

    send("first");
    awaitCommitted(1);
  }
}
