//! When a node's disk is full, writes fail clearly or use another replica, and acknowledged data
//! survives. The node recovers without a restart once space is freed.

use std::path::Path;
use std::process::Command;

use faasm::api::calls::{SchedulesView, SubmittedView};
use faasm_harness::isolated;
use faasm_testkit::commands::succeeds;

use super::*;

const MIB: u64 = 1 << 20;
/// The size of the small disk, and its reserve.
const SIZE: u64 = 32 * MIB;
const RESERVE: u64 = 4 * MIB;
/// The node with the small disk.
const NODE: usize = 2;
/// The size of a value.
const VALUE: usize = 256 << 10;
/// An unrelated file that fills the disk, and how long it exists.
const FILLER: &str = "filler";
const FULL_FOR: Duration = Duration::from_secs(6);
/// How long a write to full disks and a read may take together.
const FAIL_FAST_TIME: Duration = Duration::from_secs(5);
/// The time limit for a request, which must never wait for space.
const PROMPT: Duration = Duration::from_secs(20);

/// The disks have less free space than the reserve from the start.
#[test]
fn initially_full_disks_fail_writes_immediately_and_still_serve_reads() {
    let cluster = Processes::with_options(3, "[state]\nreserve_bytes = 1152921504606846976\n");
    for node in 1..=3 {
        let began = Instant::now();
        let response = cluster.request(node, "PUT /v1/state/alice/four", b"four");
        let text = response.text();
        println!("n{node}: {:?}: {text}", began.elapsed());
        assert_eq!((response.status, response.code().as_str()), (507, "FAASM_EFULL"), "{text}");
        assert!(!text.contains("remove"), "the error should be retryable: {text}");
        let response = cluster.request(node, "GET /v1/state/alice/four", b"");
        assert_eq!(response.status, 404, "{}", response.text());
        assert!(began.elapsed() < FAIL_FAST_TIME, "n{node} took {:?}", began.elapsed());
    }
}

