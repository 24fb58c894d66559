package tenure.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.springframework.transaction.annotation.Propagation.NESTED;
import static org.springframework.transaction.annotation.Propagation.REQUIRES_NEW;
import static org.springframework.transaction.event.TransactionPhase.AFTER_ROLLBACK;
import static org.springframework.transaction.event.TransactionPhase.BEFORE_COMMIT;

import jakarta.persistence.LockModeType;
import jakarta.persistence.TransactionRequiredException;
import java.io.IOException;
import java.util.List;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.hibernate.Session;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.Arguments;
import org.junit.jupiter.params.provider.MethodSource;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.context.ApplicationEventPublisher;
import org.springframework.dao.DataAccessException;
import org.springframework.transaction.annotation.Isolation;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.event.TransactionalEventListener;
import org.springframework.transaction.interceptor.TransactionAspectSupport;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/** A listener leaves the same tables as a plain loop that calls the same bean for each record. */
class PlainLoopTest extends World {
  private static final List<Event> EVENTS =
      IntStream.range(0, 24).mapToObj(id -> new Event(id, id * id % 23 % 5)).toList();

  /** Every partition has several accounts, and every account several partitions. */
  record Event(int id, int account) {}

  static class Invalid extends RuntimeException {
    private static final long serialVersionUID = 1;
  }

  record Edited(int id) {}

  abstract static class Case {
    @Autowired ApplicationEventPublisher events;
    @Autowired Helper helper;

    @TenureListener(topics = NAME, groupId = NAME, rejectOn = Invalid.class)
    public abstract void handle(Event event);
  }

  @Transactional
  static class Helper {
    public void failChecked(Event event) throws IOException {
      ENTITIES.persist(new Note("checked " + event.id()));
      throw new IOException();
    }

    @Transactional(noRollbackFor = Invalid.class)
    public void failHarmlessly(Event event) {
      ENTITIES.persist(new Note("harmless " + event.id()));
      throw new Invalid();
    }

    @Transactional(propagation = NESTED)
    public void nest(Event event) {
      insert("nested " + event.id());
      insert(event.id() % 2 == 0 ? "even" : "invalid");
    }

    public void run(Runnable work) {
      work.run();
    }

    @Transactional(readOnly = true)
    public void read(Runnable work) {
      work.run();
    }
  }

  /** Loses updates if two transactions overlap, or if an entity outlives its transaction. */
  @Transactional
  static class ReadModifyWrite extends Case {
    @Override
    public void handle(Event event) {
      ENTITIES.find(Account.class, event.account()).balance += event.id();
      JDBC.update(
          "UPDATE account SET balance = balance + 1 WHERE id = ?", (event.account() + 1) % 5);
      JDBC.execute("SELECT pg_sleep(0.005)");
      insert("done " + event.id());
    }
  }

  /** The persistence context starts empty, and its changes wait for a flush. */
  @Transactional
  static class PersistenceContext extends Case {
    @Override
    public void handle(Event event) {
      var statistics = ENTITIES.unwrap(Session.class).getStatistics();
      var note = new Note(event.id() + " found " + statistics.getEntityCount());
      ENTITIES.persist(note);

      var query = "SELECT count(*) FROM note WHERE id = ?";
      insert(event.id() + " sees " + JDBC.queryForObject(query, Integer.class, note.id));
    }
  }

  static class EventListeners extends Case {
    @Override
    @Transactional
    public void handle(Event event) {
      ENTITIES.persist(new Note("handled " + event.id()));
      events.publishEvent(event);
      if (event.id() % 6 == 0) {
        throw new Invalid();
      }
    }

    @TransactionalEventListener(phase = BEFORE_COMMIT)
    public void beforeCommit(Event event) {
      ENTITIES.persist(new Note("before " + event.id()));
    }

    @TransactionalEventListener
    @Transactional(propagation = REQUIRES_NEW)
    public void afterCommit(Event event) {
      ENTITIES.persist(new Note("after " + event.id()));
    }

