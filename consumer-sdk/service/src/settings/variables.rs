//! Parses the environment variables.

use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use tenure_identity::{Credentials, read_authorities, read_key_pair};
use tenure_kafka::ServiceProperties;
use tenure_sdk::Limits;
use tenure_sdk::consumer::TruncationPolicy;
use tenure_sdk::lease::LeaseCheck;
use tenure_sdk::model::{LabelName, LeaseSettings, LoadSettings, LoadUnit, Takeover};
use tenure_sdk::sink::{Login, Secret};
use tenure_sdk::source::{ReadAhead, ResetPolicy};

use super::Settings;

/// Also refuses `1M`, which means a month.
const DURATION_MAX: Duration = Duration::from_secs(24 * 60 * 60);

const BYTES_PER_BATCH_RECORD: usize = 8 * 1024;

type Setter = fn(&mut Settings, &str) -> Result<()>;

/// Builds the table from rows of the form `NAME => field = value`, with several assignments separated by semicolons.
macro_rules! variables {
    (|$text:ident| $($name:literal => $($($field:ident).+ = $value:expr);+,)*) => {
        &[$(($name, |settings, $text| {
            $(settings.$($field).+ = $value;)+
            Ok(())
        }),)*]
    };
}

const VARIABLES: &[(&str, Setter)] = variables! { |text|
    "DATABASE_URL" => database_url = Some(text.into()),
    "KAFKA_CONFIG" => kafka_file = Some(file_name(text)?.into()),
    "KAFKA_BOOTSTRAP" => kafka.bootstrap = text.into(),
    "TENURE_COORDINATORS" => coordinators = text.split(',').map(coordinator).collect::<Result<_>>()?,
    "TENURE_LOCAL" => local = switch(text)?,
    "TENURE_INSTANCE_ID" => instance_id = Some(text.parse()?),
    "TENURE_LABELS" => labels = text.split(',').map(label).collect::<Result<_>>()?,
    "TENURE_HTTP_LISTEN" => http_listen = Some(listen_address(text)?),
    "TENURE_LEASE_TTL" => lease = LeaseSettings::for_ttl(duration(text)?.as_millis().try_into()?).validate()?; has_lease_ttl = true,
    "TENURE_LEASE_CHECK" => lease_check = if switch(text)? { LeaseCheck::On } else { LeaseCheck::Off },
    "TENURE_RESET_POLICY" => reset_policy = reset_policy(text)?; default_reset_policy = None,
    "TENURE_SUCCEEDS" => succeeds = Some(text.into()),
    "TENURE_SETTLING_PERIOD" => settling_period = duration(text)?,
    "TENURE_MIRROR" => mirror = Some(text.into()),
    "TENURE_BATCH_RECORDS" => batch = batch_of(number(text, 1..=1_000_000)?.try_into()?),
    "TENURE_BATCH_BYTES" => batch.bytes = number(text, 1..=u32::MAX)?.try_into()?,
    "TENURE_BATCH_WAIT" => batch.wait = duration(text)?,
    "TENURE_TRANSACTION_PER_MESSAGE" => transaction_per_message = switch(text)?,
    "TENURE_ONE_AT_A_TIME" => one_at_a_time = switch(text)?; parallel_partitions = !switch(text)?,
    "TENURE_SHARED_TRANSACTIONS" => shared_transactions = switch(text)?,
    "TENURE_CONNECTIONS_MAX" => connections_max = number(text, 2..=1000)?.try_into()?; has_connections_max = true,
    "TENURE_CALL_DEADLINE" => call_deadline = Some(deadline(text)?),
    "TENURE_IDLE_IN_TRANSACTION_TIMEOUT" => idle_in_transaction_timeout = duration(text)?; has_idle_timeout = true,
    "TENURE_DEAD_LETTERS_IN_A_ROW" => dead_letters_in_a_row = number(text, 0..=u32::MAX)?,
    "TENURE_DEAD_LETTER_TOPIC" => dead_letter_topic = Some(text.parse()?),
    "TENURE_ATTEMPTS_MAX" => attempts_max = number(text, 1..=u32::MAX)?,
    "TENURE_REPORT_REASONS" => report_reasons = switch(text)?,
    "TENURE_REPORT_RECORDS" => report_records = switch(text)?,
    "TENURE_SECOND_OPINION" => second_opinion = switch(text)?,
    "TENURE_STARTUP_TIMEOUT" => startup_timeout = duration(text)?,
    "TENURE_SHUTDOWN_TIMEOUT" => shutdown_timeout = duration(text)?,
    "TENURE_CLIENT_NAME" => consumer.client = Some(text.into()),
    "TENURE_TAKEOVER" => consumer.takeover = Some(choice(text, [("lease", Takeover::Lease), ("fence", Takeover::Fence)])?),
    "TENURE_CONTINUE_FOR" => consumer.continue_for = Some(duration(text)?),
    "TENURE_RETURNING_WITHIN" => consumer.returning_within = Some(duration(text)?),
    "TENURE_WEIGHT" => consumer.weight = Some(number(text, 1..=20)?),
    "TENURE_PARTITIONS_MAX" => consumer.partitions_max = Some(number(text, 1..=u32::MAX)?),
    "TENURE_BALANCE_BY" => consumer.load = Some(load(text)?),
    "TENURE_CO_PARTITIONED" => consumer.co_partitioned = Some(text.split(',').map(|name| name.trim().parse()).collect::<Result<_, _>>()?),
    "TENURE_ON_TRUNCATION" => consumer.on_truncation = Some(choice(text, [("stop", TruncationPolicy::Stop), ("rewind", TruncationPolicy::Rewind)])?),
    "TENURE_READ_AHEAD_RECORDS" => consumer.read_ahead = Some(ReadAhead { records: number(text, 1..=1_000_000)?.try_into()?, ..ReadAhead::default() }),
    "TENURE_ACQUIRE_DEADLINE" => consumer.acquire_deadline = Some(duration(text)?),
    "TENURE_TOPICS_INTERVAL" => consumer.topics_interval = Some(duration(text)?),
    "TENURE_COMMIT_INTERVAL" => consumer.commit_interval = Some(duration(text)?),
};

