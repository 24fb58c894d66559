//! `tenure lock` under signals, at a terminal, and with commands that leave processes behind.

use std::fs;
use std::process::Command;

use rustix::process::{Pid, Signal, kill_process};
use tenure_harness::process::{Process, tenure_bin};
use tenure_harness::tier::Tier;
use tenure_harness::wait::{TIMEOUT, until};

use crate::mistakes::nodes::{ThreeNodes, ends, exits, shell};

/// Holds a file lock in itself, a child and a daemon. It exits when the file `NAME.end` appears, or the directory goes.
const JOB: &str = r#"
exec 9>"$TENURE_LOCK.busy"; flock 9
sleep 100 &
(setsid sleep 100 &)
trap 'echo interrupted' INT
trap 'exit 3' TERM
echo "running $PPID"
while [ -e job.sh ] && [ ! -e "$TENURE_LOCK.end" ]; do sleep 0.1; done
"#;

const LOCK: &str = r#"echo "pid $$"; exec "$PROGRAM" lock "$1" --ttl-ms "$2" -- sh job.sh"#;

/// `tenure lock NAME` around [`JOB`].
struct Holder {
    process: Process,
    lock: Pid,
    supervisor: Pid,
}

#[derive(Clone, Copy, Debug)]
enum Launch {
    Plain,
    Nohup,
    /// The named pipe `NAME.keys` is the keyboard.
    Terminal,
}

impl Holder {
    fn start(nodes: &ThreeNodes, name: &str, launch: Launch) -> Self {
        Self::start_with_ttl(nodes, name, launch, "10m")
    }

    fn start_with_ttl(nodes: &ThreeNodes, name: &str, launch: Launch, ttl: &str) -> Self {
        let script = match launch {
            Launch::Plain => format!("exec sh lock.sh {name} {ttl}"),
            Launch::Nohup => format!("exec nohup sh lock.sh {name} {ttl}"),
            // As at a real terminal, a shell leads the session. `script` would stop together with its own child.
            Launch::Terminal => format!(
                "mkfifo {name}.keys; exec script -qec 'trap : INT; sh lock.sh {name} {ttl}; exit $?' /dev/null <>{name}.keys"
            ),
        };

        let process = Process::spawn(name, &mut in_shell(nodes, &script));
        let pid_after = |prefix: &str| {
            let line = process.wait_for_line(|line| line.starts_with(prefix), TIMEOUT).unwrap();
            Pid::from_raw(line[prefix.len()..].parse().unwrap()).unwrap()
        };
        Self { lock: pid_after("pid "), supervisor: pid_after("running "), process }
    }
}

fn nodes() -> ThreeNodes {
    let nodes = ThreeNodes::start_with("[cluster_settings]\nvanished_share_percent = 100\n");
    fs::write(nodes.folder().join("job.sh"), JOB).unwrap();
    fs::write(nodes.folder().join("lock.sh"), LOCK).unwrap();
    nodes
}

fn in_shell(nodes: &ThreeNodes, script: &str) -> Command {
    let mut command = Command::new("bash");
    command.args(["-c", script]).current_dir(nodes.folder()).env("SHELL", "/bin/sh");
    command.env("PROGRAM", tenure_bin()).env("TENURE_COORDINATORS", nodes.addresses().join(","));
    command
}

/// Takes the lock and checks that no process of the previous owner is left.
#[track_caller]
fn assert_next_owner_is_alone(nodes: &ThreeNodes, name: &str) {
    exits(
        &mut nodes
            .command(&format!("lock {name} --ttl-ms 10m -- flock --verbose -n {name}.busy true")),
        0,
        "",
    );
}

