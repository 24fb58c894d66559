//! What happens to a primary and its standby in a failover.

use std::fs;

use rustix::process::{Pid, Signal, kill_process};

use super::Postgres;
use crate::servers::Missing;
use crate::wait::happens;

/// A server whose processes are stopped. Dropping it resumes them.
#[derive(Debug)]
pub struct Frozen(Vec<Pid>);

impl Postgres {
    /// Starts a standby without which no commit of this server returns.
    ///
    /// # Errors
    ///
    /// As [`Postgres::start`].
    pub fn start_synchronous_standby(&self) -> Result<Self, Missing> {
        let standby = self.start_standby()?;
        self.sql("postgres", "ALTER SYSTEM SET synchronous_standby_names = '*'");
        self.sql("postgres", "SELECT pg_reload_conf()");

        let state = || self.sql("postgres", "SELECT sync_state FROM pg_stat_replication");
        assert!(happens(|| state() == "sync"), "the standby does not stream");
        Ok(standby)
    }

    /// Makes this standby a primary.
    pub fn promote(&self) {
        assert_eq!(self.sql("postgres", "SELECT pg_promote()"), "t");
    }

    /// Restarts this primary as a standby that accepts read-only connections.
    pub fn demote(&mut self) {
        fs::write(self.file("data/standby.signal"), "").expect("the directory is writable");
        self.restart();
    }

    /// Stops all processes of the server. The kernel still accepts connections and acknowledges their packets.
    #[must_use]
    pub fn freeze(&self) -> Frozen {
        let pid = |number: u32| Pid::from_raw(number.cast_signed()).expect("an ID is positive");
        let parent = self.pid();
        kill_process(pid(parent), Signal::STOP).expect("the server runs");

        let mut stopped = vec![pid(parent)];
        for child in children_of(parent).map(pid) {
            // A child may have just ended.
            if kill_process(child, Signal::STOP).is_ok() {
                stopped.push(child);
            }
        }
        Frozen(stopped)
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        for pid in &self.0 {
            let _may_have_ended = kill_process(*pid, Signal::CONT);
        }
    }
}

fn children_of(parent: u32) -> impl Iterator<Item = u32> {
    let processes = fs::read_dir("/proc").expect("/proc is readable").flatten();
    processes.filter_map(move |process| {
        let stat = fs::read_to_string(process.path().join("stat")).ok()?;
        // The name is in brackets, and is followed by the state and the parent.
        let its_parent: u32 = stat.rsplit_once(") ")?.1.split(' ').nth(1)?.parse().ok()?;
        (its_parent == parent).then(|| process.file_name().to_str()?.parse().ok())?
    })
}
