//! What mutual TLS costs: the same commits and heartbeats at two clusters, one of them in plain text, in turns.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;
use tenure_identity::Credentials;
use tokio::runtime::Runtime;

use super::load::{Committer, Crew, Pace, Place, Shape, commit_all, rate};
use super::{BenchError, Bound, Measured, Options, nodes};
use tenure_harness::cluster::Cluster;
use tenure_harness::process::tenure_bin;

/// Members, each over connections of its own.
const MEMBERS: u32 = 64;
/// Partitions of each member, all in one request.
const SHARE: u32 = 16;
const TTL: Duration = Duration::from_secs(10);

/// Turns of each cluster with each kind of call.
const ROUNDS: u32 = 4;
const LENGTH: Duration = Duration::from_secs(3);

/// What encrypted calls must reach of those in plain text.
const TLS_RATIO_MIN: f64 = 0.8;

/// One of the two clusters, with its load.
struct Side {
    crew: Crew,
    committers: Vec<Committer>,
    commits: u64,
    _cluster: Cluster,
}

/// Measures both kinds of calls at both clusters.
pub(super) fn compare(options: &Options) -> Result<Measured, BenchError> {
    let length = options.length(LENGTH);
    let rounds = options.rounds.unwrap_or(if options.is_small { 1 } else { ROUNDS });
    let members = if options.is_small { 4 } else { MEMBERS };
    let files = TempDir::new()?;
    let credentials = certify(files.path())?;
    let runtime = nodes::client_runtime()?;
    let lengths = nodes::settings(options.is_small);
    let plain = Cluster::start_with(nodes::COUNT, lengths);
    let encrypted = Cluster::start_with(nodes::COUNT, &secured(files.path(), lengths));

    let mut measured = Measured::default();
    nodes::note(&mut measured, &plain);
    measured.setup("members", members);
    measured.setup("partitions_per_request", SHARE);
    measured.setup("rounds", rounds);
    measured.setup("seconds", length.as_secs_f64());
    let at_plain = Place::from(nodes::leader_address(&plain));
    let at_encrypted = Place::encrypted(&nodes::leader_address(&encrypted), &credentials);
    let mut sides = [
        Side::start(&runtime, plain, at_plain, members)?,
        Side::start(&runtime, encrypted, at_encrypted, members)?,
    ];
    for _ in 0..rounds {
        for side in &mut sides {
            side.commit(&runtime, length)?;
        }
        for side in &sides {
            side.crew.set_pace(Pace::Timed);
            runtime.block_on(async { tokio::time::sleep(length).await });
            side.crew.set_pace(Pace::Calm);
        }
    }
    let seconds = length.as_secs_f64() * f64::from(rounds);
    let [plain, encrypted] = sides.map(|side| side.finish(&runtime, seconds));
    let ((plain_commits, plain_beats), (tls_commits, tls_beats)) = (plain?, encrypted?);
    measured.metric("plain_commits_per_s", plain_commits);
    measured.metric("tls_commits_per_s", tls_commits);
    measured.metric("plain_heartbeats_per_s", plain_beats);
    measured.metric("tls_heartbeats_per_s", tls_beats);
    let ratios = [tls_commits / plain_commits, tls_beats / plain_beats];
    measured.metric("tls_commits_ratio", ratios[0]);
    measured.metric("tls_heartbeats_ratio", ratios[1]);
    let lower = ratios[0].min(ratios[1]);
    measured.bounded("tls_ratio", lower, Bound::AtLeast(TLS_RATIO_MIN));
    Ok(measured)
}

impl Side {
    fn start(
        runtime: &Runtime,
        cluster: Cluster,
        leader: Place,
        members: u32,
    ) -> Result<Self, BenchError> {
        let shape = Shape { group: "tls".to_owned(), members, share: SHARE, ttl: TTL };
        let crew = nodes::with_output(&cluster, runtime.block_on(Crew::join(leader, shape)))?;
        let all = |member| Committer::of(&crew.shape.group, member, SHARE as usize);
        let committers = crew.members.iter().map(all).collect();
        Ok(Self { crew, committers, commits: 0, _cluster: cluster })
    }

    fn commit(&mut self, runtime: &Runtime, length: Duration) -> Result<(), BenchError> {
        let committers = std::mem::take(&mut self.committers);
        let (committers, stretch) = runtime.block_on(commit_all(committers, length))?;
        self.committers = committers;
        self.commits += stretch.times.len();
        Ok(())
    }

    /// Requests and heartbeats that were answered in a second.
    fn finish(self, runtime: &Runtime, seconds: f64) -> Result<(f64, f64), BenchError> {
        let beats = runtime.block_on(self.crew.close())?;
        Ok((rate(self.commits, seconds), rate(beats.0.len(), seconds)))
    }
}

/// Makes the certificates of all nodes and of one client.
fn certify(folder: &Path) -> Result<Credentials, BenchError> {
    for arguments in [
        &["authority", "--cluster", "tests"][..],
        &["node", "1", "--host", "127.0.0.1"],
        &["node", "2", "--host", "127.0.0.1"],
        &["node", "3", "--host", "127.0.0.1"],
        &["client", "bench"],
    ] {
        let mut certs = Command::new(tenure_bin());
        let output = certs.arg("certs").args(arguments).arg("--dir").arg(folder).output()?;
        if !output.status.success() {
            return Err(String::from_utf8_lossy(&output.stderr).into());
        }
    }
    let client = "[[client]]\nname = \"bench\"\nrole = \"admin\"\ngroups = [\"*\"]\n";
    std::fs::write(folder.join("access.toml"), client)?;
    let file = |name: &str| folder.join(name);
    Ok(Credentials::new(file("authority.pem")).certificate(file("bench.pem"), file("bench.key")))
}

/// Settings of nodes that encrypt. The harness itself asks them in plain text, and all load is one identity.
fn secured(folder: &Path, lengths: &str) -> String {
    let file = |name: &str| folder.join(name);
    format!(
        "trust_network = true\nauthority_file = {:?}\ncertificate_file = {:?}\nkey_file = {:?}\naccess_file = {:?}\n\
         {lengths}\n[limits]\nidentity_calls_per_second_max = 1000000\nidentity_mib_per_second_max = 10000\n",
        file("authority.pem"),
        file("node-{node}.pem"),
        file("node-{node}.key"),
        file("access.toml"),
    )
}