const LOGIN: [&str; 3] =
    ["DATABASE_USER_FILE", "DATABASE_PASSWORD_FILE", "DATABASE_PASSWORD_COMMAND"];
const CREDENTIALS: [&str; 4] =
    ["TENURE_AUTHORITY", "TENURE_CERTIFICATE", "TENURE_KEY", "TENURE_TOKEN_FILE"];

pub(super) fn names() -> impl Iterator<Item = &'static str> {
    VARIABLES.iter().map(|(name, _)| *name).chain(LOGIN).chain(CREDENTIALS)
}

pub(super) fn read(
    mut settings: Settings,
    lookup: &dyn Fn(&str) -> Option<String>,
) -> Result<Settings> {
    let get = |name: &str| Some(lookup(name)?.trim().to_owned()).filter(|text| !text.is_empty());
    let mut problems = Vec::new();

    for (name, set) in VARIABLES {
        if let Some(Err(error)) = get(name).map(|text| set(&mut settings, &text)) {
            problems.push(format!("{name}: {error}"));
        }
    }

    if let Err(error) = read_kafka_file(&mut settings, &get) {
        problems.push(format!("KAFKA_CONFIG: {error}"));
    }

    match credentials(&get) {
        Ok(credentials) => settings.credentials = credentials,
        Err(error) => problems.push(format!("{error:#}")),
    }

    match database_login(&get) {
        Ok(login) => settings.database_login = login,
        Err(error) => problems.push(format!("{error:#}")),
    }

    ensure!(problems.is_empty(), "invalid settings:\n  {}", problems.join("\n  "));
    Ok(settings)
}

/// The limits of a batch of up to `records`. A service that asks for more records also gets the bytes for them.
fn batch_of(records: usize) -> Limits {
    let bytes = Limits::DEFAULT.bytes.max(records.saturating_mul(BYTES_PER_BATCH_RECORD));
    Limits { records, bytes, ..Limits::DEFAULT }
}

/// The other variables take precedence over the file.
fn read_kafka_file(settings: &mut Settings, get: &dyn Fn(&str) -> Option<String>) -> Result<()> {
    let Some(file) = &settings.kafka_file else { return Ok(()) };
    let brokers = settings.set_kafka(ServiceProperties::from_file(Path::new(file))?, get)?;
    if !brokers.is_empty() {
        settings.kafka.bootstrap = brokers;
    }
    Ok(())
}

fn database_login(get: &dyn Fn(&str) -> Option<String>) -> Result<Login> {
    let [user, file, command] = LOGIN.map(get);
    let mut login = Login::default();

    if let Some(user) = user {
        secret_file(&user).context("DATABASE_USER_FILE")?;
        login = login.user(Secret::file(user));
    }

    match (file, command) {
        (Some(_), Some(_)) => {
            bail!("set only one of DATABASE_PASSWORD_FILE and DATABASE_PASSWORD_COMMAND")
        }
        (Some(file), None) => {
            secret_file(&file).context("DATABASE_PASSWORD_FILE")?;
            Ok(login.password(Secret::file(file)))
        }
        (None, Some(command)) => Ok(login.password(Secret::command(command))),
        (None, None) => Ok(login),
    }
}

