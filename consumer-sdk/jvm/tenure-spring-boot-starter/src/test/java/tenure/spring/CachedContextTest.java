package tenure.spring;

import static org.assertj.core.api.Assertions.assertThat;

import java.util.Map;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.context.ApplicationContextInitializer;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.core.env.MapPropertySource;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.test.context.ContextConfiguration;
import org.springframework.test.context.TestContextManager;
import org.springframework.test.context.TestPropertySource;
import org.springframework.transaction.annotation.Transactional;

/** An application's tests in the local mode, whose contexts Spring keeps in its cache. */
class CachedContextTest extends World {
  private static String group;

  static class Listener {
    @Value("${test.context}")
    String context;

    @KafkaListener(topics = NAME, groupId = NAME)
    @Transactional
    public void store(String value) {
      insert(value + " in " + context);
    }
  }

  static class Local implements ApplicationContextInitializer<ConfigurableApplicationContext> {
    @Override
    public void initialize(ConfigurableApplicationContext context) {
      context.setParent(SHARED);

      Map<String, Object> values =
          Map.of(
              "test.name", group, "tenure.listener-groups", group, "tenure.service.local", "true");
      var sources = context.getEnvironment().getPropertySources();
      sources.remove("configurationProperties");
      sources.addFirst(new MapPropertySource("test", values));
    }
  }

  @ContextConfiguration(
      classes = {Jpa.class, TenureAutoConfiguration.class, KafkaBeans.class, Listener.class},
      initializers = Local.class)
  @TestPropertySource(properties = "test.context=first")
  static class First {}

  @TestPropertySource(properties = "test.context=second")
  static class Second extends First {}

  @Test
  void eachRecordReachesTheContextOfItsTest() throws Exception {
    useGroup(name);
    createTopics();

    var first = runTestClass(First.class, 1);
    runTestClass(Second.class, 2);
    var reused = runTestClass(First.class, 3);
    runTestClass(Second.class, 4);

    assertThat(reused).isSameAs(first);
    assertThat(notes()).containsExactly("1 in first", "2 in second", "3 in first", "4 in second");
    // A service that is fenced instead of closed leaves its outbox to the next context.
    assertThat(log()).noneMatch(line -> line.contains("has taken over group " + name));
  }

  private static void useGroup(String name) {
    group = name;
  }

  /** Takes the steps of Spring's JUnit extension, for a test that sends one record. */
  private ConfigurableApplicationContext runTestClass(Class<?> type, int number) throws Exception {
    var manager = new TestContextManager(type);
    manager.beforeTestClass();
    var context = (ConfigurableApplicationContext) manager.getTestContext().getApplicationContext();
    closeAfterTest(context);

    send(String.valueOf(number));
    awaitCommitted(number);

    manager.afterTestClass();
    return context;
  }
}
