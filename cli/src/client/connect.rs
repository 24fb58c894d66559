//! Where the cluster is, and who asks: from the command line, a context or the environment.

use std::path::PathBuf;

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches};
use tenure_identity::{read_authorities, read_key_pair};
use tenure_sdk::session::Credentials;

use super::contexts::{self, Context};

/// Help heading of the connection flags.
pub(crate) const CONNECTION: &str = "Connection options";

/// Where a node listens that was told nothing.
const USUAL_ADDRESS: &str = "127.0.0.1:7400";

pub(crate) const CONTEXT_RULES: &str = "\
Precedence: flags, then the context named by --context, then environment variables, then the current context. \
If a flag or a variable gives an address, the current context and its credentials are ignored.";

/// How to reach the cluster.
#[derive(Clone, Debug)]
pub(crate) struct ConnectArgs {
    /// Client addresses; at least one.
    pub(crate) coordinators: Vec<String>,
    /// Nothing: connections are not encrypted.
    pub(crate) credentials: Option<Credentials>,
}

/// The arguments themselves.
#[derive(Clone, Debug, Args)]
struct Given {
    /// Saved context to use; see `tenure context --help`.
    #[arg(long, global = true, help_heading = CONNECTION, env = "TENURE_CONTEXT", value_name = "NAME")]
    context: Option<String>,
    /// Addresses of coordinator nodes, as comma-separated HOST:PORT. Default: the current context, or 127.0.0.1:7400.
    #[arg(
        long,
        global = true, help_heading = CONNECTION,
        short = 'c',
        env = "TENURE_COORDINATORS",
        value_delimiter = ',',
        value_parser = node_address
    )]
    coordinators: Vec<String>,
    /// CA certificate (PEM). Enables TLS.
    #[arg(long, global = true, help_heading = CONNECTION, env = "TENURE_AUTHORITY", value_name = "FILE")]
    authority: Option<PathBuf>,
    /// Client certificate (PEM).
    #[arg(long, global = true, help_heading = CONNECTION, env = "TENURE_CERTIFICATE", value_name = "FILE", requires = "key")]
    certificate: Option<PathBuf>,
    /// Private key of the client certificate (PEM).
    #[arg(long, global = true, help_heading = CONNECTION, env = "TENURE_KEY", value_name = "FILE", requires = "certificate")]
    key: Option<PathBuf>,
    /// File with a token, instead of a client certificate.
    #[arg(long, global = true, help_heading = CONNECTION, env = "TENURE_TOKEN_FILE", value_name = "FILE")]
    token_file: Option<PathBuf>,
}

impl Given {
    /// What came from `source` alone.
    fn given_by(&self, matches: &ArgMatches, source: ValueSource) -> Context {
        let is_meant = |name: &str| matches.value_source(name) == Some(source);
        let file = |name: &str, file: &Option<PathBuf>| file.clone().filter(|_file| is_meant(name));
        // A certificate may be an argument, and its key a variable: they are one identity.
        let is_pair_meant = is_meant("certificate") || is_meant("key");
        let pair = |file: &Option<PathBuf>| file.clone().filter(|_file| is_pair_meant);
        Context {
            coordinators: match is_meant("coordinators") {
                true => self.coordinators.clone(),
                false => Vec::new(),
            },
            authority: file("authority", &self.authority),
            certificate: pair(&self.certificate),
            key: pair(&self.key),
            token_file: file("token_file", &self.token_file),
        }
    }

    /// Puts together what counts; see [`CONTEXT_RULES`].
    fn resolve(&self, matches: &ArgMatches) -> Result<Context, String> {
        let arguments = self.given_by(matches, ValueSource::CommandLine);
        let named = self.context.as_deref().filter(|name| !name.is_empty());
        if let Some(name) = named
            && matches.value_source("context") == Some(ValueSource::CommandLine)
        {
            return Ok(arguments.or(contexts::find(name)?));
        }
        let given = arguments.or(self.given_by(matches, ValueSource::EnvVariable));
        // An empty variable stands for no context.
        if !given.coordinators.is_empty() || self.context.as_deref() == Some("") {
            return Ok(given);
        }
        Ok(match named {
            Some(name) => given.or(contexts::find(name)?),
            None => given.or(contexts::in_use()?.unwrap_or_default()),
        })
    }
}

impl ConnectArgs {
    fn new(found: Context) -> Result<Self, String> {
        let Context { mut coordinators, authority, certificate, key, token_file } = found;
        if coordinators.is_empty() {
            coordinators.push(USUAL_ADDRESS.to_owned());
        }
        let Some(authority) = authority else {
            return match certificate.or(token_file) {
                None => Ok(Self { coordinators, credentials: None }),
                Some(file) => Err(format!(
                    "{} requires TLS: pass the CA certificate with --authority FILE",
                    file.display()
                )),
            };
        };
        read_authorities(&authority).map_err(|error| error.to_string())?;
        let mut credentials = Credentials::new(authority);
        match (certificate, key) {
            (Some(certificate), Some(key)) => {
                read_key_pair(&certificate, &key).map_err(|error| error.to_string())?;
                credentials = credentials.certificate(certificate, key);
            }
            (None, None) => {}
            (Some(half), None) | (None, Some(half)) => {
                return Err(format!(
                    "{} is one half: give --certificate and --key together",
                    half.display()
                ));
            }
        }
        if let Some(token) = token_file {
            credentials = credentials.token(token);
            credentials.authorization().map_err(|error| error.to_string())?;
        }
        Ok(Self { coordinators, credentials: Some(credentials) })
    }
}

impl Args for ConnectArgs {
    fn augment_args(command: Command) -> Command {
        Given::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Given::augment_args_for_update(command)
    }
}

impl FromArgMatches for ConnectArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let given = Given::from_arg_matches(matches)?;
        let found = given.resolve(matches).and_then(Self::new);
        found.map_err(|message| clap::Error::raw(ErrorKind::ValueValidation, message))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

pub(crate) fn node_address(text: &str) -> Result<String, String> {
    let text = text.trim();
    let parts = text.rsplit_once(':');
    let is_address = parts.is_some_and(|(host, port)| {
        let is_host = !host.is_empty() && (!host.contains(':') || host.ends_with(']'));
        is_host && port.parse::<u16>().is_ok_and(|port| port > 0)
    });
    if is_address {
        Ok(text.to_owned())
    } else {
        Err("write HOST:PORT, for example 127.0.0.1:7400".to_owned())
    }
}
