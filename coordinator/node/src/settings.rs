//! Settings of a node: read from a file, overridden by the caller, refused when they contradict each other.

mod limits;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use tenure_model::limits::NAME_BYTES_MAX;
use tenure_model::{ClusterSettings, Epoch, GroupId, Timestamp};

use crate::leader::proposals::Foundation;

pub use limits::Limits;

/// Most that a settings file may ask for as a length, in milliseconds (one day).
const LENGTH_MS_MAX: u64 = 86_400_000;

/// Longest life of a signed grant, in milliseconds (one year).
const GRANT_TOKEN_TTL_MS_MAX: u64 = 31_536_000_000;

/// Settings of one coordinator node.
///
/// The file is TOML with the names below; an unknown name is refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct NodeSettings {
    /// Id of this node, 1 to 2^63 − 1; never given to a second node. Default 1.
    pub node: u64,
    /// Name of the cluster; nodes of another one are refused. Default `tenure`.
    pub cluster: String,
    /// Folder that belongs to this node alone. Default `tenure-data`.
    pub data_dir: PathBuf,
    /// Where to listen for members and operators. Port 0 takes a free one. Default `127.0.0.1:7400`.
    pub client_listen: SocketAddr,
    /// What members and operators are told to connect to, as `host:port`. Default: `client_listen`.
    pub client_advertised: Option<String>,
    /// Additional host names under which the web UI, the JSON API, metrics and probes respond, such as that of a load
    /// balancer. IP addresses, `localhost` and the advertised host are always accepted. Default: none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub http_hosts: Vec<String>,
    /// Where to listen for the other nodes. Port 0 takes a free one. Default `127.0.0.1:7401`.
    pub raft_listen: SocketAddr,
    /// What the other nodes are told to connect to, as `host:port`. Default: `raft_listen`.
    pub raft_advertised: Option<String>,
    /// Whether everybody who reaches the ports of this node without encryption may use and change the cluster. A node that
    /// listens beyond loopback starts only with this or with the four files below. Default false.
    pub trust_network: bool,
    /// Certificates of the authorities whose word counts, PEM; `tenure certs` makes them all. Default: none, and
    /// connections are not encrypted.
    pub authority_file: Option<PathBuf>,
    /// Certificate of this node, PEM. Default: none.
    pub certificate_file: Option<PathBuf>,
    /// Key of that certificate, PEM; for nobody else to read. Default: none.
    pub key_file: Option<PathBuf>,
    /// Who may do what, TOML. Default: none.
    pub access_file: Option<PathBuf>,
    /// File with the keys of this node's grants, of which the first signs; `tenure signing-key FILE` makes one. Each node
    /// may have its own. Read again when it changes. Default: none, and grants are not signed.
    pub signing_key_file: Option<PathBuf>,
    /// How long a signed grant counts, in milliseconds, 2000 to 31536000000 (a year); its owner gets the next one at half
    /// of it, so give it several heartbeats at least. Default 86400000 (a day).
    pub grant_token_ttl_ms: u64,
    /// The nodes of the cluster, this one among them. Default: this one alone.
    pub peers: Vec<Peer>,
    /// What to do while the data folder is empty. Default `existing`.
    pub start: StartMode,
    /// Epoch of the first grant in a cluster that this node founds. Default: by the clock, above all epochs of any earlier
    /// cluster. Give 1 only where whatever remembers epochs is new as well, as in tests.
    pub first_epoch: Option<u64>,
    /// What a cluster that this node founds begins with. Without meaning afterwards: `tenure cluster settings` shows and
    /// changes what holds.
    pub cluster_settings: ClusterSettings,
    /// Times between the nodes.
    pub raft: RaftLengths,
    /// Sizes of what waits.
    pub queues: Queues,
    /// What callers may take of this node.
    pub limits: Limits,
}

/// One node of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Peer {
    /// Its id.
    pub node: u64,
    /// Where the other nodes reach it, as `host:port`.
    pub raft_address: String,
    /// Where members and operators reach it, as `host:port`.
    pub client_address: String,
}

/// The addresses that a node's settings advertise explicitly, rather than by listening there.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Advertised {
    pub(crate) client_address: Option<String>,
    pub(crate) raft_address: Option<String>,
}

/// What a node with an empty data folder does. Without meaning once it has data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StartMode {
    /// Refuses to start: it would vote with an empty log.
    #[default]
    Existing,
    /// Founds a cluster of exactly the peers.
    Bootstrap,
    /// Waits to be added to the peers' cluster.
    Join,
}