#[test]
fn nothing_runs_beside_the_next_owner_however_the_lock_ends() {
    let nodes = nodes();
    let check = |ending: &str, launch: Launch| {
        let name = format!("{ending}-{launch:?}");
        // An eviction would not give the supervisor the time that the lease promises.
        let ttl = if matches!(ending, "exit" | "term") { "10m" } else { "15s" };
        let mut holder = Holder::start_with_ttl(&nodes, &name, launch, ttl);
        shell(nodes.folder(), &format!("! flock -n {name}.busy true"));

        match ending {
            "exit" => fs::write(nodes.folder().join(format!("{name}.end")), "").unwrap(),
            "term" => kill_process(holder.lock, Signal::TERM).unwrap(),
            "kill" => kill_process(holder.lock, Signal::KILL).unwrap(),
            "stop" => kill_process(holder.lock, Signal::STOP).unwrap(),
            _ => kill_process(holder.supervisor, Signal::KILL).unwrap(),
        }
        assert_next_owner_is_alone(&nodes, &name);

        let (code, part) = match ending {
            "exit" => (0, ""),
            "term" => (3, ""),
            "kill" => return,
            // Without job control the stopped process group is orphaned, so the kernel hangs it up and resumes it.
            "stop" if matches!(launch, Launch::Terminal) => return,
            "stop" => {
                kill_process(holder.lock, Signal::CONT).unwrap();
                (79, "the command was stopped")
            }
            _ => (137, ""),
        };
        ends(&mut holder.process, code, part);
    };

    std::thread::scope(|scope| {
        for ending in ["exit", "term", "kill", "stop", "supervisor"] {
            for launch in [Launch::Plain, Launch::Terminal] {
                scope.spawn(move || check(ending, launch));
            }
        }
    });
}

#[test]
fn interrupt_reaches_the_command_once_from_the_keyboard_and_from_kill() {
    let nodes = nodes();
    let mut holder = Holder::start(&nodes, "job", Launch::Terminal);

    fs::write(nodes.folder().join("job.keys"), "\u{3}").unwrap();
    holder.process.wait_for_line(|line| line.contains("interrupted"), TIMEOUT).unwrap();

    // A signal merges with an equal one that its process has not handled yet.
    let status = format!("/proc/{}/status", holder.lock.as_raw_nonzero());
    let is_delivered =
        || fs::read_to_string(&status).unwrap().contains("ShdPnd:\t0000000000000000");
    until("the first signal to be delivered", is_delivered);
    std::thread::sleep(std::time::Duration::from_millis(500));
    kill_process(holder.lock, Signal::INT).unwrap();
    holder.process.wait_for_line(|line| line.contains("interrupted"), TIMEOUT).unwrap();

    kill_process(holder.lock, Signal::TERM).unwrap();
    assert_eq!(ends(&mut holder.process, 3, "").matches("interrupted").count(), 2);
}

#[test]
fn hangup_is_ignored_under_nohup() {
    let nodes = nodes();
    let mut holder = Holder::start(&nodes, "job", Launch::Nohup);

    kill_process(holder.lock, Signal::HUP).unwrap();
    kill_process(holder.lock, Signal::TERM).unwrap();
    ends(&mut holder.process, 3, "");
}

#[test]
fn command_keeps_its_standard_streams() {
    let nodes = nodes();
    let piped = "echo hello | \"$PROGRAM\" lock job -- cat > >(tr a-z A-Z)";
    exits(&mut in_shell(&nodes, piped), 0, "HELLO");

    let typed =
        "echo hello | script -qec '\"$PROGRAM\" lock job -- sed s/hello/typed/\\;q' /dev/null";
    exits(&mut in_shell(&nodes, typed), 0, "typed");
}

#[test]
fn terminated_waiter_exits_with_143_and_leaves_the_queue() {
    let nodes = nodes();
    let _holder = Holder::start(&nodes, "job", Launch::Plain);
    let member_count = || nodes.group("locks").members.len();

    for _ in 0..Tier::current().repetitions(50) {
        let mut waiter =
            Process::spawn("waiter", &mut nodes.command("lock job --ttl-ms 600000 -- true"));
        until("the waiter to join", || member_count() == 2);
        waiter.terminate();
        ends(&mut waiter, 143, "");
        until("the waiter to leave", || member_count() == 1);
    }
}

#[test]
fn wait_of_zero_makes_one_full_attempt() {
    let nodes = nodes();
    for _ in 0..Tier::current().repetitions(50) {
        exits(&mut nodes.command("lock job --wait-ms 0 -- echo ran"), 0, "ran");
    }

    let _holder = Holder::start(&nodes, "job", Launch::Plain);
    for address in nodes.addresses() {
        let words = format!("lock job --wait-ms 0 -c {address} -- false");
        exits(&mut nodes.command(&words), 75, "is still owned by");
    }
}
