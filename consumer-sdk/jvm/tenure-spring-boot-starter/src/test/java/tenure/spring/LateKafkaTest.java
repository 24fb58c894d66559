package tenure.spring;

import static org.assertj.core.api.Assertions.assertThat;

import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.net.URI;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.TopicPartition;
import org.junit.jupiter.api.Test;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.transaction.annotation.Transactional;

/** An application that starts while its bootstrap server does not respond. */
class LateKafkaTest extends World {
  static class Listener {
    @Transactional
    @KafkaListener(topics = NAME, groupId = NAME, properties = "bootstrap.servers=${test.brokers}")
    public void on(String value) {
      insert(value);
    }
  }

  @Test
  void applicationStartsWithoutKafkaAndThenSucceedsItsGroup() throws Exception {
    Servers.createTopic(name, 1);
    send("handled before", "new");
    var offsets = Map.of(new TopicPartition(name, 0), new OffsetAndMetadata(1));
    Servers.ADMIN.alterConsumerGroupOffsets(name, offsets).all().get();

    var threads = Executors.newCachedThreadPool();
    try (var bootstrap = new ServerSocket(0, 50, InetAddress.getByName(null))) {
      var context =
          refresh(
              child(KafkaBeans.class, Listener.class),
              "test.brokers=localhost:" + bootstrap.getLocalPort(),
              "tenure.listener-groups=" + name,
              "tenure.wait-for-servers=true");
      var services = context.getBean(TenureServices.class);
      assertThat(services.states()).containsEntry(name, TenureServices.State.NOT_READY);

      threads.execute(() -> forward(bootstrap, threads));

      await(() -> services.states().get(name), TenureServices.State.READY);
      await(World::notes, List.of("new"));
      context.close();
    } finally {
      threads.shutdown();
    }
  }

  private static void forward(ServerSocket bootstrap, ExecutorService threads) {
    var address = URI.create("tcp://" + Servers.BROKERS.split(",", -1)[0]);
    try {
      while (true) {
        var client = bootstrap.accept();
        var broker = new Socket(address.getHost(), address.getPort());
        threads.execute(() -> copy(client, broker));
        threads.execute(() -> copy(broker, client));
      }
    } catch (IOException closed) {
      // The test has ended.
    }
  }

  private static void copy(Socket from, Socket to) {
    try (to) {
      from.getInputStream().transferTo(to.getOutputStream());
    } catch (IOException closed) {
      // The other direction has ended.
    }
  }
}
