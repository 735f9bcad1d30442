//! Process identity that is safe against pid reuse: a pid file also records the start time and the
//! boot id, and signals are sent through a pidfd. Where the kernel lacks pidfds or a filter denies
//! them, the identity is checked just before each signal, and an exit is detected by polling.

use std::os::fd::OwnedFd;
use std::path::Path;
use std::time::{Duration, Instant};

use faasm_node::setup::write_atomically;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::process::{Pid, PidfdFlags, Signal, kill_process, pidfd_open, pidfd_send_signal};

use crate::exit::CliResult;

/// How often a process without a pidfd is checked for its exit.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The identity of a process, which may have exited since.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProcessIdentity {
    pid: i32,
    /// In clock ticks since boot.
    start: u64,
    boot: String,
}

/// A handle to a process that was found running. The pidfd cannot refer to any other process.
#[derive(Debug)]
pub struct RunningProcess {
    /// For display only.
    pub pid: i32,
    identity: ProcessIdentity,
    fd: Option<OwnedFd>,
}

impl ProcessIdentity {
    /// Identifies the process that currently has this pid; `None` if it has exited.
    pub fn from_pid(pid: u32) -> Option<Self> {
        let pid = i32::try_from(pid).ok()?;
        Some(Self { pid, start: start_time(pid)?, boot: boot()? })
    }

    /// Reads a pid file; `None` if it is missing or malformed.
    pub fn read(path: &Path) -> Option<Self> {
        let text = std::fs::read_to_string(path).ok()?;
        let mut words = text.split_whitespace();
        let pid = words.next()?.parse().ok()?;
        let start = words.next()?.parse().ok()?;
        Some(Self { pid, start, boot: words.next()?.to_owned() })
    }

    pub fn write(&self, path: &Path) -> CliResult<()> {
        let line = format!("{} {} {}\n", self.pid, self.start, self.boot);
        Ok(write_atomically(path, line.as_bytes())?)
    }

    /// Waits until the process has released its resources, and returns whether it did so before
    /// `deadline`. A killed process keeps its ports until its last thread has exited and its memory
    /// is unmapped, which is later than it appears to stop running.
    pub fn wait_released(&self, deadline: Instant) -> bool {
        let process = self.open();
        // Checked after opening the pidfd, as in `running`.
        self.stat().is_none() || process.wait_until(deadline)
    }

    /// Opens a handle to the process if it is still running.
    pub fn running(&self) -> Option<RunningProcess> {
        let process = self.open();
        // Checked after opening the pidfd, which refers to the same process from then on.
        self.is_running().then_some(process)
    }

    /// The caller must check afterwards that the pid still belongs to this process.
    fn open(&self) -> RunningProcess {
        let fd = Pid::from_raw(self.pid).and_then(|pid| pidfd_open(pid, PidfdFlags::empty()).ok());
        RunningProcess { pid: self.pid, identity: self.clone(), fd }
    }

    /// `None` if the process has been reaped.
    fn stat(&self) -> Option<ProcessStat> {
        stat(self.pid).filter(|it| it.start == self.start && boot().as_ref() == Some(&self.boot))
    }

    fn is_running(&self) -> bool {
        self.stat().is_some_and(|stat| !stat.exited)
    }

    /// Whether all threads have exited. The main thread is listed until the process is reaped.
    fn is_released(&self) -> bool {
        let threads = || std::fs::read_dir(format!("/proc/{}/task", self.pid)).map(Iterator::count);
        self.stat().is_none_or(|stat| stat.exited && threads().is_ok_and(|count| count <= 1))
    }
}

impl RunningProcess {
    /// Finds the `faasm node` process that uses this data directory, regardless of who started it.
    pub fn find_node(dir: &Path) -> Option<Self> {
        let dir = dir.canonicalize().ok()?;
        std::fs::read_dir("/proc").ok()?.flatten().find_map(|entry| {
            let process = ProcessIdentity::from_pid(entry.file_name().to_str()?.parse().ok()?)?;
            let line = std::fs::read(entry.path().join("cmdline")).ok()?;
            line.split(|byte| *byte == 0).find(|word| word == b"node")?;
            // Unlike a wrapper such as `sudo` or `timeout`, the node has its Raft log open.
            let files = std::fs::read_dir(entry.path().join("fd")).ok()?.flatten();
            let mut paths = files.filter_map(|file| std::fs::read_link(file.path()).ok());
            paths.find(|path| path.parent().is_some_and(|up| up != dir && up.starts_with(&dir)))?;
            process.running()
        })
    }

    pub fn terminate(&self) {
        self.send(Signal::TERM);
    }

    pub fn kill(&self) {
        self.send(Signal::KILL);
    }

    fn send(&self, signal: Signal) {
        let is_sent = self.fd.as_ref().is_some_and(|fd| pidfd_send_signal(fd, signal).is_ok());
        if !is_sent
            && self.identity.is_running()
            && let Some(pid) = Pid::from_raw(self.pid)
        {
            // A process that remains is reported by the wait that follows.
            let _sent = kill_process(pid, signal).is_ok();
        }
    }

