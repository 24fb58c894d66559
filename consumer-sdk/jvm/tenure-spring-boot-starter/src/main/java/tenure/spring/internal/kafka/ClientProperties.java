package tenure.spring.internal.kafka;

import java.util.Set;
import tenure.spring.internal.support.Classification;

/** The treatment of every property of Kafka's consumer and producer. */
public final class ClientProperties {
  /** Tenure's own option of a listener, which neither a client nor the other listeners get. */
  public static final String PARALLEL_KEYS = "tenure.parallel-keys";

  /** The starter applies these itself. */
  private static final String BY_STARTER =
"""
auto.offset.reset group.id interceptor.classes key.deserializer
max.poll.interval.ms max.poll.records value.deserializer
""";

  /** Tenure's client takes these, although with another meaning. */
  private static final Set<String> PASSED_DIFFERENT =
      Set.of("allow.auto.create.topics", "ssl.cipher.suites", "ssl.enabled.protocols");

  private static final Set<String> NOT_PASSED = Classification.split(BY_STARTER);

  /** Of a listener's consumer. */
  public static final Classification CONSUMER =
      new Classification("the consumer's ")
          .honored(BY_STARTER)
          .honored(
"""
bootstrap.servers check.crcs client.dns.lookup client.id client.rack
connections.max.idle.ms enable.metrics.push fetch.max.bytes fetch.max.wait.ms
fetch.min.bytes isolation.level max.partition.fetch.bytes metadata.max.age.ms
metadata.recovery.rebootstrap.trigger.ms metadata.recovery.strategy
reconnect.backoff.max.ms reconnect.backoff.ms request.timeout.ms
retry.backoff.max.ms retry.backoff.ms security.protocol
socket.connection.setup.timeout.ms ssl.endpoint.identification.algorithm
ssl.key.password ssl.keystore.certificate.chain ssl.keystore.key
ssl.keystore.location ssl.keystore.password ssl.keystore.type
ssl.truststore.certificates ssl.truststore.location ssl.truststore.password
ssl.truststore.type
""")
          // Buffers, timers and statistics of the Java client, and Kafka's group protocols.
          .harmless(
"""
auto.commit.interval.ms auto.include.jmx.reporter bootstrap.resolve.timeout.ms
default.api.timeout.ms group.protocol internal.leave.group.on.close
internal.throw.on.fetch.stable.offset.unsupported metadata.cluster.check.enable
metrics.num.samples metrics.recording.level metrics.sample.window.ms
receive.buffer.bytes send.buffer.bytes share.acknowledgement.mode
share.acquire.mode socket.connection.setup.timeout.max.ms
""")
          // Details of a login that is either refused below, or replaced by a token source.
          .harmless(
"""
sasl.kerberos.kinit.cmd sasl.kerberos.min.time.before.relogin
sasl.kerberos.service.name sasl.kerberos.ticket.renew.jitter
sasl.kerberos.ticket.renew.window.factor sasl.login.connect.timeout.ms
sasl.login.read.timeout.ms sasl.login.refresh.buffer.seconds
sasl.login.refresh.min.period.seconds sasl.login.refresh.window.factor
sasl.login.refresh.window.jitter sasl.login.retry.backoff.max.ms
sasl.login.retry.backoff.ms sasl.oauthbearer.allow.unverified.audience
sasl.oauthbearer.allow.unverified.issuer sasl.oauthbearer.assertion.algorithm
sasl.oauthbearer.assertion.claim.aud sasl.oauthbearer.assertion.claim.exp.seconds
sasl.oauthbearer.assertion.claim.iss sasl.oauthbearer.assertion.claim.jti.include
sasl.oauthbearer.assertion.claim.nbf.seconds sasl.oauthbearer.assertion.claim.sub
sasl.oauthbearer.assertion.file sasl.oauthbearer.assertion.private.key.file
sasl.oauthbearer.assertion.private.key.passphrase
sasl.oauthbearer.assertion.template.file
sasl.oauthbearer.client.credentials.client.id
sasl.oauthbearer.client.credentials.client.secret
sasl.oauthbearer.clock.skew.seconds sasl.oauthbearer.expected.audience
sasl.oauthbearer.expected.issuer sasl.oauthbearer.header.urlencode
sasl.oauthbearer.jwks.endpoint.refresh.ms
sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms
sasl.oauthbearer.jwks.endpoint.retry.backoff.ms sasl.oauthbearer.jwks.endpoint.url
sasl.oauthbearer.jwt.retriever.class sasl.oauthbearer.jwt.validator.class
sasl.oauthbearer.scope sasl.oauthbearer.scope.claim.name
sasl.oauthbearer.sub.claim.name
""")
          .different(
              "session.timeout.ms heartbeat.interval.ms",
              "does not apply; set tenure.service.lease-ttl instead")
          .different("group.instance.id", "does not apply; set tenure.service.instance-id instead")
          .different(
              "partition.assignment.strategy group.remote.assignor",
              "does not apply, because Tenure assigns the partitions; remove it")
          .different(
              "enable.auto.commit=false",
              "does not apply, because an offset commits with its transaction; remove it")
          .different(
              "allow.auto.create.topics=false",
              "does not keep a missing topic from failing the start; create the topics first")
          .different(
              "exclude.internal.topics=true",
              "does not apply; name such a topic instead of matching it with a pattern")
          .different("metric.reporters", "are not called; export Tenure's meters with Micrometer")
          .different("config.providers", "are not called; use Spring's placeholders")
          .different(
              "ssl.cipher.suites",
              "go to OpenSSL, and limit only TLS 1.2; restrict the suites at the brokers")
          .different(
              "ssl.enabled.protocols=.*TLSv1.3.* ssl.protocol=TLS|TLSv1.3",
              "does not exclude TLS 1.3; restrict the versions at the brokers")
          .different(
"""
security.providers ssl.provider ssl.secure.random.implementation
ssl.keymanager.algorithm=SunX509|PKIX ssl.trustmanager.algorithm=SunX509|PKIX
""",
              "does not apply, because Tenure's client uses OpenSSL; check that your security"
                  + " policy allows that")
          .refused(
              "ssl.engine.factory.class",
              "cannot be called; use an SSL bundle, or a key store and a trust store")
          .refused(
"""
sasl.mechanism=PLAIN|SCRAM-SHA-.*|OAUTHBEARER
sasl.jaas.config=.*(Plain|Scram|OAuthBearer)LoginModule.*
sasl.client.callback.handler.class=org.apache.kafka.*
sasl.login.callback.handler.class=org.apache.kafka.* sasl.login.class
sasl.oauthbearer.token.endpoint.url=file:.*
""",
              "needs Kafka's Java client; use PLAIN or SCRAM, or for OAuth and Amazon MSK add the"
                  + " consumer property tenure.oauth.token.file or tenure.oauth.token.command");

