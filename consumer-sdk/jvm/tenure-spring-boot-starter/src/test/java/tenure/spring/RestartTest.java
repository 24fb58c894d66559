package tenure.spring;

import static org.assertj.core.api.Assertions.assertThat;

import java.util.List;
import java.util.concurrent.CompletableFuture;
import org.junit.jupiter.api.Test;
import tenure.spring.internal.group.Services;

/** The time between a service and its replacement. */
class RestartTest extends World {
  @Test
  void jvmStaysAliveWhileADaemonThreadReplacesAService() throws Exception {
    Servers.createTopic(name, 1);
    var context =
        refresh(
            child(KafkaBeans.class, ContainerRefusalTest.Plain.class), "tenure.listener-groups=*");
    var services = context.getBean(Services.class);

    var between = new CompletableFuture<List<String>>();
    var daemon =
        new Thread(
            () -> {
              synchronized (services) {
                services.stop();
                between.complete(userThreads());
              }
            });
    daemon.setDaemon(true);
    daemon.start();

    await(between::isDone, true);
    assertThat(between.get()).contains("tenure-keep-alive");
    await(() -> assertThat(userThreads()).doesNotContain("tenure-keep-alive"));
  }

  private static List<String> userThreads() {
    return Thread.getAllStackTraces().keySet().stream()
        .filter(thread -> !thread.isDaemon())
        .map(Thread::getName)
        .toList();
  }
}