    /// Waits for the process to exit, and returns whether it did so before `deadline`.
    pub fn wait_until(&self, deadline: Instant) -> bool {
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            let pause = if self.fd.is_some() { left } else { left.min(EXIT_POLL_INTERVAL) };
            let pause = Timespec::try_from(pause).expect("a wait should be shorter than 2^63 s");
            let mut fd = self.fd.as_ref().map(|fd| PollFd::new(fd, PollFlags::IN));
            match poll(fd.as_mut_slice(), Some(&pause)) {
                Ok(0) if self.fd.is_none() && self.identity.is_released() => return true,
                Ok(0) if Instant::now() >= deadline => return false,
                Ok(0) | Err(Errno::INTR) => {}
                Ok(_) | Err(_) => return true,
            }
        }
    }
}

/// The relevant fields of `/proc/PID/stat`.
#[derive(Debug, PartialEq, Eq)]
struct ProcessStat {
    /// Whether the main thread has exited, even if it has not been reaped yet.
    exited: bool,
    /// In clock ticks since boot.
    start: u64,
}

/// The start time of a process; `None` if it has exited, including zombies.
fn start_time(pid: i32) -> Option<u64> {
    stat(pid).filter(|stat| !stat.exited).map(|stat| stat.start)
}

fn stat(pid: i32) -> Option<ProcessStat> {
    parse_stat(&std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?)
}

/// Parses `/proc/PID/stat`. The command name is in parentheses and may contain any character.
fn parse_stat(stat: &str) -> Option<ProcessStat> {
    let mut fields = stat.get(stat.rfind(')')? + 1..)?.split_whitespace();
    let exited = matches!(fields.next()?, "Z" | "X");
    // The start time is field 22, and 3 fields have been consumed.
    Some(ProcessStat { exited, start: fields.nth(18)?.parse().ok()? })
}

fn boot() -> Option<String> {
    let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    Some(boot.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn the_start_time_is_found_behind_any_name() {
        let tail = "1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 4711 20";
        assert_eq!(
            parse_stat(&format!("7 (a b) c) S {tail}")),
            Some(ProcessStat { exited: false, start: 4711 })
        );
        assert_eq!(
            parse_stat(&format!("7 (faasm) Z {tail}")),
            Some(ProcessStat { exited: true, start: 4711 })
        );
        assert_eq!(parse_stat("7 (faasm"), None);
        assert_eq!(parse_stat("7 (faasm) S 1 2"), None);
    }

    #[test]
    fn a_process_is_found_again_and_a_recycled_pid_is_not_taken_for_it() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("node.pid");
        let mut child = Command::new("sleep").arg("60").spawn().unwrap();
        let process = ProcessIdentity::from_pid(child.id()).unwrap();
        process.write(&file).unwrap();
        assert_eq!(ProcessIdentity::read(&file), Some(process.clone()));
        let running = process.running().unwrap();
        let recycled = ProcessIdentity { start: process.start + 1, ..process.clone() };
        assert!(recycled.running().is_none(), "another start time is another process");
        let rebooted = ProcessIdentity { boot: "other".into(), ..process.clone() };
        assert!(rebooted.running().is_none(), "another boot is another process");
        assert!(!running.wait_until(Instant::now()) && !process.wait_released(Instant::now()));
        assert!(recycled.wait_released(Instant::now()), "another process is not waited for");
        running.terminate();
        assert!(running.wait_until(Instant::now() + Duration::from_secs(10)));
        assert!(process.running().is_none(), "a zombie does not run");
        assert!(process.wait_released(Instant::now()), "nor does it hold anything");
        child.wait().unwrap();
        assert!(process.running().is_none());
        running.kill();
    }

    #[test]
    fn a_process_is_stopped_without_a_pidfd_unless_its_pid_was_recycled() {
        let mut child = Command::new("sleep").arg("60").spawn().unwrap();
        let identity = ProcessIdentity::from_pid(child.id()).unwrap();
        let recycled = ProcessIdentity { start: identity.start + 1, ..identity.clone() };
        let running = RunningProcess { fd: None, ..identity.open() };
        RunningProcess { fd: None, ..recycled.open() }.kill();
        assert!(!running.wait_until(Instant::now() + 3 * EXIT_POLL_INTERVAL));
        running.terminate();
        assert!(running.wait_until(Instant::now() + Duration::from_secs(10)));
        assert!(child.try_wait().unwrap().is_some());
    }

    #[test]
    fn a_broken_pid_file_names_no_process() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("node.pid");
        assert_eq!(ProcessIdentity::read(&file), None);
        for text in ["", "x y z", "1", "1 2", "99999999999 2 x"] {
            std::fs::write(&file, text).unwrap();
            assert_eq!(ProcessIdentity::read(&file), None, "{text:?}");
        }
    }
}
