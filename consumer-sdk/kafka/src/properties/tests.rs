use super::*;

fn translated(text: &str) -> Vec<String> {
    let settings = KafkaSettings::from_properties(text).unwrap();
    settings.extra.iter().map(|(key, value)| format!("{key}={value}")).collect()
}

#[test]
fn java_file_is_translated_with_any_line_ending() {
    let text = r#"bootstrap.servers = a\:9092,\
    b\:9092
! A comment is not continued \
client.id: billing
security.protocol SASL_SSL
sasl.mechanism=PLAIN
sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required \
    username='zo\u00eb' \
    password = "a b;=\\"\\\\#";
ssl.endpoint.identification.algorithm=
group.id=billing
value.deserializer=org.example.Orders
"#;
    for ending in ["\n", "\r\n", "\r"] {
        let text = format!("\u{feff}{}", text.replace('\n', ending));
        let settings = KafkaSettings::from_properties(&text).unwrap();
        assert_eq!((&*settings.bootstrap, &*settings.client_id), ("a:9092,b:9092", "billing"));
        assert_eq!(
            translated(&text),
            [
                "sasl.mechanism=PLAIN",
                r#"sasl.password=a b;="\#"#,
                "sasl.username=zoë",
                "security.protocol=SASL_SSL",
                "ssl.endpoint.identification.algorithm=none",
            ]
        );
    }
}

#[test]
fn backslashes_in_librdkafka_credentials_are_literal() {
    let lines = [r"sasl.password=a\n=b\", r"sasl.username=CORP\user"];
    assert_eq!(translated(&lines.join("\n")), lines);
}

#[test]
fn comment_may_be_latin1_but_a_password_may_not() {
    let read = |bytes: &[u8]| {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, bytes).unwrap();
        KafkaSettings::from_file(&file)
    };

    let commented = read(b"# f\xfcr Produktion\nsasl.password=caf\xc3\xa9").unwrap();
    assert_eq!(commented.extra["sasl.password"], "café");

    let error = read(b"sasl.password=caf\xe9").unwrap_err();
    assert_eq!(error.problems(), ["sasl.password: the value is not UTF-8: save the file as UTF-8"]);
}

#[test]
fn all_problems_are_listed_without_secrets() {
    let text = "s3cret\n\
        S3cretKeyTail==\n\
        sasl.pasword=s3cret\n\
        security.protocol=TLS\n\
        sasl.jaas.config=PlainLoginModule required password=\"s3cret;\n\
        sasl.oauthbearer.token.endpoint.url=https://user:s3cret@login.example/token\n\
        ssl.key.location=-----BEGIN PRIVATE KEY-----s3cret\n\
        ssl.truststore.location=/nonexistent/trust.jks\n";
    let error = KafkaSettings::from_properties(text).unwrap_err();

    assert_eq!(error.problems().len(), text.lines().count(), "{error}");
    assert!(!format!("{error} {error:?}").contains("3cret"), "{error}");
}
