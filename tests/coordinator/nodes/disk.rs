//! A disk without room: no acknowledgement, and a node that says why it stopped.

use std::process::Command;
use std::time::Duration;

use tenure_harness::cluster::Cluster;
use tenure_harness::figures::tell;
use tenure_harness::load::{Load, Shape};
use tenure_harness::wait::{TIMEOUT, eventually, happens};

use super::{assert_undisturbed, beside_others, cluster, settings};

/// Room below which a node of these tests refuses changes that take some.
const RESERVE_MIB: u64 = 16;

/// The node has stopped by itself, and names what it was at and what the system said.
fn assert_says_why(cluster: &mut Cluster, node: u64, because: &str) {
    let (code, output) = cluster.wait_for_end(node);
    assert_eq!(code, Some(1), "{output}");
    for wanted in ["the node stopped: ", because, "docs/operate/troubleshooting.md"] {
        assert!(output.contains(wanted), "lacks {wanted:?}: {output}");
    }
}

#[test]
fn node_whose_log_cannot_grow_acknowledges_nothing_more_and_has_all_that_it_acknowledged() {
    let _machine = beside_others();
    let mut cluster = cluster(1);
    let load =
        Load::start(cluster.addresses(), Shape { pause: Duration::ZERO, ..Shape::default() });
    let before = load.report();

    cluster.terminate(1);
    cluster.run_with_limit(1, "-f", 384);
    assert_says_why(&mut cluster, 1, "File too large");
    let stopped = load.report().acknowledged_at.len();

    cluster.run(1);
    load.wait_for_more(30);
    let report = load.finish();
    tell(format_args!("{stopped} commits acknowledged before"));
    assert_undisturbed(&before, &report);
}

#[test]
fn full_disk_of_one_node_stops_nobody_and_room_mends_it() {
    let _machine = beside_others();
    let Some(disk) = SmallDisk::prepare() else { return };
    let limits = format!("{}\n[limits]\ndisk_reserve_mib = {RESERVE_MIB}\n", settings());
    let mut cluster = Cluster::start_with(3, &limits);
    let (leader, _) = cluster.raft_leader();
    let victim = *cluster.running().iter().find(|node| **node != leader).unwrap();
    cluster.terminate(victim);
    let disk = disk.mount(&cluster.folder_of(victim));
    let config = cluster.file(victim).display().to_string();
    let confirmed = cluster.tenure(&["cluster", "confirm-move", "--config", &config]);
    assert!(confirmed.status.success(), "{confirmed:?}");
    cluster.run(victim);
    cluster.wait_until_level();
    cluster.change(&["transfer", "--to", &victim.to_string()]);
    let load = Load::start(cluster.addresses(), Shape::default());
    let before = load.report();

    disk.fill(RESERVE_MIB / 2);
    let handed_over = happens(|| cluster.raft_leader().0 != victim);
    assert!(handed_over, "{}", cluster.output());
    // Below an eighth of the reserve it writes nothing, which it has to notice first.
    disk.fill(1);
    let notices = |line: &str| line.contains("this node writes nothing until there is space");
    cluster.node(victim).wait_for_line(notices, TIMEOUT).unwrap();
    disk.fill(0);
    load.wait_for_more(100);
    let shown = || String::from_utf8_lossy(&cluster.tenure(&["cluster"]).stdout).into_owned();
    eventually(shown, |shown| shown.contains(&format!("DISK FULL: node {victim}")));

    disk.make_room();
    cluster.wait_until_level();
    assert_undisturbed(&before, &load.finish());
    cluster.kill(victim);
}

/// A file system in memory, where this process may mount one.
struct SmallDisk;

struct Mounted(std::path::PathBuf);

impl SmallDisk {
    fn prepare() -> Option<Self> {
        let folder = tempfile::tempdir().unwrap();
        let mounted = mount(folder.path());
        if mounted {
            unmount(folder.path());
            return Some(Self);
        }
        tenure_harness::servers::announce_skip(
            "a full disk: mounting a small file system takes root",
        );
        None
    }

    /// Moves what is in `folder` onto the small disk.
    #[allow(clippy::unused_self, reason = "whoever has one may mount")]
    fn mount(self, folder: &std::path::Path) -> Mounted {
        let aside = folder.with_extension("aside");
        std::fs::rename(folder, &aside).unwrap();
        std::fs::create_dir(folder).unwrap();
        assert!(mount(folder));
        let copied =
            Command::new("cp").args(["-a", "--"]).arg(aside.join(".")).arg(folder).status();
        assert!(copied.unwrap().success());
        std::fs::remove_dir_all(aside).unwrap();
        Mounted(folder.to_owned())
    }
}

impl Mounted {
    /// Takes all the room but `left_mib`.
    fn fill(&self, left_mib: u64) {
        use std::io::Write as _;
        let file = self.0.join("filling");
        let mut file = std::fs::File::options().create(true).append(true).open(file).unwrap();
        while self.free_mib() > left_mib && file.write_all(&vec![0; 1024 * 1024]).is_ok() {}
        // What is left is less than that.
        while left_mib == 0 && file.write_all(&[0; 4_096]).is_ok() {}
    }

    fn free_mib(&self) -> u64 {
        let disk = rustix::fs::statvfs(&self.0).unwrap();
        disk.f_bavail * disk.f_frsize / (1024 * 1024)
    }

    fn make_room(&self) {
        std::fs::remove_file(self.0.join("filling")).unwrap();
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        unmount(&self.0);
    }
}

fn mount(folder: &std::path::Path) -> bool {
    let mut command = Command::new("mount");
    command.args(["-t", "tmpfs", "-o", "size=64m", "tmpfs"]).arg(folder);
    command.output().is_ok_and(|output| output.status.success())
}

fn unmount(folder: &std::path::Path) {
    // Lazily: a node that was killed may still be on its way out.
    let unmounted = Command::new("umount").arg("-l").arg(folder).status();
    assert!(unmounted.unwrap().success());
}