  /** Of a producer whose records the relay sends. Those of the connection are not listed. */
  public static final Classification PRODUCER =
      new Classification("the producer's ")
          .honored("compression.type key.serializer value.serializer")
          // The relay batches and retries on its own, and always waits for all replicas.
          .harmless(
"""
acks batch.size buffer.memory buffer.memory.allocation.strategy
compression.gzip.level compression.lz4.level compression.zstd.level
delivery.timeout.ms enable.idempotence linger.ms max.block.ms
max.in.flight.requests.per.connection metadata.max.idle.ms
partitioner.adaptive.partitioning.enable partitioner.availability.timeout.ms
partitioner.rack.aware retries transaction.timeout.ms
transaction.two.phase.commit.enable
""")
          .different(
              "max.request.size",
              "does not apply to a stored record; set the topic's max.message.bytes")
          .different(
              "interceptor.classes",
              "get no onAcknowledgement for a stored record, and no call from TenureTemplate; move"
                  + " that work to the sending code")
          .different(
              "partitioner.class partitioner.ignore.keys=false",
              "does not apply to a stored record, whose key selects the partition; remove it")
          .different(
              "transactional.id",
              "does not apply to a stored record, which commits with the database; remove it");

  private ClientProperties() {}

  /** Whether Tenure's client gets a consumer property. It then also enforces the refusals. */
  public static boolean isPassed(String name) {
    return switch (CONSUMER.treatment(name).orElse(Classification.Treatment.HONORED)) {
      case HONORED, REFUSED -> !NOT_PASSED.contains(name);
      case DIFFERENT -> PASSED_DIFFERENT.contains(name);
      case HARMLESS -> false;
    };
  }

  /** Whether the relay takes a producer property from the consumer, whose connection it shares. */
  public static boolean isOfConnection(String name) {
    return PRODUCER.treatment(name).isEmpty() && CONSUMER.treatment(name).isPresent();
  }
}