    @TransactionalEventListener(phase = AFTER_ROLLBACK)
    @Transactional(propagation = REQUIRES_NEW)
    public void afterRollback(Event event) {
      ENTITIES.persist(new Note("undone " + event.id()));
    }
  }

  /** Without a new transaction, JPA drops the write and {@code JdbcTemplate} keeps it. */
  static class WritesAfterCommit extends Case {
    @Override
    @Transactional
    public void handle(Event event) {
      events.publishEvent(event);
    }

    @TransactionalEventListener
    public void afterCommit(Event event) {
      insert("template " + event.id());
      ENTITIES.persist(new Note("entity " + event.id()));
    }
  }

  @Transactional
  static class CaughtExceptions extends Case {
    @Override
    public void handle(Event event) {
      try {
        if (event.id() % 2 == 0) {
          helper.failChecked(event);
        } else {
          helper.failHarmlessly(event);
        }
      } catch (IOException | Invalid error) {
        ENTITIES.persist(new Note("caught " + event.id()));
      }
    }
  }

  @Transactional
  static class Savepoints extends Case {
    @Override
    public void handle(Event event) {
      try {
        helper.nest(event);
      } catch (DataAccessException error) {
        insert("caught " + event.id());
      }
    }
  }

  @Transactional(isolation = Isolation.SERIALIZABLE)
  static class IsolationLevel extends Case {
    @Override
    public void handle(Event event) {
      insert(event.id() + " " + JDBC.queryForObject("SHOW transaction_isolation", String.class));
    }
  }

  /** Each transaction and each query has the tenant that the thread has at its start. */
  static class SeveralTenants extends Case {
    @Override
    public void handle(Event event) {
      Tenants.runAs("acme", () -> save(new Document(event.id())));
      Tenants.runAs("globex", () -> save(new Document(100 + event.id())));

      for (var tenant : List.of("acme", "globex", "default")) {
        Tenants.runAs(tenant, () -> insert(event.id() + " " + tenant + " " + count(event.id())));
      }
    }

    private static long count(int id) {
      return ENTITIES
          .createQuery("SELECT count(*) FROM Document WHERE id = :id", Long.class)
          .setParameter("id", id)
          .getSingleResult();
    }
  }

  /** The flush and the callbacks before a commit see the context of the transaction's caller. */
  static class ThreadContext extends Case {
    @Override
    public void handle(Event event) {
      Tenants.runAs(
          "acme",
          () -> {
            save(new Document(event.id()));
            helper.run(
                () -> {
                  document(event).status = "edited";
                  events.publishEvent(new Edited(event.id()));
                });
          });
    }

    @TransactionalEventListener(phase = BEFORE_COMMIT)
    public void beforeCommit(Edited event) {
      ENTITIES.persist(new Note(event.id() + " by " + Tenants.current()));
    }
  }

  /** Each transaction writes its changes at its end, and the next one reads the rows again. */
  static class SeveralTransactions extends Case {
    @Override
    public void handle(Event event) {
      var saved = new Document(event.id());
      save(saved);
      saved.status = "detached";
      var update = "UPDATE document SET status = status || ' paid' WHERE id = ?";
      insert(event.id() + " updated " + JDBC.update(update, event.id()));

      helper.run(() -> document(event).status += " sent");
      helper.run(() -> document(event).status += " closed");
      helper.read(() -> document(event).status = "masked");

      // Hibernate increments the version after the flush, where Envers writes its revisions.
      helper.run(() -> ENTITIES.lock(document(event), LockModeType.OPTIMISTIC_FORCE_INCREMENT));
      insert(event.id() + " version " + document(event).version);
    }
  }

  /** JPA returns detached entities, and refuses to write. */
  static class NoTransaction extends Case {
    @Override
    public void handle(Event event) {
      save(new Document(event.id()));
      document(event).status = "detached";
      insert(event.id() + " is " + document(event).status);

      try {
        ENTITIES.persist(new Note("persisted"));
      } catch (TransactionRequiredException error) {
        insert(event.id() + " refused");
      }
    }
  }