/// Times between the nodes, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct RaftLengths {
    /// How often an idle raft leader is heard. Default 100.
    pub heartbeat_interval_ms: u64,
    /// Shortest time from the end of the raft leader's lease to an election; at least three heartbeats. Default 300.
    pub election_timeout_min_ms: u64,
    /// Longest time from the end of the raft leader's lease to an election, and the lease itself: counted from the last
    /// heartbeat, a raft leader that is gone is replaced after this and `election_timeout_min_ms` at the earliest, and
    /// after twice this at the latest unless votes are split. Default 600.
    pub election_timeout_max_ms: u64,
    /// How long a proposal or a linearizable read may take before its outcome is called unknown. Default 5000.
    pub propose_timeout_ms: u64,
    /// How often the nodes compare their states; costs each of them about as much as a snapshot. Default 300000.
    pub digest_interval_ms: u64,
    /// Size of the log on disk at which a snapshot is written, in MiB, at most [`SNAPSHOT_LOG_MIB_MAX`]. Default 64.
    pub snapshot_log_mib: u64,
}

/// Largest `raft.snapshot_log_mib`: a node that starts reads its log from the newest snapshot on.
pub const SNAPSHOT_LOG_MIB_MAX: u64 = 65_536;

/// Sizes of what waits in a node. More is refused as `OVERLOADED`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Queues {
    /// Commands that wait for an entry. Default 16384.
    pub commands: usize,
    /// Messages that wait for one member to read them; a member that lets more pile up loses its session. Default 256.
    pub session_messages: usize,
    /// Acts of one member under way. Default 128.
    pub session_acts: usize,
}

impl Default for NodeSettings {
    fn default() -> Self {
        Self {
            node: 1,
            cluster: "tenure".to_owned(),
            data_dir: PathBuf::from("tenure-data"),
            client_listen: SocketAddr::from(([127, 0, 0, 1], 7400)),
            client_advertised: None,
            http_hosts: Vec::new(),
            raft_listen: SocketAddr::from(([127, 0, 0, 1], 7401)),
            raft_advertised: None,
            trust_network: false,
            authority_file: None,
            certificate_file: None,
            key_file: None,
            access_file: None,
            signing_key_file: None,
            grant_token_ttl_ms: 86_400_000,
            peers: Vec::new(),
            start: StartMode::default(),
            first_epoch: None,
            cluster_settings: ClusterSettings::default(),
            raft: RaftLengths::default(),
            queues: Queues::default(),
            limits: Limits::default(),
        }
    }
}

impl Default for RaftLengths {
    fn default() -> Self {
        Self {
            heartbeat_interval_ms: 100,
            election_timeout_min_ms: 300,
            election_timeout_max_ms: 600,
            propose_timeout_ms: 5_000,
            digest_interval_ms: 300_000,
            snapshot_log_mib: 64,
        }
    }
}

impl Default for Queues {
    fn default() -> Self {
        Self { commands: 16_384, session_messages: 256, session_acts: 128 }
    }
}

/// Why settings are refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NodeSettingsError {
    /// The text is not TOML, or has an unknown or malformed name.
    #[error("settings cannot be read: {0}")]
    Unreadable(String),
    /// A value is out of range.
    #[error("{setting} is {given}: {allowed}")]
    Range {
        /// Name of the setting.
        setting: &'static str,
        /// What was given.
        given: String,
        /// What is allowed.
        allowed: String,
    },
    /// Two settings contradict each other.
    #[error("{0}")]
    Contradiction(String),
    /// The cluster settings contradict each other, or one is out of range.
    #[error("cluster_settings: {0}")]
    ClusterSettings(#[from] tenure_model::SettingsError),
}

impl NodeSettings {
    /// A single node on free ports of the loopback address that founds its own cluster, with epochs from 1 on.
    ///
    /// The caller sets `data_dir`.
    #[must_use]
    pub fn dev() -> Self {
        Self {
            client_listen: SocketAddr::from(([127, 0, 0, 1], 0)),
            raft_listen: SocketAddr::from(([127, 0, 0, 1], 0)),
            start: StartMode::Bootstrap,
            first_epoch: Some(1),
            ..Self::default()
        }
    }

    /// Reads the text of a settings file. Call [`NodeSettings::validate`] once overrides are in.
    ///
    /// # Errors
    ///
    /// [`NodeSettingsError::Unreadable`] with the place.
    pub fn from_toml(text: &str) -> Result<Self, NodeSettingsError> {
        toml::from_str(text).map_err(|error| {
            let removed = removed_table(text).map(|table| format!("[{table}] {REMOVED_TABLE}"));
            NodeSettingsError::Unreadable(removed.unwrap_or_else(|| error.to_string()))
        })
    }