/// Mounts or remounts a file system.
fn mount(what: &str, on: &Path) {
    let output = Command::new("mount").args(["-t", "tmpfs", "-o", what, "none"]).arg(on).output();
    let output = output.expect("mount should start");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

fn value(number: usize) -> Vec<u8> {
    format!("{number:08}").into_bytes().repeat(VALUE / 8)
}

fn put_value(cluster: &Processes, number: usize) -> (u16, String) {
    let began = Instant::now();
    let line = format!("PUT /v1/state/alice/value{number}");
    let response = cluster.request(1 + number % 3, &line, &value(number));
    assert!(began.elapsed() < PROMPT, "{line} took {:?}", began.elapsed());
    (response.status, response.text())
}

fn check_values(cluster: &Processes, nodes: &[usize], kept: &[usize]) {
    for node in nodes {
        for number in kept {
            let response =
                cluster.request(*node, &format!("GET /v1/state/alice/value{number}"), b"");
            let right = response.status == 200 && response.body == value(*number);
            assert!(right, "n{node}: value{number}: {} {} B", response.status, response.body.len());
        }
    }
}

fn free(dir: &Path) -> u64 {
    let disk = rustix::fs::statvfs(dir).expect("the disk");
    disk.f_bavail * disk.f_frsize
}

/// Another program fills the disk, while writes to the other nodes continue.
fn fill_and_recover(cluster: &Processes, disk: &Path, kept: &mut Vec<usize>) {
    let left = usize::try_from(free(disk)).expect("little");
    let filled = std::fs::write(disk.join(FILLER), vec![1; left]);
    println!("filled: {filled:?}, {} B free", free(disk));
    let (until, mut deleted) = (Instant::now() + FULL_FOR, 0);
    for number in 10_000.. {
        if Instant::now() >= until {
            break;
        }
        if let (200 | 201, _) = put_value(cluster, number) {
            kept.push(number);
        }
        // Operations that free space succeed, and cause checkpoints.
        let gone = kept.remove(number % kept.len());
        let response = cluster.request(1, &format!("DELETE /v1/state/alice/value{gone}"), b"");
        deleted += usize::from(response.status == 200);
    }
    assert!(deleted > 0, "nothing could be deleted");
}

#[test]
fn a_full_disk_on_one_node_is_reported_loses_nothing_and_recovers() {
    if isolated(&["--map-root-user", "--mount"], r#"mount -t tmpfs none "$DIR""#).is_none() {
        return;
    }
    let options = format!("[state]\nreserve_bytes = {RESERVE}\nlog_bytes = {}\n", 8 * MIB);
    let cluster = Processes::with_options(3, &options);
    let disk = cluster.dir().join(format!("n{NODE}/state"));
    // The empty disk counts as lost even though it had no values, and is rebuilt from the others.
    put_value(&cluster, 0);
    cluster.kill(NODE);
    mount(&format!("size={SIZE}"), &disk);
    cluster.restart();
    wait_in_sync(&cluster);

    // This exceeds the disk. Rejected writes state the cause, and the others succeed.
    let (mut kept, mut rejected) = (vec![0], Vec::new());
    let most = 2 * (SIZE / VALUE as u64) as usize;
    for number in 1..most {
        match put_value(&cluster, number) {
            (200 | 201, _) => kept.push(number),
            (status, text) => {
                assert_eq!(status, 507, "{text}");
                assert!(text.contains("FAASM_EFULL") && text.contains("disk"), "{text}");
                rejected.push(number);
            }
        }
    }
    println!("{} kept, {} rejected, {} B free", kept.len(), rejected.len(), free(&disk));
    assert!(kept.len() > most / 3, "{} of {most} were kept", kept.len());
    check_values(&cluster, &[1, 2, 3], &kept);

    fill_and_recover(&cluster, &disk, &mut kept);
    check_values(&cluster, &[1, 2, 3], &kept);

    // Space is available again.
    std::fs::remove_file(disk.join(FILLER)).expect("the entry should exist");
    mount(&format!("remount,size={}", 8 * SIZE), &disk);
    wait_in_sync(&cluster);
    for number in rejected {
        let (status, text) = put_value(&cluster, number);
        assert!(matches!(status, 200 | 201), "value{number}: {status} {text}");
        kept.push(number);
    }
    check_values(&cluster, &[1, 2, 3], &kept);
    // Its replicas are in sync, so it can serve while another node is down.
    cluster.kill(if cluster.leader(1) == 3 { 3 } else { 1 });
    let up: Vec<usize> = (1..=3).filter(|node| cluster.ready(*node).is_some()).collect();
    check_values(&cluster, &up, &kept);
    let gone = Command::new("umount").arg("-l").arg(&disk).status().expect("umount should start");
    assert!(gone.success());
}

/// Only the log is on the small disk, so the reserve does not reject a write before it is logged.
#[test]
fn a_crash_after_failed_writes_to_the_log_loses_nothing() {
    let setup = r#"mount -t tmpfs -o size=32m none "$DIR""#;
    let Some(disk) = isolated(&["--map-root-user", "--mount"], setup) else { return };
    let (cluster, keys) = (Processes::up(1), keys());
    cluster.run_ok(&["cluster", "down"]);
    let log = cluster.dir().join("n1/state/log");
    succeeds(Command::new("mv").args([&log, &disk]));
    std::os::unix::fs::symlink(disk.join("log"), &log).unwrap();
    cluster.restart();
    put(&cluster, 1, &keys[..1], 1);

    let mut filler = tempfile::tempfile_in(&disk).unwrap();
    let large = vec![1; 900_000];
    let has_failed = keys[2..14].iter().any(|key| {
        // A failed write releases the log's preallocated space, so fill the disk each time.
        let error = std::io::copy(&mut std::io::repeat(0), &mut filler).unwrap_err();
        assert_eq!(error.kind(), std::io::ErrorKind::StorageFull);
        let response = cluster.request(1, &format!("PUT /v1/state/alice/{key}"), &large);
        response.status >= 300
    });
    assert!(has_failed, "a write should have found the disk full");
    drop(filler);
    // A replica that has failed on the full disk resumes after a delay.
    wait_for("the shard accepts writes", WAIT_TIMEOUT, || {
        let line = format!("PUT /v1/state/alice/{}", keys[1]);
        (cluster.request(1, &line, &bytes(&keys[1], 1)).status < 300).then_some(())
    });

    one_node::kill(&cluster);
    // Release 0.4 tried a new file after such a failure, and could leave it empty.
    std::fs::write(log.join("0000000000000002.raftlog"), "").unwrap();
    cluster.restart();
    check(&cluster, 1, &keys[..2], 1);
}

#[test]
fn a_durable_call_that_ends_on_a_full_disk_completes_when_space_is_freed() {
    let setup = r#"mount -t tmpfs -o size=96m none "$DIR" && export TMPDIR="$DIR""#;
    let Some(disk) = isolated(&["--map-root-user", "--mount"], setup) else { return };
    let cluster =
        Processes::with_options(1, "state.reserve_bytes = '64MiB'\nblobs.reserve_bytes = '1MiB'");
    cluster.must_upload(1, "sleep", "");
    let call = cluster.submit(1, "sleep", "", b"3000");
    // The rest suffices for the Raft log, but is less than the state needs for any write.
    let filler = tempfile::tempfile_in(&disk).unwrap();
    let flags = rustix::fs::FallocateFlags::empty();
    rustix::fs::fallocate(&filler, flags, 0, free(&disk) - 8 * MIB).unwrap();
    assert_ne!(cluster.record(1, &call, "5s").phase, "done");
    drop(filler);
    assert_eq!(cluster.record(1, &call, "20s").result, Some(0));
    assert_eq!(cluster.request(1, &format!("GET /v1/calls/{call}/output"), b"").text(), "3000");
}

#[test]
fn a_schedule_gets_its_last_result_when_space_is_freed() {
    let setup = r#"mount -t tmpfs -o size=96m none "$DIR" && export TMPDIR="$DIR""#;
    let Some(disk) = isolated(&["--map-root-user", "--mount"], setup) else { return };
    let cluster =
        Processes::with_options(1, "state.reserve_bytes = '64MiB'\nblobs.reserve_bytes = '1MiB'");
    cluster.must_upload(1, "sleep", "");
    cluster.run_ok(&["schedule", "add", "s", "@yearly", "alice/sleep", "--input", "3000"]);
    let run: SubmittedView = cluster.request(1, "POST /v1/schedules/alice/s/run", b"").json();
    cluster.running(1, &run.call);
    // A small outcome may use the reserve, but a schedule may not.
    let filler = tempfile::tempfile_in(&disk).unwrap();
    let flags = rustix::fs::FallocateFlags::empty();
    rustix::fs::fallocate(&filler, flags, 0, free(&disk) - 48 * MIB).unwrap();
    let last_run = || {
        let mut listed: SchedulesView = cluster.request(1, "GET /v1/schedules", b"").json();
        listed.schedules.remove(0).last_run
    };
    assert_eq!(cluster.record(1, &run.call, "20s").result, Some(0));
    assert_eq!(last_run(), None);
    drop(filler);
    assert_eq!(wait_for("the result is stored", WAIT_TIMEOUT, last_run).result, Some(0));
}
