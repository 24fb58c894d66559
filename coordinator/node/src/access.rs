//! Who may do what at this node.
//!
//! [`tls`] encrypts connections and knows their certificates, [`identity`] is who is at the other end of one,
//! [`permissions`] is the table of what each role may do, [`quotas`] is how much one of them may ask for, [`guard`] asks
//! both for every call, and [`audit`] writes down what was changed and refused. [`forwarded`] carries an identity from a
//! follower to the Raft leader.
//!
//! An identity is looked up once per connection. When the files change, connections of those whose rights changed are
//! ended, so nothing has to be asked again in between.

mod audit;
mod entries;
mod forwarded;
mod guard;
mod identity;
mod permissions;
mod quotas;
mod revoked;
mod tls;

use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use parking_lot::{Mutex, RwLock};
use rustls::ServerConfig;
use tenure_identity::{Connector, Credentials, FileError};

pub(crate) use guard::{Call, admit, guard};
pub use identity::{Caller, Connection, Peer};
use permissions::Table;
pub(crate) use permissions::{is_change, is_forwarded};
use quotas::Quotas;

use crate::blocking::off_thread;
use crate::net::Dial;
use crate::settings::NodeSettings;
use audit::Audit;
use identity::CallerState;

/// How often the files are looked at.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// Room for about 100,000 clients.
const ACCESS_FILE_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// From how long before its end on a node's certificate is warned of.
const EXPIRY_WARNING: Duration = Duration::from_secs(30 * 24 * 3600);

/// How often it is warned of.
const EXPIRY_WARNING_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// Who may come in, and as whom this node goes out. Clones share it.
#[derive(Clone)]
pub(crate) struct Access(Arc<State>);

struct State {
    cluster: String,
    /// Whether callers that are not encrypted may do everything.
    trusts_network: bool,
    /// Nothing: nobody is asked who he is.
    files: Option<Files>,
    current: RwLock<Arc<Current>>,
    /// Whoever is connected.
    callers: Mutex<Vec<Weak<CallerState>>>,
    audit: Audit,
    quotas: Quotas,
}

/// The files that the settings name.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Files {
    authority: PathBuf,
    certificate: PathBuf,
    key: PathBuf,
    access: PathBuf,
}

/// What the files say.
#[derive(Clone, Default)]
struct Current {
    /// The files as they were read.
    contents: [Option<String>; 4],
    /// What was rejected in them.
    errors: Vec<FileError>,
    table: Table,
    /// For clients, who may have no certificate, and for the other nodes.
    tls: Option<(Arc<ServerConfig>, Arc<ServerConfig>)>,
    /// End of this node's certificate.
    expires_at: Option<SystemTime>,
}

impl Access {
    /// Reads the files that the settings name, and goes on looking at them.
    ///
    /// # Errors
    ///
    /// [`FileError`] with the first file that cannot be used.
    pub(crate) fn open(settings: &NodeSettings) -> Result<Self, FileError> {
        let files = match (
            &settings.authority_file,
            &settings.certificate_file,
            &settings.key_file,
            &settings.access_file,
        ) {
            (Some(authority), Some(certificate), Some(key), Some(access)) => Some(Files {
                authority: authority.clone(),
                certificate: certificate.clone(),
                key: key.clone(),
                access: access.clone(),
            }),
            _ => None,
        };
        let current = match &files {
            Some(files) => Current::load(files, &settings.cluster, settings.node)?,
            None => Current::default(),
        };
        let access = Self(Arc::new(State {
            cluster: settings.cluster.clone(),
            trusts_network: settings.trust_network || files.is_none(),
            files,
            current: RwLock::new(Arc::new(current)),
            callers: Mutex::default(),
            audit: Audit::default(),
            quotas: Quotas::new(settings.limits.quota()),
        }));
        if access.0.files.is_some() {
            tokio::spawn(keep_current(Arc::downgrade(&access.0), settings.node));
        }
        Ok(access)
    }

    fn current(&self) -> Arc<Current> {
        Arc::clone(&self.0.current.read())
    }

    /// How many errors this node found in its access and TLS files.
    pub(crate) fn error_count(&self) -> usize {
        self.current().errors.len()
    }

    /// The digest of the access rules in effect; `None` without an access file.
    pub(crate) fn digest(&self) -> Option<u64> {
        self.0.files.as_ref().map(|_| self.current().table.digest())
    }

    /// How this node reaches the others; nothing: by plain TCP.
    pub(crate) fn dial(&self) -> Option<Dial> {
        let Files { authority, certificate, key, .. } = self.0.files.as_ref()?;
        Some(self.dial_as(Credentials::new(authority).certificate(certificate, key)))
    }

