//! Certificates and tokens: `tenure certs`.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use std::{fs, io};

use clap::{Args, Subcommand};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, SanType,
};
use rustls::pki_types::DnsName;
use tenure_identity::{CertificateName, Holder, expires_at, fingerprint, hosts, read_certificates};
use tenure_model::GroupId;

use crate::error::Failure;
use crate::files::write;
use crate::render::{line, shown, time};

const DAY: Duration = Duration::from_secs(24 * 3600);
const AUTHORITY_DAYS: u32 = 3_650;
const CERTIFICATE_DAYS: u32 = 365;

/// Clocks of other machines may be behind by so much.
const CLOCK_MARGIN: Duration = Duration::from_secs(3600);

/// Create and inspect certificates and tokens.
#[derive(Debug, Subcommand)]
pub(crate) enum CertsCommand {
    /// Create the certificate authority (CA). Keep its key off the nodes.
    #[command(after_help = "Examples:\n  tenure certs authority --cluster prod")]
    Authority {
        /// Name of the cluster, as in the settings of its nodes.
        #[arg(long, default_value = "tenure")]
        cluster: String,
        /// Add a new CA. The previous ones stay trusted until you remove them from authority.pem.
        #[arg(long)]
        renew: bool,
        #[command(flatten)]
        common: CertsArgs,
    },
    /// Issue or renew the certificate of a node.
    #[command(after_help = "Examples:\n  tenure certs node 1 --host n1.example.com")]
    Node {
        /// Id of the node, as in its settings.
        id: u64,
        /// Host name or IP address of the node. Can be repeated.
        #[arg(long = "host", required = true)]
        hosts: Vec<String>,
        #[command(flatten)]
        common: CertsArgs,
    },
    /// Issue or renew the certificate of a service or a person.
    #[command(after_help = "Examples:\n  tenure certs client billing")]
    Client {
        /// Name, as in the access file of the nodes.
        name: String,
        #[command(flatten)]
        common: CertsArgs,
    },
    /// Create a token and print its entry for the access file.
    #[command(after_help = "Examples:\n  tenure certs token dashboard")]
    Token {
        /// Name, as in the access file of the nodes.
        name: String,
        #[command(flatten)]
        common: CertsArgs,
    },
    /// Show the holder, expiry and fingerprint of a certificate.
    #[command(after_help = "Examples:\n  tenure certs show certs/node-1.pem")]
    Show {
        /// Certificate (PEM).
        file: PathBuf,
    },
}

#[derive(Debug, Args)]
pub(crate) struct CertsArgs {
    /// Directory that holds the CA and receives the new files.
    #[arg(long, default_value = "certs")]
    pub(crate) dir: PathBuf,
    /// Validity in days. Default: 365, or 3650 for a CA.
    #[arg(long, value_parser = clap::value_parser!(u32).range(..=1_000_000))]
    pub(crate) days: Option<u32>,
}

pub(crate) async fn run(command: &CertsCommand) -> Result<(), Failure> {
    match command {
        CertsCommand::Authority { cluster, renew, common } => authority(cluster, *renew, common),
        CertsCommand::Node { id, hosts, common } => {
            let hosts = hosts.iter().map(|host| parse_host(host)).collect::<Result<_, _>>()?;
            signed(Holder::Node(*id), &format!("node-{id}"), hosts, common)
        }
        CertsCommand::Client { name, common } => {
            let name = client_name(name)?;
            signed(Holder::Client(name.to_owned()), name, vec![], common)
        }
        CertsCommand::Token { name, common } => token(client_name(name)?, common),
        CertsCommand::Show { file } => show(file),
    }
}

