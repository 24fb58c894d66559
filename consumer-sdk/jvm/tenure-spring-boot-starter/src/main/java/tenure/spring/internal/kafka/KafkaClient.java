package tenure.spring.internal.kafka;

import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import org.apache.kafka.clients.CommonClientConfigs;
import org.apache.kafka.clients.consumer.ConsumerConfig;
import org.apache.kafka.common.config.AbstractConfig;
import org.apache.kafka.common.config.SaslConfigs;
import org.apache.kafka.common.config.types.Password;
import org.springframework.boot.ssl.SslBundle;
import org.springframework.core.env.PropertyResolver;
import tenure.spring.internal.support.Findings;

/** Selects the consumer properties that configure Tenure's Kafka client. */
public final class KafkaClient {
  private static final Set<String> TOKEN_SOURCES =
      Set.of("tenure.oauth.token.command", "tenure.oauth.token.file");

  /** How the application's Java clients get their tokens. */
  private static final Set<String> JAVA_LOGIN =
      Set.of(
          SaslConfigs.SASL_CLIENT_CALLBACK_HANDLER_CLASS,
          SaslConfigs.SASL_LOGIN_CALLBACK_HANDLER_CLASS,
          SaslConfigs.SASL_LOGIN_CLASS,
          SaslConfigs.SASL_OAUTHBEARER_TOKEN_ENDPOINT_URL);

  private KafkaClient() {}

  /** Returns the {@code bootstrap.servers} of a client, which may be text or a list. */
  public static Set<String> brokers(Map<String, Object> properties) {
    var list = String.valueOf(properties.get(ConsumerConfig.BOOTSTRAP_SERVERS_CONFIG));
    return Set.copyOf(List.of(list.replaceAll("^\\[|]$|\\s", "").split(",", -1)));
  }

  /** Returns the properties for Tenure's client, and reports those that it treats differently. */
  public static Map<String, Object> properties(
      Map<String, Object> consumer, PropertyResolver environment, Findings findings) {
    var properties = relevant(consumer);
    replaceLogin(properties);
    selectIsolation(properties, environment, findings);

    if (consumer.get(SslBundle.class.getName()) instanceof SslBundle bundle) {
      KeyStores.addBundle(properties, bundle);
    }
    findings.check(() -> KeyStores.convertTrustStore(properties));
    findings.check(() -> KeyStores.convertKeyStore(properties));

    properties.forEach(
        (name, value) -> {
          if (!name.startsWith("tenure.")) {
            ClientProperties.CONSUMER.check(name, value, findings);
          }
        });
    properties.keySet().removeIf(name -> !ClientProperties.isPassed(name));
    return properties;
  }

  /** Omits what is meant for the deserializers, and what the security protocol does not use. */
  private static Map<String, Object> relevant(Map<String, Object> consumer) {
    var protocol =
        String.valueOf(consumer.get(CommonClientConfigs.SECURITY_PROTOCOL_CONFIG))
            .toUpperCase(Locale.ROOT);

    var properties = new TreeMap<String, Object>();
    consumer.forEach(
        (name, value) -> {
          var isDefined =
              ConsumerConfig.configNames().contains(name)
                  || name.equals(AbstractConfig.CONFIG_PROVIDERS_CONFIG)
                  || (name.startsWith("tenure.") && !name.equals(ClientProperties.PARALLEL_KEYS));
          var isUnused =
              (name.startsWith("ssl.") && !protocol.contains("SSL"))
                  || (name.startsWith("sasl.") && !protocol.contains("SASL"));
          if (isDefined && !isUnused) {
            properties.put(name, value instanceof Password password ? password.value() : value);
          }
        });
    return properties;
  }

  /** Lets a token source replace the login, which the application's Java clients keep. */
  private static void replaceLogin(Map<String, Object> properties) {
    if (TOKEN_SOURCES.stream().noneMatch(properties::containsKey)) {
      return;
    }

    // Amazon MSK accepts both mechanisms for IAM.
    if (properties.replace(SaslConfigs.SASL_MECHANISM, "AWS_MSK_IAM", "OAUTHBEARER")) {
      properties.remove(SaslConfigs.SASL_JAAS_CONFIG);
    }
    properties.keySet().removeAll(JAVA_LOGIN);
  }

  /** Spring Boot always sets the level, by default to one that also returns aborted records. */
  private static void selectIsolation(
      Map<String, Object> properties, PropertyResolver environment, Findings findings) {
    if (!environment.containsProperty("spring.kafka.consumer.isolation-level")
        && !environment.containsProperty("spring.kafka.consumer.properties.isolation.level")) {
      var level = properties.remove(ConsumerConfig.ISOLATION_LEVEL_CONFIG);
      findings.warnIf(
          !"read_committed".equals(level),
          "it skips the records of aborted Kafka transactions, and waits for open ones; set"
              + " spring.kafka.consumer.isolation-level to choose");
    }
  }
}