    /// Checks the settings against each other.
    ///
    /// # Errors
    ///
    /// The first contradiction or value out of range, by name.
    pub fn validate(&self) -> Result<(), NodeSettingsError> {
        self.check_identity()?;
        self.check_files()?;
        self.check_listen()?;
        self.check_http_hosts()?;
        self.check_lengths()?;
        self.limits.validate()?;
        self.cluster_settings.validate()?;
        self.check_peers()
    }

    pub(crate) fn advertised(&self) -> Advertised {
        let own = self.peers.iter().find(|peer| peer.node == self.node).cloned();
        let (client, raft) = own.map(|peer| (peer.client_address, peer.raft_address)).unzip();

        Advertised {
            client_address: self.client_advertised.clone().or(client),
            raft_address: self.raft_advertised.clone().or(raft),
        }
    }

    /// What a cluster begins with that this node founds at `now`.
    pub(crate) fn foundation(&self, now: Timestamp) -> Foundation {
        let chosen = self.first_epoch.and_then(|given| Epoch::new(given).ok());
        let first_epoch = chosen.unwrap_or_else(|| Epoch::first_at(now));
        Foundation { settings: self.cluster_settings, first_epoch }
    }

    fn check_identity(&self) -> Result<(), NodeSettingsError> {
        if self.node == 0 || self.node > i64::MAX as u64 {
            return Err(range("node", self.node, "use 1 to 2^63 − 1"));
        }
        if GroupId::new(&self.cluster).is_err() {
            let allowed =
                format!("use 1 to {NAME_BYTES_MAX} letters, digits, '.', '_', '-' and ':'");
            return Err(range("cluster", format!("{:?}", self.cluster), allowed));
        }
        if let Some(given) = self.first_epoch
            && Epoch::new(given).is_err()
        {
            return Err(range("first_epoch", given, "leave it out, or use 1 to 2^53 − 1"));
        }
        if self.data_dir.as_os_str().is_empty() {
            return Err(range(
                "data_dir",
                "empty",
                "name a directory that belongs to this node alone",
            ));
        }
        Ok(())
    }

    fn check_files(&self) -> Result<(), NodeSettingsError> {
        let files = [
            ("authority_file", &self.authority_file),
            ("certificate_file", &self.certificate_file),
            ("key_file", &self.key_file),
            ("access_file", &self.access_file),
        ];
        let named = files.iter().find(|(_, file)| file.is_some());
        let missing = files.iter().find(|(_, file)| file.is_none());
        if let (Some((named, _)), Some((missing, _))) = (named, missing) {
            let problem =
                format!("{named} is set, and {missing} is not: identities take all four files");
            return Err(NodeSettingsError::Contradiction(problem));
        }
        Ok(())
    }

    fn check_listen(&self) -> Result<(), NodeSettingsError> {
        let ports = [
            ("client", self.client_listen, &self.client_advertised),
            ("raft", self.raft_listen, &self.raft_advertised),
        ];
        for (port, listen, advertised) in ports {
            if !listen.ip().is_loopback() && !self.trust_network && self.access_file.is_none() {
                return Err(NodeSettingsError::Contradiction(format!(
                    "{port}_listen is {listen}, where any client could control the cluster: configure certificates and an \
                     access file (docs/operate/security.md), listen on 127.0.0.1, or set trust_network = true if every \
                     host that reaches that address is trusted"
                )));
            }
            let is_listed = self.peers.iter().any(|peer| peer.node == self.node);
            if listen.ip().is_unspecified() && advertised.is_none() && !is_listed {
                return Err(NodeSettingsError::Contradiction(format!(
                    "{port}_listen is {listen}, which is not a reachable address: set {port}_advertised to host:port"
                )));
            }
        }
        Ok(())
    }

    fn check_http_hosts(&self) -> Result<(), NodeSettingsError> {
        for host in &self.http_hosts {
            if rustls::pki_types::ServerName::try_from(host.as_str()).is_err() {
                let allowed = "use one host name per entry, without scheme, port or wildcard";
                return Err(range("an entry of http_hosts", format!("{host:?}"), allowed));
            }
        }
        Ok(())
    }

