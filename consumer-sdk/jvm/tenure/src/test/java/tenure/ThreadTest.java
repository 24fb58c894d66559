package tenure;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.lang.reflect.InvocationHandler;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.sql.Connection;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import javax.sql.DataSource;
import org.junit.jupiter.api.Test;

/** No interrupt, error or blocked call leaves a member alive but idle. */
class ThreadTest extends Fixture {
  @Test
  void interruptFlagOfAHandlerDoesNotReachTheNextCall() throws Exception {
    Broker.create(name, "1", "2", "3");
    AtomicInteger calls = new AtomicInteger();
    Handler<Long> handler =
        (cents, tx) -> {
          calls.incrementAndGet();
          Thread.sleep(1);
          bill(cents, tx);
          Thread.currentThread().interrupt();
        };

    service().on(Topic.of(name, Long.class).shareTransactions(true), handler).start();

    reaches(BILLS, "1 2 3");
    assertEquals(3, calls.get());
  }

  @Test
  void errorOfAHandlerIsLoggedAndRetried() throws Exception {
    Broker.create(name, "1");
    AtomicInteger calls = new AtomicInteger();

    service(
            (cents, tx) -> {
              bill(cents, tx);
              switch (calls.incrementAndGet()) {
                case 1 -> throw new StackOverflowError();
                case 2 -> throw new NoClassDefFoundError("Tariff");
                default -> {}
              }
            })
        .start();

    reaches(BILLS, "1");
    assertContains(
        Output.linesWith("the handler failed at " + name + "/0, offset 0"),
        "StackOverflowError",
        "NoClassDefFoundError: Tariff");
  }

  @Test
  void errorOfTheDispatcherEndsTheServiceAndFreesItsPartition() throws Exception {
    Broker.create(name);
    Error error = new OutOfMemoryError("unable to create native thread");
    AtomicBoolean isExhausted = new AtomicBoolean();
    Service failing =
        service(Fixture::bill)
            .threads(
                work -> {
                  if (isExhausted.get()) {
                    throw error;
                  }
                  return Plan.daemon(work);
                })
            .set("lease-ttl", "10s")
            .start();
    eventually(failing::isReady, true);

    isExhausted.set(true);
    Broker.send(name, "1");

    assertSame(error, assertThrows(ExecutionException.class, () -> awaitEnd(failing)).getCause());
    assertSame(error, failing.failure().orElseThrow());
    assertFalse(failing.isReady());

    service(Fixture::bill).start();
    reaches(BILLS, "1");
  }

  @Test
  void panicOfTheNativeLibraryBecomesAnException() {
    NativeLibrary.load();
    WireWriter incomplete = new WireWriter().flag(true);

    TenureException error =
        assertThrows(
            TenureException.class, () -> Native.call(Native.Operation.CLASSIFY, 0, incomplete));

    assertContains(error.getMessage(), "Tenure panicked");
  }

  /** The read of the statement's response ignores interrupts. */
  @Test
  void closeAbortsAStatementThatOutlastsTheShutdownTimeout() throws Exception {
    Broker.create(name, "1");
    AtomicBoolean hasReturned = new AtomicBoolean();
    Service service =
        service(
                (cents, tx) -> {
                  try {
                    bill(cents, tx);
                    execute(tx, "SELECT pg_sleep(600)");
                  } finally {
                    hasReturned.set(true);
                  }
                })
            .set("shutdown-timeout", "1s")
            .start();
    String sleepers =
        "FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND datname = current_database()";
    reaches("SELECT count(*) " + sleepers, "1");

    service.close();

    eventually(hasReturned::get, true);
    eventually(() -> pool.getHikariPoolMXBean().getActiveConnections(), 0);
    sql("SELECT pg_terminate_backend(pid) " + sleepers);
    assertEquals("", sql(BILLS));
  }

  /** Otherwise the pool could lend a connection that is about to be closed. */
  @Test
  void connectionReturnsToThePoolOnlyAfterItsAbort() throws Exception {
    Broker.create(name, "1");
    AtomicBoolean isHandling = new AtomicBoolean();
    CompletableFuture<Boolean> hadReturned = new CompletableFuture<>();
    DataSource slowToAbort =
        intercept(
            DataSource.class,
            (source, method, arguments) -> {
              Object result = forward(pool, method, arguments);
              return result instanceof Connection lent ? delayAbort(lent, hadReturned) : result;
            });
    Handler<Long> handler =
        (cents, tx) -> {
          isHandling.set(true);
          Thread.sleep(600_000);
        };
    Service service =
        serviceOn(slowToAbort).on(name, Long.class, handler).set("shutdown-timeout", "1s").start();
    eventually(isHandling::get, true);

    service.close();

    assertFalse(hadReturned.get(TIMEOUT.toSeconds(), TimeUnit.SECONDS));
    eventually(() -> pool.getHikariPoolMXBean().getActiveConnections(), 0);
  }

  @Test
  void handlerThatBlocksOnASocketIsReplaced() throws Exception {
    Broker.create(name, "1", "2");
    AtomicInteger calls = new AtomicInteger();

    try (ServerSocket silent = new ServerSocket(0, 1, InetAddress.getLoopbackAddress());
        Socket client = new Socket(silent.getInetAddress(), silent.getLocalPort())) {
      service(
              (cents, tx) -> {
                bill(cents, tx);
                if (calls.incrementAndGet() == 1) {
                  client.getInputStream().read();
                }
              })
          .set("call-deadline", "2s")
          .set("connections-max", 2)
          .start();

      reaches(BILLS, "1 2");
    }
  }

  @Test
  void handlerMayCloseItsService() throws Exception {
    Broker.create(name, "1");
    Service service = service();

    service
        .on(
            name,
            Long.class,
            (cents, tx) -> {
              bill(cents, tx);
              service.close();
            })
        .start();

    awaitEnd(service);
    assertEquals("1", sql(BILLS));
  }

  @Test
  void interruptOfRunStopsTheServiceGracefully() throws Exception {
    Broker.create(name, "1");
    Service service = service(Fixture::bill);
    Thread main = new Thread(service::run);
    main.start();
    reaches(BILLS, "1");

    main.interrupt();

    awaitEnd(service);
    eventually(main::isAlive, false);
  }

  private static Connection delayAbort(Connection lent, CompletableFuture<Boolean> hadReturned) {
    return intercept(
        Connection.class,
        (connection, method, arguments) -> {
          if (method.getName().equals("abort")) {
            Thread.sleep(500);
            hadReturned.complete(lent.isClosed());
          }
          return forward(lent, method, arguments);
        });
  }

  private static <T> T intercept(Class<T> type, InvocationHandler handler) {
    return type.cast(
        Proxy.newProxyInstance(ThreadTest.class.getClassLoader(), new Class<?>[] {type}, handler));
  }

  private static Object forward(Object target, Method method, Object[] arguments) throws Throwable {
    try {
      return method.invoke(target, arguments);
    } catch (InvocationTargetException error) {
      throw error.getCause();
    }
  }

  private static void awaitEnd(Service service) throws Exception {
    service.ended().toCompletableFuture().get(TIMEOUT.toSeconds(), TimeUnit.SECONDS);
  }
}
