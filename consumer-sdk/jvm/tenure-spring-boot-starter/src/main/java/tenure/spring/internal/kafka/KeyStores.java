package tenure.spring.internal.kafka;

import java.io.File;
import java.io.IOException;
import java.nio.file.Files;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.cert.Certificate;
import java.util.Base64;
import java.util.Collections;
import java.util.HexFormat;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.regex.Pattern;
import org.apache.kafka.common.config.SslConfigs;
import org.jspecify.annotations.Nullable;
import org.springframework.boot.ssl.SslBundle;

/** Converts the stores of Kafka's Java client to PEM text, in memory. */
final class KeyStores {
  /**
   * The first bytes of JKS, JCEKS and PKCS#12, in hexadecimal. Java ignores the declared type too.
   */
  private static final Pattern BINARY = Pattern.compile("feedfeed|cececece|308[0-4]");

  /** The identifiers of RC4 and RC2 in PKCS#12, which OpenSSL 3 does not decrypt. */
  private static final Pattern LEGACY_CIPHER = Pattern.compile("060a2a864886f70d010c010[1256]");

  private KeyStores() {}

  /** Throws {@link IllegalArgumentException} if a store is unreadable, as the other methods do. */
  static void addBundle(Map<String, Object> properties, SslBundle bundle) {
    var stores = bundle.getStores();
    var key = bundle.getKey();
    try {
      if (stores.getTrustStore() != null) {
        addTrusted(properties, stores.getTrustStore());
      }
      if (stores.getKeyStore() != null) {
        var password = key.getPassword() == null ? stores.getKeyStorePassword() : key.getPassword();
        addKey(properties, stores.getKeyStore(), key.getAlias(), characters(password));
      }
    } catch (GeneralSecurityException error) {
      throw new IllegalArgumentException("cannot read the SSL bundle of spring.kafka", error);
    }

    var protocols = bundle.getOptions().getEnabledProtocols();
    if (protocols != null) {
      properties.put(SslConfigs.SSL_ENABLED_PROTOCOLS_CONFIG, String.join(",", protocols));
    }
    var ciphers = bundle.getOptions().getCiphers();
    if (ciphers != null) {
      properties.put(SslConfigs.SSL_CIPHER_SUITES_CONFIG, String.join(",", ciphers));
    }
    properties.remove(SslConfigs.SSL_ENGINE_FACTORY_CLASS_CONFIG);
  }

  static void convertTrustStore(Map<String, Object> properties) {
    var location = SslConfigs.SSL_TRUSTSTORE_LOCATION_CONFIG;
    var file = new File(Objects.toString(properties.get(location), "").strip());
    try {
      if (!BINARY.matcher(hexadecimal(file)).lookingAt()) {
        return;
      }

      var store =
          KeyStore.getInstance(
              file, characters(properties.get(SslConfigs.SSL_TRUSTSTORE_PASSWORD_CONFIG)));

      addTrusted(properties, store);
    } catch (IOException | GeneralSecurityException error) {
      throw unreadable(location, error);
    }

    properties.keySet().removeAll(Set.of(location, SslConfigs.SSL_TRUSTSTORE_PASSWORD_CONFIG));
  }

  static void convertKeyStore(Map<String, Object> properties) {
    var location = SslConfigs.SSL_KEYSTORE_LOCATION_CONFIG;
    var file = new File(Objects.toString(properties.get(location), "").strip());
    var storePassword = properties.get(SslConfigs.SSL_KEYSTORE_PASSWORD_CONFIG);
    var keyPassword = properties.get(SslConfigs.SSL_KEY_PASSWORD_CONFIG);
    try {
      // Tenure's client reads PEM and current PKCS#12 itself, and again once the file is renewed.
      var content = hexadecimal(file);
      var isCurrentPkcs12 = content.startsWith("30") && !LEGACY_CIPHER.matcher(content).find();
      if (!BINARY.matcher(content).lookingAt() || isCurrentPkcs12) {
        return;
      }

      var store = KeyStore.getInstance(file, characters(storePassword));
      addKey(
          properties, store, null, characters(keyPassword == null ? storePassword : keyPassword));
    } catch (IOException | GeneralSecurityException error) {
      throw unreadable(location, error);
    }

    properties
        .keySet()
        .removeAll(
            Set.of(
                location,
                SslConfigs.SSL_KEYSTORE_PASSWORD_CONFIG,
                SslConfigs.SSL_KEY_PASSWORD_CONFIG));
  }

  private static void addTrusted(Map<String, Object> properties, KeyStore store)
      throws GeneralSecurityException {
    var certificates = new StringBuilder();
    for (var alias : Collections.list(store.aliases())) {
      var certificate = store.getCertificate(alias);
      if (certificate != null) {
        certificates.append(pem(certificate));
      }
    }

    // The client would trust the certificates of the system instead.
    if (certificates.isEmpty()) {
      throw new GeneralSecurityException("it has no readable certificate");
    }

    properties.put(SslConfigs.SSL_TRUSTSTORE_TYPE_CONFIG, "PEM");
    properties.put(SslConfigs.SSL_TRUSTSTORE_CERTIFICATES_CONFIG, certificates.toString());
  }

  private static void addKey(
      Map<String, Object> properties,
      KeyStore store,
      @Nullable String named,
      char @Nullable [] password)
      throws GeneralSecurityException {
    var alias = named == null ? firstKey(store) : named;
    var key = store.getKey(alias, password);

    properties.put(SslConfigs.SSL_KEYSTORE_TYPE_CONFIG, "PEM");
    properties.put(SslConfigs.SSL_KEYSTORE_KEY_CONFIG, pem("PRIVATE KEY", key.getEncoded()));
    properties.put(
        SslConfigs.SSL_KEYSTORE_CERTIFICATE_CHAIN_CONFIG, pem(store.getCertificateChain(alias)));
  }

  /** An empty location stands for no store. */
  private static String hexadecimal(File file) throws IOException {
    return file.getPath().isEmpty()
        ? ""
        : HexFormat.of().formatHex(Files.readAllBytes(file.toPath()));
  }

  private static char @Nullable [] characters(@Nullable Object password) {
    return password == null ? null : password.toString().toCharArray();
  }

  private static IllegalArgumentException unreadable(String location, Exception error) {
    return new IllegalArgumentException(
        "cannot read its " + location + " (" + error + "); check the file and its passwords",
        error);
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