    fn check_lengths(&self) -> Result<(), NodeSettingsError> {
        if !(2_000..=GRANT_TOKEN_TTL_MS_MAX).contains(&self.grant_token_ttl_ms) {
            let allowed = format!("use 2000 to {GRANT_TOKEN_TTL_MS_MAX}");
            return Err(range("grant_token_ttl_ms", self.grant_token_ttl_ms, allowed));
        }
        let lengths = [
            ("raft.heartbeat_interval_ms", self.raft.heartbeat_interval_ms),
            ("raft.election_timeout_min_ms", self.raft.election_timeout_min_ms),
            ("raft.election_timeout_max_ms", self.raft.election_timeout_max_ms),
            ("raft.propose_timeout_ms", self.raft.propose_timeout_ms),
            ("raft.digest_interval_ms", self.raft.digest_interval_ms),
            ("queues.commands", self.queues.commands as u64),
            ("queues.session_messages", self.queues.session_messages as u64),
            ("queues.session_acts", self.queues.session_acts as u64),
        ];
        for (setting, given) in lengths {
            if !(1..=LENGTH_MS_MAX).contains(&given) {
                return Err(range(setting, given, format!("use 1 to {LENGTH_MS_MAX}")));
            }
        }
        let log_mib = self.raft.snapshot_log_mib;
        if !(1..=SNAPSHOT_LOG_MIB_MAX).contains(&log_mib) {
            let allowed = format!("use 1 to {SNAPSHOT_LOG_MIB_MAX}");
            return Err(range("raft.snapshot_log_mib", log_mib, allowed));
        }
        self.check_elections()
    }

    fn check_elections(&self) -> Result<(), NodeSettingsError> {
        let RaftLengths { heartbeat_interval_ms: beat, election_timeout_min_ms: min, .. } =
            self.raft;
        let max = self.raft.election_timeout_max_ms;
        let contradiction = if min < beat.saturating_mul(3) {
            format!(
                "raft.election_timeout_min_ms {min} is below three times \
                 raft.heartbeat_interval_ms {beat}: raise it to {}",
                beat.saturating_mul(3)
            )
        } else if max <= min {
            format!(
                "raft.election_timeout_max_ms {max} is not above raft.election_timeout_min_ms {min}"
            )
        } else {
            return Ok(());
        };
        Err(NodeSettingsError::Contradiction(contradiction))
    }

    fn check_peers(&self) -> Result<(), NodeSettingsError> {
        let problem = |text: String| Err(NodeSettingsError::Contradiction(text));
        let mut nodes = BTreeSet::new();
        for peer in &self.peers {
            if !nodes.insert(peer.node) {
                return problem(format!("peers name node {} twice", peer.node));
            }
            for (name, address) in
                [("raft_address", &peer.raft_address), ("client_address", &peer.client_address)]
            {
                if !is_address(address) {
                    return problem(format!(
                        "{name} of peer {} is {address:?}: use host:port",
                        peer.node
                    ));
                }
            }
        }
        for (name, address) in [
            ("client_advertised", &self.client_advertised),
            ("raft_advertised", &self.raft_advertised),
        ] {
            if let Some(address) = address
                && !is_address(address)
            {
                return problem(format!("{name} is {address:?}: use host:port"));
            }
        }
        self.check_own_peer(&nodes)
    }

    /// This node's line among the peers must say what this node advertises.
    fn check_own_peer(&self, nodes: &BTreeSet<u64>) -> Result<(), NodeSettingsError> {
        let problem = |text: String| Err(NodeSettingsError::Contradiction(text));
        if !nodes.is_empty() && !nodes.contains(&self.node) && self.start != StartMode::Join {
            return problem(format!("peers do not name this node, {}", self.node));
        }
        if nodes.is_empty() && self.start == StartMode::Join {
            return problem("start is join, but no peers are named".to_owned());
        }
        let Some(own) = self.peers.iter().find(|peer| peer.node == self.node) else {
            return Ok(());
        };
        let pairs = [
            ("client_advertised", &self.client_advertised, &own.client_address),
            ("raft_advertised", &self.raft_advertised, &own.raft_address),
        ];
        for (name, advertised, listed) in pairs {
            if let Some(advertised) = advertised
                && advertised != listed
            {
                return problem(format!("{name} is {advertised}, but the peers list has {listed}"));
            }
        }
        Ok(())
    }
}

fn range(
    setting: &'static str,
    given: impl std::fmt::Display,
    allowed: impl Into<String>,
) -> NodeSettingsError {
    NodeSettingsError::Range { setting, given: given.to_string(), allowed: allowed.into() }
}

pub(crate) fn is_address(text: &str) -> bool {
    let is_of_host = |character: char| {
        character.is_ascii_alphanumeric()
            || matches!(character, '.' | '-' | '_' | ':' | '[' | ']' | '%')
    };
    text.rsplit_once(':').is_some_and(|(host, port)| {
        let is_host = !host.is_empty() && host.chars().all(is_of_host);
        is_host && port.parse::<u16>().is_ok_and(|port| port != 0)
    })
}