  /** Each transaction collects its work in a resource, which it unbinds only at its completion. */
  static class BoundResources extends Case {
    @Override
    public void handle(Event event) {
      helper.run(() -> collect(event.id() + " first"));
      helper.run(() -> collect(event.id() + " second"));
    }

    private void collect(String text) {
      TransactionSynchronizationManager.bindResource(this, text);
      TransactionSynchronizationManager.registerSynchronization(
          new TransactionSynchronization() {
            @Override
            public void afterCompletion(int outcome) {
              insert(
                  outcome
                      + " "
                      + TransactionSynchronizationManager.unbindResource(BoundResources.this));
            }
          });
    }
  }

  /** Each transaction that fails rolls back alone. */
  static class CaughtTransactions extends Case {
    @Override
    public void handle(Event event) {
      try {
        helper.run(() -> work(event));
      } catch (RuntimeException error) {
        insert(event.id() + " caught " + error.getClass().getSimpleName());
      }
      helper.run(() -> ENTITIES.persist(new Note(event.id() + " continued")));
    }

    private void work(Event event) {
      ENTITIES.persist(new Note(event.id() + " written"));
      ENTITIES.flush();
      switch (event.id() % 6) {
        case 0 -> throw new IllegalStateException();
        case 1 -> ENTITIES.persist(new Note("invalid"));
        case 2 -> insert("invalid");
        case 3 -> TransactionAspectSupport.currentTransactionStatus().setRollbackOnly();
        case 4 -> assertThatThrownBy(() -> helper.run(() -> Integer.parseInt("")));
        default -> {}
      }
    }
  }

  /** The number of notes shows that the case does what it claims. */
  static Stream<Arguments> cases() {
    return Stream.of(
        Arguments.of(ReadModifyWrite.class, Jpa.class, 24),
        Arguments.of(PersistenceContext.class, Jpa.class, 48),
        Arguments.of(EventListeners.class, Jpa.class, 64),
        Arguments.of(WritesAfterCommit.class, Jpa.class, 24),
        Arguments.of(CaughtExceptions.class, Jpa.class, 48),
        Arguments.of(SeveralTenants.class, Jpa.class, 72),
        Arguments.of(ThreadContext.class, Jpa.class, 24),
        Arguments.of(SeveralTransactions.class, Jpa.class, 48),
        Arguments.of(NoTransaction.class, Jpa.class, 48),
        Arguments.of(BoundResources.class, Jpa.class, 48),
        Arguments.of(CaughtTransactions.class, Jpa.class, 44),
        Arguments.of(Savepoints.class, Jdbc.class, 36),
        Arguments.of(IsolationLevel.class, Jpa.class, 24),
        Arguments.of(IsolationLevel.class, Jdbc.class, 24));
  }

  @ParameterizedTest
  @MethodSource("cases")
  void tablesEqualThoseOfAPlainLoop(Class<?> listener, Class<?> manager, int noteCount)
      throws Exception {
    var bean = start(listener, manager, Helper.class).getBean(Case.class);
    for (var event : EVENTS) {
      try {
        bean.handle(event);
      } catch (Invalid skipped) {
        // The service makes it a dead letter.
      }
    }
    var expected = tables();
    assertThat(notes()).hasSize(noteCount);

    OBSERVER.execute(TABLES);
    for (var event : EVENTS) {
      var json = "{\"id\": " + event.id() + ", \"account\": " + event.account() + "}";
      Servers.PRODUCER.send(new ProducerRecord<>(name, event.id() % PARTITION_COUNT, null, json));
    }
    awaitCommitted(EVENTS.size());

    await(PlainLoopTest::tables, expected);
  }

  private static Document document(Event event) {
    return ENTITIES.find(Document.class, event.id());
  }

  private static List<List<?>> tables() {
    return List.of(
        notes(),
        OBSERVER.queryForList("SELECT * FROM account ORDER BY id"),
        OBSERVER.queryForList("SELECT * FROM document ORDER BY id"));
  }
}