/// Accepts an IP address or a DNS name, which may start with `*.`.
fn parse_host(host: &str) -> Result<SanType, Failure> {
    if let Ok(address) = host.trim_start_matches('[').trim_end_matches(']').parse() {
        return Ok(SanType::IpAddress(address));
    }

    // A name in a certificate has no trailing dot.
    let name = host.strip_suffix('.').unwrap_or(host);
    let is_valid = DnsName::try_from(name.strip_prefix("*.").unwrap_or(name)).is_ok();
    match name.try_into() {
        Ok(name) if is_valid => Ok(SanType::DnsName(name)),
        Ok(_) | Err(_) => {
            Err(Failure::usage(format!("--host {host:?} is not a host name or an IP address"))
                .next("omit the scheme and the port, and repeat --host for each name"))
        }
    }
}

/// Refuses to replace a certificate or key unless it is known to belong to `name`.
fn check_replaceable(
    certificate: &Path,
    key: &Path,
    name: &CertificateName,
) -> Result<(), Failure> {
    let Some(existing) = [certificate, key].into_iter().find(|file| file.exists()) else {
        return Ok(());
    };

    let owner =
        read_certificates(certificate).ok().and_then(|chain| CertificateName::of(&chain[0]));
    let problem = match owner {
        Some(owner) if owner == *name => return Ok(()),
        Some(owner) => format!("belongs to {owner}, not to {name}"),
        None => format!("exists, and no certificate shows that it belongs to {name}"),
    };
    Err(failed(existing, problem).next("check the name, or choose another name or --dir"))
}

fn failed(path: &Path, error: impl Display) -> Failure {
    Failure::failed(format!("{}: {error}", path.display()))
}

fn client_name(name: &str) -> Result<&str, Failure> {
    if Holder::is_client_name(name) {
        return Ok(name);
    }
    Err(Failure::usage(format!("{name:?} is not a valid client name"))
        .next("use 1 to 249 letters, digits, '.', '_', '-', ':', '@' and '+'"))
}

fn checked(name: &str) -> Result<&str, Failure> {
    match GroupId::new(name) {
        Ok(_) => Ok(name),
        Err(error) => {
            Err(Failure::usage(format!("{name:?} is no name for a certificate: {error}")))
        }
    }
}

/// Lines that all certificates have.
fn params(name: &CertificateName, days: u32) -> Result<CertificateParams, Failure> {
    let uri = name.to_string();
    let uri = uri.as_str().try_into().map_err(|error| Failure::usage(format!("{uri}: {error}")))?;
    let mut params = CertificateParams::default();
    let now = SystemTime::now();
    params.not_before = (now - CLOCK_MARGIN).into();
    params.not_after = (now + DAY * days).into();
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, format!("{} {}", name.cluster, name.holder));
    params.subject_alt_names = vec![SanType::URI(uri)];
    params.use_authority_key_identifier_extension = true;
    Ok(params)
}

fn authority_params(cluster: &str, days: u32) -> Result<CertificateParams, Failure> {
    let name = CertificateName { cluster: cluster.to_owned(), holder: Holder::Authority };
    let mut params = params(&name, days)?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(params)
}

