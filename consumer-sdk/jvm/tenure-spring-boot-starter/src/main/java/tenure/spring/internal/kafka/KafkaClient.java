package tenure.spring.internal.kafka;

import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.cert.Certificate;
import java.util.Base64;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.apache.kafka.clients.consumer.ConsumerConfig;
import org.apache.kafka.common.config.SslConfigs;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.boot.ssl.SslBundle;
import org.springframework.core.env.PropertyResolver;

/** Selects the consumer properties that configure Tenure's Kafka client. */
public final class KafkaClient {
  private static final Logger LOG = LoggerFactory.getLogger(KafkaClient.class);

  /** The starter applies these itself. */
  private static final Set<String> APPLIED =
      Set.of(
          ConsumerConfig.KEY_DESERIALIZER_CLASS_CONFIG,
          ConsumerConfig.VALUE_DESERIALIZER_CLASS_CONFIG,
          ConsumerConfig.GROUP_ID_CONFIG,
          ConsumerConfig.AUTO_OFFSET_RESET_CONFIG,
          ConsumerConfig.MAX_POLL_RECORDS_CONFIG,
          ConsumerConfig.MAX_POLL_INTERVAL_MS_CONFIG);

  /** Tenure's lease replaces these. */
  private static final Set<String> TIMEOUTS =
      Set.of(ConsumerConfig.SESSION_TIMEOUT_MS_CONFIG, ConsumerConfig.HEARTBEAT_INTERVAL_MS_CONFIG);

  private KafkaClient() {}

  /** Returns the {@code bootstrap.servers} of a client, which may be text or a list. */
  public static Set<String> brokers(Map<String, Object> properties) {
    var list = String.valueOf(properties.get(ConsumerConfig.BOOTSTRAP_SERVERS_CONFIG));
    return Set.copyOf(List.of(list.replaceAll("^\\[|]$|\\s", "").split(",", -1)));
  }

  /** Properties that Kafka does not define are meant for the deserializers. */
  public static Map<String, Object> properties(
      Map<String, Object> consumer, PropertyResolver environment) {
    var properties = new HashMap<>(consumer);
    properties
        .keySet()
        .removeIf(
            name ->
                APPLIED.contains(name)
                    || !(ConsumerConfig.configNames().contains(name)
                        || name.startsWith("tenure.")));

    for (var name : TIMEOUTS) {
      if (properties.remove(name) != null) {
        LOG.warn("{} does not apply to Tenure; see tenure.service.lease-ttl", name);
      }
    }

    // Spring Boot always sets it, by default to a level that also returns aborted records.
    if (!environment.containsProperty("spring.kafka.consumer.isolation-level")
        && !environment.containsProperty("spring.kafka.consumer.properties.isolation.level")) {
      properties.remove(ConsumerConfig.ISOLATION_LEVEL_CONFIG);
    }

    if (consumer.get(SslBundle.class.getName()) instanceof SslBundle bundle) {
      properties.remove(SslConfigs.SSL_ENGINE_FACTORY_CLASS_CONFIG);
      try {
        addStores(properties, bundle);
      } catch (GeneralSecurityException error) {
        throw new IllegalArgumentException("cannot read the SSL bundle of spring.kafka", error);
      }
    }
    return properties;
  }

  private static void addStores(Map<String, Object> properties, SslBundle bundle)
      throws GeneralSecurityException {
    var trusted = bundle.getStores().getTrustStore();
    if (trusted != null) {
      var certificates = new StringBuilder();
      for (var alias : Collections.list(trusted.aliases())) {
        certificates.append(pem(trusted.getCertificate(alias)));
      }
      properties.put(SslConfigs.SSL_TRUSTSTORE_TYPE_CONFIG, "PEM");
      properties.put(SslConfigs.SSL_TRUSTSTORE_CERTIFICATES_CONFIG, certificates.toString());
    }

    var keys = bundle.getStores().getKeyStore();
    if (keys != null) {
      var alias = bundle.getKey().getAlias() == null ? firstKey(keys) : bundle.getKey().getAlias();
      var password =
          bundle.getKey().getPassword() == null
              ? bundle.getStores().getKeyStorePassword()
              : bundle.getKey().getPassword();
      var key = keys.getKey(alias, password == null ? null : password.toCharArray());
      properties.put(SslConfigs.SSL_KEYSTORE_TYPE_CONFIG, "PEM");
      properties.put(SslConfigs.SSL_KEYSTORE_KEY_CONFIG, pem("PRIVATE KEY", key.getEncoded()));
      properties.put(
          SslConfigs.SSL_KEYSTORE_CERTIFICATE_CHAIN_CONFIG, pem(keys.getCertificateChain(alias)));
    }

    var protocols = bundle.getOptions().getEnabledProtocols();
    if (protocols != null) {
      properties.put(SslConfigs.SSL_ENABLED_PROTOCOLS_CONFIG, String.join(",", protocols));
    }
    var ciphers = bundle.getOptions().getCiphers();
    if (ciphers != null) {
      properties.put(SslConfigs.SSL_CIPHER_SUITES_CONFIG, String.join(",", ciphers));
    }
  }

  private static String firstKey(KeyStore keys) throws GeneralSecurityException {
    for (var alias : Collections.list(keys.aliases())) {
      if (keys.isKeyEntry(alias)) {
        return alias;
      }
    }
    throw new GeneralSecurityException("the key store has no key");
  }

  private static String pem(Certificate... certificates) throws GeneralSecurityException {
    var text = new StringBuilder();
    for (var certificate : certificates) {
      text.append(pem("CERTIFICATE", certificate.getEncoded()));
    }
    return text.toString();
  }

  private static String pem(String label, byte[] bytes) {
    var body = Base64.getMimeEncoder(64, new byte[] {'\n'}).encodeToString(bytes);
    return "-----BEGIN " + label + "-----\n" + body + "\n-----END " + label + "-----\n";
  }
}
