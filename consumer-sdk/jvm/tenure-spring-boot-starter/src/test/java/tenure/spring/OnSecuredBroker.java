package tenure.spring;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.nio.file.Files;
import java.nio.file.Path;
import java.security.KeyStore;
import java.security.cert.Certificate;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;
import org.apache.kafka.common.acl.AccessControlEntry;
import org.apache.kafka.common.acl.AclBinding;
import org.apache.kafka.common.acl.AclOperation;
import org.apache.kafka.common.acl.AclPermissionType;
import org.apache.kafka.common.resource.PatternType;
import org.apache.kafka.common.resource.ResourcePattern;
import org.apache.kafka.common.resource.ResourceType;
import org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule;
import org.apache.kafka.common.security.oauthbearer.internals.unsecured.OAuthBearerUnsecuredLoginCallbackHandler;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.boot.ssl.pem.PemContent;
import org.springframework.kafka.config.ConcurrentKafkaListenerContainerFactory;

/**
 * Stores and tokens. {@code tests/jvm/spring/secured.rs} runs this class, and provides the broker.
 */
class OnSecuredBroker extends World {
  /** The name in the client certificate, and in the tokens. */
  private static final String USER = "certified";

  private static final Path CERTIFICATES = Path.of(System.getenv("CERTIFICATES"));

  /** Stands in for Amazon's package, with a token that this broker accepts. */
  private static final String SIGNER =
      """
      import os
      class MSKAuthTokenProvider:
          @staticmethod
          def generate_auth_token(region: str) -> tuple[str, int]:
              return os.environ["TOKEN"], 0
      """;

  /** Stands in for Amazon's handler, which Tenure's client cannot load either. */
  public static class Login extends OAuthBearerUnsecuredLoginCallbackHandler {}

  @TempDir Path directory;

  private final List<Process> scripts = new ArrayList<>();

  @AfterEach
  void stopScripts() {
    for (var script : scripts) {
      script.descendants().forEach(ProcessHandle::destroy);
      script.destroy();
    }
  }

  @ParameterizedTest
  @CsvSource({
    "JKS, another password,",
    "PKCS12, password,",
    "PKCS12, password, PBEWithSHA1AndRC2_40"
  })
  void listenerReadsWithJavasStores(String type, String keyPassword, String cipher)
      throws Exception {
    var keys = emptyStore(type);
    var chain = PemContent.load(CERTIFICATES.resolve("client.pem")).getCertificates();
    var key = PemContent.load(CERTIFICATES.resolve("client.key")).getPrivateKey();
    var secret = keyPassword.toCharArray();
    keys.setEntry(
        "client",
        new KeyStore.PrivateKeyEntry(key, chain.toArray(Certificate[]::new)),
        cipher == null
            ? new KeyStore.PasswordProtection(secret)
            : new KeyStore.PasswordProtection(secret, cipher, null));

    var properties = trusting(type, "SSL", "MUTUAL_TLS_BOOTSTRAP");
    properties.put("ssl.keystore.type", type);
    properties.put("ssl.keystore.location", save(keys, "keys"));
    properties.put("ssl.keystore.password", "password");
    properties.put("ssl.key.password", keyPassword);

    readOneRecord(properties, true);
  }

  @Test
  void trustStoreWithoutAReadableCertificateIsRefused() throws Exception {
    var properties = trusting("PKCS12", "SSL", "MUTUAL_TLS_BOOTSTRAP");
    properties.remove("ssl.truststore.password");

    assertThatThrownBy(() -> readOneRecord(properties, true))
        .hasStackTraceContaining("no readable certificate");
  }

  @Test
  void recipeForMskLeavesJavasClientsTheirLogin() throws Exception {
    var properties = recipe();
    properties.put("sasl.mechanism", "OAUTHBEARER");
    properties.put(
        "sasl.jaas.config",
        OAuthBearerLoginModule.class.getName()
            + " required unsecuredLoginStringClaim_sub="
            + USER
            + ";");
    properties.put("sasl.login.callback.handler.class", Login.class.getName());

    readOneRecord(properties, true);
  }

