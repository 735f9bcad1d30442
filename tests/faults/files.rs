//! Acknowledged file writes survive intact and exactly once when nodes are killed, in turn or all
//! at once.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use faasm_testkit::processes::Processes;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};

/// Writers per node.
const WRITERS: usize = 2;
/// Files per writer.
const FILES: u64 = 4;

/// The content of a file in a `turn`. Some are stored in the tree's log, and others in separate
/// pieces.
fn content(writer: usize, turn: u64) -> Vec<u8> {
    let len = [100, 9_000, 300_000][turn as usize % 3] + writer;
    let text = format!("{writer}-{turn}\n");
    text.bytes().cycle().take(len).collect()
}

/// The turn in which a content was written, if it is intact.
fn turn(writer: usize, bytes: &[u8]) -> Option<u64> {
    let line = std::str::from_utf8(bytes.split(|byte| *byte == b'\n').next()?).ok()?;
    let turn = line.strip_prefix(&format!("{writer}-"))?.parse().ok()?;
    (bytes == content(writer, turn)).then_some(turn)
}

/// For each file of a writer, the last acknowledged turn and the last attempted one.
type Turns = BTreeMap<String, (Option<u64>, u64)>;

fn write(cluster: &Processes, writer: usize, stop: &AtomicBool) -> Turns {
    let (node, mut turns) = (1 + writer % 3, Turns::new());
    for turn in 0.. {
        if stop.load(Ordering::SeqCst) {
            break;
        }
        let name = format!("f{writer}-{}", turn % FILES);
        let line = format!("PUT /v1/files/alice/{name}");
        let known = turns.entry(name).or_default();
        known.1 = turn;
        let response = cluster.try_request(node, &line, &content(writer, turn));
        match response.is_ok_and(|response| (200..300).contains(&response.status)) {
            true => known.0 = Some(turn),
            false => std::thread::sleep(Duration::from_millis(50)),
        }
    }
    turns
}

#[test]
fn acknowledged_writes_survive_intact_and_exactly_once() {
    let cluster = Processes::up(3);
    let stop = AtomicBool::new(false);
    let written: Vec<(usize, Turns)> = std::thread::scope(|scope| {
        let (cluster, stop) = (&cluster, &stop);
        let writers: Vec<_> = (0..3 * WRITERS)
            .map(|writer| (writer, scope.spawn(move || write(cluster, writer, stop))))
            .collect();
        for victims in [&[2][..], &[1], &[1, 2, 3]] {
            std::thread::sleep(Duration::from_secs(2));
            victims.iter().for_each(|node| cluster.kill(*node));
            std::thread::sleep(Duration::from_millis(500));
            cluster.restart();
        }
        std::thread::sleep(Duration::from_secs(1));
        stop.store(true, Ordering::SeqCst);
        writers
            .into_iter()
            .map(|(at, writer)| (at, writer.join().expect("the writer should not panic")))
            .collect()
    });
    let mut count = 0;
    for (writer, turns) in &written {
        for (name, (acknowledged, tried)) in turns {
            let line = format!("GET /v1/files/alice/{name}");
            let found = wait_for("the files can be read", WAIT_TIMEOUT, || {
                let response = cluster.try_request(1 + count % 3, &line, b"").ok()?;
                matches!(response.status, 200 | 404).then_some(response)
            });
            count += 1;
            if found.status == 404 {
                assert_eq!(*acknowledged, None, "{name} is lost");
                continue;
            }
            let turn = turn(*writer, &found.body);
            let fits =
                turn.is_some_and(|turn| acknowledged.is_none_or(|a| a <= turn) && turn <= *tried);
            assert!(
                fits,
                "{name}: found {turn:?}, acknowledged {acknowledged:?}, attempted {tried}"
            );
        }
    }
    let least =
        written.iter().filter_map(|(_, turns)| turns.values().filter_map(|t| t.0).max()).min();
    assert!(least.is_some_and(|least| least > 10), "a writer reached only {least:?}");
}

/// If such a write stayed buffered, a later flush would overwrite what other nodes have written.
#[test]
fn a_write_that_cannot_be_flushed_does_not_outlive_its_lock() {
    let cluster = Processes::with_options(1, "state.user_bytes = '512KiB'");
    cluster.must_upload(1, "unlock_at_quota", "");
    let quota = Some("FAASM_EQUOTA");
    for (mode, code) in [("unlock", quota), ("close", quota), ("guard", quota), ("sync", None)] {
        let call = cluster.submit(1, "unlock_at_quota", &format!("arg={mode}"), b"");
        let error = cluster.record(1, &call, "20s").error;
        let log = cluster.request(1, &format!("GET /v1/calls/{call}/logs"), b"").text();
        assert!(log.contains("size 0\n"), "{mode}: {log}");
        assert_eq!(error.as_ref().map(|error| &*error.code), code, "{mode}: {log}");
    }
}

/// Without a quorum, nobody ends the node's session, so the node renews it afterwards.
#[test]
fn a_lock_request_that_is_aborted_without_a_quorum_leaves_no_lock() {
    let cluster = Processes::up(3);
    cluster.must_upload(1, "late_lock", "");
    std::thread::scope(|scope| {
        let call = scope.spawn(|| cluster.invoke(1, "late_lock", "node=1&arg=1000", b""));
        wait_for("the file is open", WAIT_TIMEOUT, || {
            (cluster.request(1, "GET /v1/files/alice/lock", b"").status == 200).then_some(())
        });
        let _frozen = [2, 3].map(|node| cluster.freeze(node));
        let response = call.join().unwrap();
        assert_ne!(response.header("faasm-result"), "0", "locking should fail without a quorum");
    });
    // On this node, the earlier request is committed first.
    wait_for("the lock is free", WAIT_TIMEOUT, || {
        let response = cluster.invoke(1, "late_lock", "node=1&arg=0&timeout=3s", b"");
        (response.header("faasm-result") == "0").then_some(())
    });
}
