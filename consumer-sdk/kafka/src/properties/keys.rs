//! Property names of the Java client.

/// Other names of librdkafka's properties.
pub(super) const RENAMED: [(&str, &str); 4] = [
    ("metadata.broker.list", "bootstrap.servers"),
    ("sasl.mechanisms", "sasl.mechanism"),
    ("fetch.max.wait.ms", "fetch.wait.max.ms"),
    ("max.request.size", "message.max.bytes"),
];

/// Prefixes of properties that configure parts of the Java client which have no counterpart.
const IGNORED: &[&str] = &[
    "auto.include.jmx.reporter",
    "auto.register.schemas",
    "basic.auth.",
    "bearer.auth.",
    "buffer.memory",
    "default.api.timeout.ms",
    "exclude.internal.topics",
    "interceptor.classes",
    "key.deserializer",
    "key.serializer",
    "max.block.ms",
    "metadata.max.idle.ms",
    "metric.reporters",
    "metrics.",
    "receive.buffer.bytes",
    "sasl.login.connect.",
    "sasl.login.read.",
    "sasl.login.refresh.",
    "sasl.login.retry.",
    "schema.registry.",
    "send.buffer.bytes",
    "socket.connection.setup.timeout.max.ms",
    "specific.avro.reader",
    "ssl.enabled.protocols",
    "ssl.keymanager.algorithm",
    "ssl.protocol",
    "ssl.secure.random.implementation",
    "ssl.trustmanager.algorithm",
    "use.latest.version",
    "value.deserializer",
    "value.serializer",
];

/// Prefixes of security properties that only the Java client has.
const JAVA_SECURITY: [&str; 4] =
    ["sasl.jaas.", "ssl.truststore.", "ssl.keystore.type", "ssl.keystore.key"];

pub(super) fn is_ignored(key: &str) -> bool {
    IGNORED.iter().any(|prefix| key.starts_with(prefix))
}

/// Whether a line shows that the file was written for the Java client.
pub(super) fn is_java_only(line: &str) -> bool {
    JAVA_SECURITY.iter().any(|prefix| line.starts_with(prefix))
}