const REMOVED_TABLE: &str = "was removed: move its keys to [cluster_settings], where settle_* is rebalance_delay_*, \
                             hold_* is backoff_*, and not_advancing_ms is stalled_after_ms";

/// The first table of release 0.1.0 in a settings file.
fn removed_table(text: &str) -> Option<&'static str> {
    let file: toml::Table = text.parse().ok()?;
    ["lease", "deadlines"].into_iter().find(|table| file.contains_key(*table))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(change: impl FnOnce(&mut NodeSettings), want: &str) {
        let mut settings = NodeSettings::default();
        change(&mut settings);
        assert_eq!(settings.validate().unwrap_err().to_string(), want);
    }

    #[test]
    fn size_of_the_log_has_bounds() {
        for given in [0, SNAPSHOT_LOG_MIB_MAX + 1] {
            let want = format!("raft.snapshot_log_mib is {given}: use 1 to 65536");
            refused(|settings| settings.raft.snapshot_log_mib = given, &want);
        }
    }

    #[test]
    fn defaults_and_dev_settings_are_accepted() {
        assert_eq!(NodeSettings::default().validate(), Ok(()));
        assert_eq!(NodeSettings::dev().validate(), Ok(()));
        assert_eq!(NodeSettings::from_toml(""), Ok(NodeSettings::default()));
    }

    #[test]
    fn unknown_names_are_refused() {
        let error = NodeSettings::from_toml("nodes = 1").unwrap_err().to_string();
        assert!(error.contains("unknown field `nodes`"), "{error}");
        let error = NodeSettings::from_toml("[cluster_settings]\nttl = 5").unwrap_err().to_string();
        assert!(error.contains("there is no cluster setting ttl"), "{error}");
    }

    #[test]
    fn removed_tables_are_refused_with_their_replacement() {
        for (text, table) in
            [("[lease]\nttl_ms = 9000", "lease"), ("deadlines.hold_ms = 7", "deadlines")]
        {
            let error = NodeSettings::from_toml(text).unwrap_err().to_string();
            let remedy = format!("[{table}] was removed: move its keys to [cluster_settings]");
            assert!(error.contains(&remedy), "{error}");
        }
    }

    #[test]
    fn contradictions_are_refused_by_name() {
        refused(|s| s.node = 0, "node is 0: use 1 to 2^63 − 1");
        refused(
            |s| s.cluster_settings.heartbeat_interval_ms = 4_000,
            "cluster_settings: heartbeat_interval_ms is 4000, more than a third of ttl_ms 10000: \
             lower it to 3333 or raise ttl_ms",
        );
        refused(
            |s| s.raft.heartbeat_interval_ms = 400,
            "raft.election_timeout_min_ms 300 is below three times \
             raft.heartbeat_interval_ms 400: raise it to 1200",
        );
        refused(
            |s| s.raft.propose_timeout_ms = u64::MAX,
            "raft.propose_timeout_ms is 18446744073709551615: use 1 to 86400000",
        );
        refused(
            |s| s.client_advertised = Some("nowhere".to_owned()),
            "client_advertised is \"nowhere\": use host:port",
        );
        refused(
            |s| s.http_hosts = vec!["tenure:7400".to_owned()],
            "an entry of http_hosts is \"tenure:7400\": use one host name per entry, without scheme, port or wildcard",
        );
        refused(|s| s.start = StartMode::Join, "start is join, but no peers are named");
    }

    #[test]
    fn node_listens_beyond_loopback_only_where_the_network_is_trusted() {
        let open = |trust_network, client_advertised: Option<&str>| NodeSettings {
            client_listen: ([0, 0, 0, 0], 7400).into(),
            client_advertised: client_advertised.map(str::to_owned),
            trust_network,
            ..NodeSettings::default()
        };
        let refused = open(false, Some("a:7400")).validate().unwrap_err().to_string();
        assert!(refused.contains("set trust_network = true"), "{refused}");
        let refused = open(true, None).validate().unwrap_err().to_string();
        assert!(refused.contains("set client_advertised"), "{refused}");
        assert_eq!(open(true, Some("a:7400")).validate(), Ok(()));
    }

    #[test]
    fn peers_must_name_this_node_once_and_as_it_is_advertised() {
        let peer =
            |node| Peer { node, raft_address: "a:1".to_owned(), client_address: "a:2".to_owned() };
        refused(|s| s.peers = vec![peer(2)], "peers do not name this node, 1");
        refused(|s| s.peers = vec![peer(1), peer(1)], "peers name node 1 twice");
        refused(
            |s| {
                s.peers = vec![peer(1)];
                s.client_advertised = Some("b:2".to_owned());
            },
            "client_advertised is b:2, but the peers list has a:2",
        );
    }
}