  /** No Java client runs, because the broker lacks this mechanism. */
  @Test
  void recipeForMskReplacesAmazonsOwnMechanism() throws Exception {
    var properties = recipe();
    properties.put("sasl.mechanism", "AWS_MSK_IAM");
    properties.put("sasl.jaas.config", "software.amazon.msk.auth.iam.IAMLoginModule required;");
    properties.put("sasl.client.callback.handler.class", Login.class.getName());

    readOneRecord(properties, false);
  }

  /** Takes the script and the property from the reference. */
  private Map<String, Object> recipe() throws Exception {
    var guide = Files.readString(Path.of("../../docs/reference/spring.md"));
    var blocks = guide.substring(guide.indexOf("## Amazon MSK")).split("```\\w*", -1);
    var property = blocks[3].strip().replace("spring.kafka.consumer.properties.", "").split("=", 2);

    var properties = trusting("JKS", "SASL_SSL", "SASL_BOOTSTRAP");
    properties.put(property[0], property[1].replace("${MSK_TOKEN}", startScript(blocks[1])));
    return properties;
  }

  /**
   * Returns the path that it passes to its application. The stand-in hides an installed package.
   */
  private String startScript(String script) throws Exception {
    Files.writeString(directory.resolve("aws_msk_iam_sasl_signer.py"), SIGNER);
    var application = "echo \"$MSK_TOKEN\"; exec cat";
    var builder = new ProcessBuilder("sh", "-c", script, "entrypoint", "sh", "-c", application);
    builder.environment().put("PYTHONPATH", directory.toString());
    builder.environment().put("TMPDIR", directory.toString());

    var process = builder.redirectError(ProcessBuilder.Redirect.INHERIT).start();
    scripts.add(process);
    var path = process.inputReader(UTF_8).readLine();
    assertThat(path).as("the token file").isNotNull();
    return path;
  }

  private Map<String, Object> trusting(String type, String protocol, String brokersVariable)
      throws Exception {
    var trusted = emptyStore(type);
    trusted.setCertificateEntry(
        "ca", PemContent.load(CERTIFICATES.resolve("ca.pem")).getCertificates().get(0));

    var properties = new HashMap<String, Object>();
    properties.put("bootstrap.servers", System.getenv(brokersVariable));
    properties.put("security.protocol", protocol);
    properties.put("ssl.truststore.type", type);
    properties.put("ssl.truststore.location", save(trusted, "trusted"));
    properties.put("ssl.truststore.password", "password");
    return properties;
  }

  /** With {@code succession}, a Java client looks up the group. */
  private void readOneRecord(Map<String, Object> properties, boolean succession) throws Exception {
    var reading =
        new AccessControlEntry("User:" + USER, "*", AclOperation.READ, AclPermissionType.ALLOW);
    var rules =
        Stream.of(ResourceType.TOPIC, ResourceType.GROUP)
            .map(
                type ->
                    new AclBinding(new ResourcePattern(type, name, PatternType.LITERAL), reading));
    Servers.ADMIN.createAcls(rules.toList()).all().get();
    Servers.createTopic(name, 1);
    send("a");

    var factory = KafkaBeans.factory();
    factory.getConsumerFactory().updateConfigs(properties);
    var context = child(ContainerRefusalTest.Enabled.class, ContainerRefusalTest.Plain.class);
    context.registerBean(
        "kafkaListenerContainerFactory",
        ConcurrentKafkaListenerContainerFactory.class,
        () -> factory);
    refresh(
        context,
        "tenure.listener-groups=*",
        "tenure.service.startup-timeout=2m",
        "tenure.succession=" + succession);

    awaitCommitted(1);
  }

  private String save(KeyStore store, String fileName) throws Exception {
    var file = directory.resolve(fileName);
    try (var output = Files.newOutputStream(file)) {
      store.store(output, "password".toCharArray());
    }
    return file.toString();
  }

  private static KeyStore emptyStore(String type) throws Exception {
    var store = KeyStore.getInstance(type);
    store.load(null, null);
    return store;
  }
}
