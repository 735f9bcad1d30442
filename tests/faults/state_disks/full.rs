//! A node whose disk is full: who writes is told so or another copy takes its place, what was
//! acknowledged stays, and the node goes on when there is room again, without being started anew.

use std::path::Path;
use std::process::Command;

use super::*;
use crate::common::harness::isolated;

const MIB: u64 = 1 << 20;
/// The small disk, and what of it stays free.
const SIZE: u64 = 32 * MIB;
const RESERVE: u64 = 4 * MIB;
/// The node that has it.
const NODE: usize = 2;
/// Bytes of a value.
const VALUE: usize = 256 << 10;
/// A file of somebody else, and how long it is there.
const FILLER: &str = "filler";
const FULL_FOR: Duration = Duration::from_secs(6);
/// How long a write to full disks and a read may take together.
const AT_ONCE_FULL: Duration = Duration::from_secs(5);
/// How long a request may take: none waits for room.
const PROMPT: Duration = Duration::from_secs(20);

/// They have less than what is to stay free, from the first start of the cluster on.
#[test]
fn disks_that_were_full_before_are_told_to_writers_at_once_and_hinder_no_reader() {
    let cluster = Processes::with_options(3, "[state]\nreserve_bytes = 1152921504606846976\n");
    for node in 1..=3 {
        let began = Instant::now();
        let answer = cluster.ask(node, "PUT /v1/state/alice/four", b"four");
        let text = answer.text();
        println!("n{node}: {:?}: {text}", began.elapsed());
        assert_eq!((answer.status, answer.code().as_str()), (507, "FAASM_EFULL"), "{text}");
        assert!(!text.contains("remove"), "it may pass: {text}");
        let answer = cluster.ask(node, "GET /v1/state/alice/four", b"");
        assert_eq!(answer.status, 404, "{}", answer.text());
        assert!(began.elapsed() < AT_ONCE_FULL, "n{node} took {:?}", began.elapsed());
    }
}

/// Mounts a file system, or changes it.
fn mount(what: &str, on: &Path) {
    let output = Command::new("mount").args(["-t", "tmpfs", "-o", what, "none"]).arg(on).output();
    let output = output.expect("mount starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

fn value(number: usize) -> Vec<u8> {
    format!("{number:08}").into_bytes().repeat(VALUE / 8)
}

fn put_value(cluster: &Processes, number: usize) -> (u16, String) {
    let began = Instant::now();
    let line = format!("PUT /v1/state/alice/value{number}");
    let answer = cluster.ask(1 + number % 3, &line, &value(number));
    assert!(began.elapsed() < PROMPT, "{line} took {:?}", began.elapsed());
    (answer.status, answer.text())
}

fn check_values(cluster: &Processes, nodes: &[usize], kept: &[usize]) {
    for node in nodes {
        for number in kept {
            let answer = cluster.ask(*node, &format!("GET /v1/state/alice/value{number}"), b"");
            let right = answer.status == 200 && answer.body == value(*number);
            assert!(right, "n{node}: value{number}: {} {} B", answer.status, answer.body.len());
        }
    }
}

fn free(dir: &Path) -> u64 {
    let disk = rustix::fs::statvfs(dir).expect("the disk");
    disk.f_bavail * disk.f_frsize
}

/// Something else fills the rest of the disk; the others are written to meanwhile.
fn fill_and_go_on(cluster: &Processes, disk: &Path, kept: &mut Vec<usize>) {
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
        // What frees space works, and gives checkpoints something to do.
        let gone = kept.remove(number % kept.len());
        let answer = cluster.ask(1, &format!("DELETE /v1/state/alice/value{gone}"), b"");
        deleted += usize::from(answer.status == 200);
    }
    assert!(deleted > 0, "nothing could be deleted");
}

#[test]
fn a_full_disk_of_one_node_is_told_to_writers_loses_nothing_and_heals() {
    if isolated(&["--map-root-user", "--mount"], r#"mount -t tmpfs none "$DIR""#).is_none() {
        return;
    }
    let options = format!("[state]\nreserve_bytes = {RESERVE}\nlog_bytes = {}\n", 8 * MIB);
    let cluster = Processes::with_options(3, &options);
    let disk = cluster.dir().join(format!("n{NODE}/state"));
    // Where there were no values yet, an empty disk is a lost one, and is filled from the others.
    put_value(&cluster, 0);
    cluster.kill(NODE);
    mount(&format!("size={SIZE}"), &disk);
    cluster.restart();
    wait_in_sync(&cluster);

    // More than fits. Whoever is refused is told why; the others go on.
    let (mut kept, mut refused) = (vec![0], Vec::new());
    let most = 2 * (SIZE / VALUE as u64) as usize;
    for number in 1..most {
        match put_value(&cluster, number) {
            (200 | 201, _) => kept.push(number),
            (status, text) => {
                assert_eq!(status, 507, "{text}");
                assert!(text.contains("FAASM_EFULL") && text.contains("disk"), "{text}");
                refused.push(number);
            }
        }
    }
    println!("{} kept, {} refused, {} B free", kept.len(), refused.len(), free(&disk));
    assert!(kept.len() > most / 3, "{} of {most} were kept", kept.len());
    check_values(&cluster, &[1, 2, 3], &kept);

    fill_and_go_on(&cluster, &disk, &mut kept);
    check_values(&cluster, &[1, 2, 3], &kept);

    // There is room again.
    std::fs::remove_file(disk.join(FILLER)).expect("it is there");
    mount(&format!("remount,size={}", 8 * SIZE), &disk);
    wait_in_sync(&cluster);
    for number in refused {
        let (status, text) = put_value(&cluster, number);
        assert!(matches!(status, 200 | 201), "value{number}: {status} {text}");
        kept.push(number);
    }
    check_values(&cluster, &[1, 2, 3], &kept);
    // Its copies are whole: it serves with one of the others dead.
    cluster.kill(if cluster.leader(1) == 3 { 3 } else { 1 });
    let up: Vec<usize> = (1..=3).filter(|node| cluster.ready(*node).is_some()).collect();
    check_values(&cluster, &up, &kept);
    let gone = Command::new("umount").arg("-l").arg(&disk).status().expect("umount starts");
    assert!(gone.success());
}
