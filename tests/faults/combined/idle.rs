//! Checks that memory, disk use and descriptors return to their idle level once all data is deleted.

use std::process::Command;
use std::time::Duration;

use faasm_testkit::netns::Hosts;

use crate::chaos::leftovers::{Resources, gauge, held, left_now, metrics};

/// For the Raft snapshot with the audit log, and the metadata of the shards.
const EXTRA_DISK_KIB: u64 = 20 << 10;
/// The state's write-ahead log is purged above 64 MiB, in files of 16 MiB.
const MAX_LOG_KIB: u64 = 96 << 10;
/// The Raft log is purged above 32 MiB, in files of 8 MiB.
const MAX_RAFT_LOG_KIB: u64 = 48 << 10;
/// The blocking threads that periodic tasks and the polls keep alive.
const EXTRA_THREADS: u64 = 5;
/// Frequent requests would keep a node's idle threads alive.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// More than the clients can make in the ten minutes for which records are kept.
const MAX_RECORDS: usize = 8000;
/// Gauges that are 0 on a node without data.
const EMPTY: [&str; 8] = [
    "faasm_actors_active",
    "faasm_actor_queued_messages",
    "faasm_blob_kept_bytes",
    "faasm_mpi_worlds",
    "faasm_object_replicas",
    "faasm_object_stored_bytes",
    "faasm_state_copies_failed",
    "faasm_state_damaged_items",
];

/// The resources and the disk use of each node of an empty cluster.
pub struct Baseline(Vec<(Resources, u64)>);

impl Baseline {
    pub fn measure(hosts: &Hosts) -> Self {
        Self((1..=hosts.count).map(|node| (held(hosts, node), disk_use(hosts, node).0)).collect())
    }

    pub fn wait_until_restored(&self, hosts: &Hosts) {
        for (node, (resources, disk_before)) in (1..).zip(&self.0) {
            let disk = super::eventually(&format!("n{node} is idle"), || {
                let mut leaks = left_now(hosts, node, resources, MAX_RECORDS);
                let metrics = metrics(hosts, node);
                leaks.extend(EMPTY.iter().filter_map(|name| {
                    let value = gauge(&metrics, name).filter(|value| *value != 0.0)?;
                    Some(format!("{name} {value}"))
                }));
                let threads = held(hosts, node).threads;
                if threads > resources.threads + EXTRA_THREADS {
                    leaks.push(format!("{threads} threads, {} before", resources.threads));
                }
                let (disk, listing) = disk_use(hosts, node);
                if disk > disk_before + EXTRA_DISK_KIB {
                    leaks.push(format!("{disk} KiB on disk, {disk_before} before:\n{listing}"));
                }
                if leaks.is_empty() {
                    return Ok(disk);
                }
                std::thread::sleep(POLL_INTERVAL);
                Err(leaks.join("; "))
            });
            println!("n{node} before: {resources:?}, {disk_before} KiB on disk");
            println!("n{node} after:  {:?}, {disk} KiB on disk", held(hosts, node));
        }
    }
}

/// The KiB in a node's data directory apart from the usual size of its two logs, and a
/// listing of its larger parts.
fn disk_use(hosts: &Hosts, node: usize) -> (u64, String) {
    let mut command = Command::new("du");
    command.args(["-ak", "--threshold=64K"]).current_dir(hosts.dir().join(format!("n{node}")));
    // It also prints the total if it fails because a file has just been deleted.
    let listing = String::from_utf8(command.output().expect("du should start").stdout).unwrap();
    let size = |end| listing.lines().find_map(|line| line.strip_suffix(end)?.parse::<u64>().ok());
    let log = size("\t./state/log").unwrap_or(0).min(MAX_LOG_KIB)
        + size("\t./raft/log").unwrap_or(0).min(MAX_RAFT_LOG_KIB);
    (size("\t.").expect("du should print a total") - log, listing)
}