    /// As [`Access::dial`], without an identity: for calls that have their caller's token.
    fn dial_as_nobody(&self) -> Option<Dial> {
        Some(self.dial_as(Credentials::new(&self.0.files.as_ref()?.authority)))
    }

    fn dial_as(&self, credentials: Credentials) -> Dial {
        let connector = Connector::new(credentials)
            .of_cluster(&self.0.cluster)
            .or_plain_text(self.0.trusts_network);
        Arc::new(move |endpoint| endpoint.connect_with_connector_lazy(connector.clone()))
    }

    /// When this node's certificate ends.
    pub(crate) fn expires_at(&self) -> Option<SystemTime> {
        self.current().expires_at
    }

    /// Applies the files if they have changed, and returns whether they had.
    fn reload(&self, node: u64) -> bool {
        let Some(files) = &self.0.files else { return false };
        let previous = self.current();
        let contents = files.contents();
        // A failure may have been transient, or fixed by `chmod`.
        if contents == previous.contents && previous.errors.is_empty() {
            return false;
        }

        // Each part keeps its previous value if it is rejected, and does not hold up the other.
        let mut next = Current { contents, errors: Vec::new(), ..Current::clone(&previous) };
        let table = next.load_table(files, &self.0.cluster);
        let tls = tls::load(&mut next, files, &self.0.cluster, node);
        next.errors.extend(table.err().into_iter().chain(tls.err()));
        if next.contents == previous.contents && next.errors == previous.errors {
            return false;
        }

        let next = Arc::new(next);
        *self.0.current.write() = Arc::clone(&next);
        self.end_changed(&next.table);
        next.log_errors();
        if next.errors.is_empty() {
            tracing::info!("certificates and permissions were read again");
        }
        true
    }

    /// Ends the connections of those who may do something else now than when they came.
    fn end_changed(&self, table: &Table) {
        let mut callers = self.0.callers.lock();
        callers.retain(|caller| {
            let Some(caller) = caller.upgrade() else { return false };
            let stays = caller.is_unchanged(table);
            if !stays {
                caller.end();
            }
            stays
        });
    }
}

/// Reads the files again whenever they change, as long as the node is there.
async fn keep_current(state: Weak<State>, node: u64) {
    let mut warned_at: Option<SystemTime> = None;
    loop {
        let Some(access) = state.upgrade().map(Access) else { return };
        let Some(files) = &access.0.files else { return };
        access.0.audit.tell_repeated();
        access.0.callers.lock().retain(|caller| caller.strong_count() > 0);
        let reloading = access.clone();
        if off_thread(move || reloading.reload(node)).await.unwrap_or(false) {
            warned_at = None;
        }
        let now = SystemTime::now();
        let is_due = warned_at.is_none_or(|last| {
            now.duration_since(last).is_ok_and(|ago| ago > EXPIRY_WARNING_INTERVAL)
        });
        if let Some(end) = access.expires_at()
            && is_due
            && end < now + EXPIRY_WARNING
        {
            let days_left = end.duration_since(now).unwrap_or_default().as_secs() / 86_400;
            let file = files.certificate.display();
            tracing::warn!(%file, days_left, "the certificate of this node ends: `tenure certs node` makes the next one");
            warned_at = Some(now);
        }
        drop(access);
        tokio::time::sleep(LOOK_INTERVAL).await;
    }
}

impl Current {
    /// Reads the files at the start, when there is nothing to fall back on.
    fn load(files: &Files, cluster: &str, node: u64) -> Result<Self, FileError> {
        let mut current = Self { contents: files.contents(), ..Self::default() };
        tls::load(&mut current, files, cluster, node)?;
        current.load_table(files, cluster)?;

        current.log_errors();
        Ok(current)
    }

    /// Replaces the table. If the whole file is rejected, adds the revocations to the previous table.
    fn load_table(&mut self, files: &Files, cluster: &str) -> Result<(), FileError> {
        let in_file = |problem| FileError { path: files.access.clone(), problem };
        let text = tenure_text::read_up_to(&files.access, ACCESS_FILE_BYTES_MAX)?;

        let parsed = self.table.reload(&text).map(|(table, errors)| {
            self.table = table;
            self.errors.extend(errors.into_iter().map(in_file));
        });
        self.errors.extend(self.table.revoke(&text, cluster).into_iter().map(in_file));
        parsed.map_err(in_file)
    }

    fn log_errors(&self) {
        for error in &self.errors {
            tracing::warn!(%error, "a security setting was rejected and is not in effect");
        }
    }
}

impl Files {
    fn contents(&self) -> [Option<String>; 4] {
        [
            tenure_text::read_lossy(&self.authority).ok(),
            tenure_text::read_lossy(&self.certificate).ok(),
            tenure_text::read(&self.key).ok(),
            tenure_text::read_up_to(&self.access, ACCESS_FILE_BYTES_MAX).ok(),
        ]
    }
}
