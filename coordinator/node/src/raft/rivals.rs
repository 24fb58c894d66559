//! Keeps two restores of one cluster from running side by side.
//!
//! An operator may restore on every node before starting any, so the restore itself finds nothing wrong. It therefore
//! records the former peers, and the node probes them at each start for as long as it is alone in its cluster.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::ancestry::{Ancestry, Relation};
use super::network::{Network, Probed};
use super::types::NodeId;

const FILE: &str = "former-peers.json";

/// How long a rival that is also starting may take to give way.
const GIVE_WAY_WAIT: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(100);

/// Stores the IDs and Raft addresses where another restore could run.
pub(crate) fn record(directory: &Path, peers: &[(NodeId, String)]) -> io::Result<()> {
    fs::create_dir_all(directory)?;
    let temporary = directory.join(FILE).with_extension("tmp");
    let mut file = File::create(&temporary)?;
    file.write_all(&serde_json::to_vec(peers)?)?;
    file.sync_all()?;

    fs::rename(&temporary, directory.join(FILE))
}

/// Returns a node of another restore to which this one must give way.
///
/// A node responds to probes before it sends its own, so of two that start together at least one finds the other. One that
/// already serves continues; otherwise the lower ID does.
pub(crate) async fn find(
    directory: &Path,
    me: NodeId,
    network: &Network,
) -> io::Result<Option<Probed>> {
    let peers: Vec<(NodeId, String)> = match fs::read(directory.join(FILE)) {
        Ok(bytes) => serde_json::from_slice(&bytes)
            .map_err(|error| io::Error::other(format!("{FILE}: {error}")))?,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    let own = network.incarnation().get();
    let is_starting = |peer: &Probed| peer.introduction.voters.is_empty();
    let deadline = Instant::now() + GIVE_WAY_WAIT;

    loop {
        let responding = network.probe_all(&peers).await.into_iter();
        let rivals = responding.filter(|peer| is_rival(&own, &peer.ancestry));
        let Some(first) = rivals.min_by_key(|peer| (is_starting(peer), peer.node)) else {
            return Ok(None);
        };

        if !is_starting(&first) || first.node <= me || Instant::now() >= deadline {
            return Ok(Some(first));
        }
        sleep(PAUSE).await;
    }
}

fn is_rival(own: &Ancestry, other: &Ancestry) -> bool {
    match own.relation(other) {
        Relation::Same | Relation::Predecessor => false,
        Relation::Fork | Relation::Successor => true,
        // Each restore of a backup without a cluster ID draws its own.
        Relation::Foreign => {
            own.restored_from().is_some() && own.restored_from() == other.restored_from()
        }
    }
}