fn authority(cluster: &str, renew: bool, common: &CertsArgs) -> Result<(), Failure> {
    let cluster = checked(cluster)?;
    let (certificate, key_file) = authority_files(common);
    let earlier = match tenure_text::read(&certificate) {
        Ok(earlier) if renew => earlier,
        Ok(_) => {
            let problem = "a CA already exists: pass --renew to add the next one";
            return Err(failed(&certificate, problem));
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
        Err(error) => return Err(Failure::failed(error)),
    };
    if key_file.exists() {
        let name = CertificateName { cluster: cluster.to_owned(), holder: Holder::Authority };
        check_replaceable(&certificate, &key_file, &name)?;
    }
    fs::create_dir_all(&common.dir).map_err(|error| failed(&common.dir, error))?;
    let key = KeyPair::generate().map_err(|error| failed(&key_file, error))?;
    let params = authority_params(cluster, common.days.unwrap_or(AUTHORITY_DAYS))?;
    let made = params.self_signed(&key).map_err(|error| failed(&certificate, error))?;
    write(&key_file, &key.serialize_pem(), 0o600)?;
    write(&certificate, &format!("{}{earlier}", made.pem()), 0o644)?;
    told(&certificate, &key_file);
    line("next: `tenure certs node ID --host HOST`, and keep authority.key off the nodes");
    Ok(())
}

fn authority_files(common: &CertsArgs) -> (PathBuf, PathBuf) {
    (common.dir.join("authority.pem"), common.dir.join("authority.key"))
}

/// Makes the certificate of a node or a client, in place of an earlier one.
fn signed(
    holder: Holder,
    file: &str,
    hosts: Vec<SanType>,
    common: &CertsArgs,
) -> Result<(), Failure> {
    let (authority, authority_key) = authority_files(common);
    let own = read_certificates(&authority).map_err(|error| {
        Failure::usage(format!(
            "{error}\nnext: `tenure certs authority --cluster NAME` makes an authority"
        ))
    })?;
    let Some(CertificateName { cluster, .. }) = CertificateName::of(&own[0]) else {
        return Err(failed(
            &authority,
            "was not made by `tenure certs authority`: see \"External CA\" in docs/reference/access.md",
        ));
    };
    let text = tenure_text::read(&authority_key).map_err(Failure::failed)?;
    let issuer_key = KeyPair::from_pem(&text).map_err(|error| failed(&authority_key, error))?;
    let issuer = Issuer::new(authority_params(&cluster, AUTHORITY_DAYS)?, issuer_key);

    let is_node = matches!(holder, Holder::Node(_));
    let days = common.days.unwrap_or(CERTIFICATE_DAYS);
    let name = CertificateName { cluster, holder };
    let mut params = params(&name, days)?;
    params.subject_alt_names.extend(hosts);
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    if is_node {
        params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
    }
    let (certificate, key_file) =
        (common.dir.join(format!("{file}.pem")), common.dir.join(format!("{file}.key")));
    check_replaceable(&certificate, &key_file, &name)?;
    let key = KeyPair::generate().map_err(|error| failed(&key_file, error))?;
    let made = params.signed_by(&key, &issuer).map_err(|error| failed(&certificate, error))?;
    write(&key_file, &key.serialize_pem(), 0o600)?;
    write(&certificate, &made.pem(), 0o644)?;
    told(&certificate, &key_file);
    Ok(())
}

fn token(name: &str, common: &CertsArgs) -> Result<(), Failure> {
    let file = common.dir.join(format!("{name}.token"));
    let token = format!("{:032x}{:032x}", rand::random::<u128>(), rand::random::<u128>());
    fs::create_dir_all(&common.dir).map_err(|error| failed(&common.dir, error))?;
    write(&file, &format!("{token}\n"), 0o600)?;
    line(format_args!(
        "{} has the token; its line for the access file, at the client {name}:",
        file.display()
    ));
    line(format_args!("tokens = [\"{}\"]", fingerprint(token.as_bytes())));
    Ok(())
}

fn show(file: &Path) -> Result<(), Failure> {
    let certificates =
        read_certificates(file).map_err(|error| Failure::usage(error.to_string()))?;
    for certificate in &certificates {
        let name = CertificateName::of(certificate);
        let name = name.map_or_else(|| "no Tenure identity".to_owned(), |name| name.to_string());
        let end = expires_at(certificate)
            .and_then(|end| end.duration_since(SystemTime::UNIX_EPOCH).ok())
            .map_or(0, |end| end.as_secs() * 1_000);
        line(format_args!("{name}  until {}  {}", time(end), fingerprint(certificate)));
        for host in hosts(certificate) {
            line(format_args!("  host {}", shown(&host)));
        }
    }
    Ok(())
}

fn told(certificate: &Path, key: &Path) {
    line(format_args!("{}  {}", certificate.display(), key.display()));
}