fn credentials(get: &dyn Fn(&str) -> Option<String>) -> Result<Option<Credentials>> {
    let [authority, certificate, key, token] = CREDENTIALS.map(get);
    let Some(authority) = authority else {
        let has_identity = certificate.or(key).or(token).is_some();
        ensure!(
            !has_identity,
            "a certificate or token requires TLS: set TENURE_AUTHORITY to the CA file"
        );
        return Ok(None);
    };

    read_authorities(Path::new(&authority)).context("TENURE_AUTHORITY")?;
    let mut credentials = Credentials::new(authority);

    ensure!(certificate.is_some() == key.is_some(), "set both TENURE_CERTIFICATE and TENURE_KEY");
    if let Some((certificate, key)) = certificate.zip(key) {
        file_name(&certificate).context("TENURE_CERTIFICATE")?;
        secret_file(&key).context("TENURE_KEY")?;
        read_key_pair(Path::new(&certificate), Path::new(&key)).context("TENURE_CERTIFICATE")?;
        credentials = credentials.certificate(certificate, key);
    }

    if let Some(token) = token {
        secret_file(&token).context("TENURE_TOKEN_FILE")?;
        credentials = credentials.token(token);
        credentials.authorization().context("TENURE_TOKEN_FILE")?;
    }
    Ok(Some(credentials))
}

/// Refuses a file's content in place of its name, because the error for a missing file quotes the name.
fn file_name(text: &str) -> Result<&str> {
    let is_content = text.contains(['=', '\n', '{']) || text.contains("-----");
    ensure!(!is_content || Path::new(text).exists(), "set the name of a file, not its content");
    Ok(text)
}

/// A token or a key may look like any file name, so the error never quotes it.
fn secret_file(text: &str) -> Result<()> {
    ensure!(Path::new(text).exists(), "no such file; set the name of a file, not its content");
    Ok(())
}

fn coordinator(text: &str) -> Result<String> {
    let (host, port) = text.trim().rsplit_once(':').unwrap_or_default();
    let is_host = !host.is_empty() && (!host.contains(':') || host.ends_with(']'));
    ensure!(
        is_host && port.parse::<u16>().is_ok(),
        "{text:?} is not HOST:PORT; separate several by commas"
    );
    Ok(text.trim().to_owned())
}

fn label(text: &str) -> Result<(LabelName, String)> {
    let (name, value) =
        text.split_once('=').with_context(|| format!("{text:?} is not NAME=VALUE"))?;
    Ok((name.trim().parse()?, value.trim().to_owned()))
}

fn listen_address(text: &str) -> Result<SocketAddr> {
    text.parse().with_context(|| format!("{text:?} is not IP:PORT, such as 0.0.0.0:8080"))
}

fn duration(text: &str) -> Result<Duration> {
    let parsed = humantime::parse_duration(text).ok().filter(|parsed| *parsed <= DURATION_MAX);
    parsed.with_context(|| {
        format!("{text:?} is not a duration of up to 24h, such as 500ms, 30s or 2m")
    })
}

/// Elsewhere, 0 often means no limit.
fn deadline(text: &str) -> Result<Duration> {
    let parsed = duration(text).ok().filter(|parsed| *parsed >= Duration::from_millis(100));
    parsed.with_context(|| {
        format!("{text:?} is not a duration from 100ms to 24h, such as 30s or 20m")
    })
}

fn number(text: &str, range: RangeInclusive<u32>) -> Result<u32> {
    let parsed = text.parse().ok().filter(|parsed| range.contains(parsed));
    parsed.with_context(|| {
        format!("{text:?} is not a number from {} to {}", range.start(), range.end())
    })
}

fn switch(text: &str) -> Result<bool> {
    match text.to_ascii_lowercase().as_str() {
        "on" | "true" | "yes" | "1" => Ok(true),
        "off" | "false" | "no" | "0" => Ok(false),
        _ => bail!("{text:?} is neither on nor off"),
    }
}

fn choice<T: Copy>(text: &str, choices: [(&str, T); 2]) -> Result<T> {
    let [(one, _), (other, _)] = choices;
    let found = choices.iter().find(|(name, _)| name.eq_ignore_ascii_case(text));
    Ok(found.with_context(|| format!("{text:?} is neither {one} nor {other}"))?.1)
}

fn load(text: &str) -> Result<LoadSettings> {
    let unit = choice(text, [("count", LoadUnit::Count), ("records", LoadUnit::Records)])?;
    Ok(LoadSettings { unit, ..LoadSettings::default() })
}

fn reset_policy(text: &str) -> Result<ResetPolicy> {
    match text.to_ascii_lowercase().as_str() {
        "earliest" => Ok(ResetPolicy::Earliest),
        "latest" => Ok(ResetPolicy::Latest),
        "none" => Ok(ResetPolicy::Fail),
        _ => bail!("{text:?} is not earliest, latest or none"),
    }
}
