//! Restores that are interrupted, and restores of many elements.

use std::path::Path;

use faasm::api::backup::KEY_HEADER;
use faasm::backup::format::record::{BackupHeader, BackupRecord, BackupSection};
use faasm::backup::format::{BackupDecoder, BackupEncoder, BackupEntry, BackupKey};
use faasm_testkit::guests::guest;
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};

use super::{MIB, cluster_with_key_in, fails, json, must, pattern, submit, text};

/// Each record of a backup with its bytes, in the order of a restore.
fn frames(file: &Path) -> Vec<(BackupEntry, Vec<u8>)> {
    let bytes = std::fs::read(file).unwrap();
    let mut decoder = BackupDecoder::new(BackupSection::BACKUP_ORDER, None);
    decoder.push(&bytes);
    let (mut frames, mut start, mut rank) = (Vec::new(), 0, None);
    while let Some(entry) = decoder.next_entry().unwrap() {
        rank = match entry.record {
            BackupRecord::Section(it) => BackupSection::RESTORE_ORDER.iter().position(|s| *s == it),
            BackupRecord::End => Some(usize::MAX),
            _ => rank,
        };
        let end = decoder.offset() as usize;
        frames.push((rank, (entry, bytes[start..end].to_vec())));
        start = end;
    }
    frames.sort_by_key(|(rank, _)| *rank);
    frames.into_iter().map(|(_, frame)| frame).collect()
}

/// Sends a restore that ends after these records.
fn interrupt(cluster: &Processes, dir: &Path, frames: &[(BackupEntry, Vec<u8>)]) {
    let key = std::fs::read_to_string(dir.join("faasm/backup.key")).unwrap();
    let body = Vec::from_iter(frames.iter().map(|(_, bytes)| &bytes[..])).concat();
    let response =
        cluster.admin().request_with(1, "PUT /v1/restore", &body, &[(KEY_HEADER, key.trim())]);
    assert!(response.text().contains("truncated"), "record {}: {}", frames.len(), response.text());
}

#[test]
fn a_restore_continues_after_an_interruption_at_every_record() {
    let dir = tempfile::tempdir().unwrap();
    let (old, file) = (cluster_with_key_in(dir.path(), 1, ""), dir.path().join("backup"));
    let (alice, module) = (old.add_user("alice", &[]), guest("backup"));
    for secret in ["KEY=first", "KEY=second"] {
        old.run_ok(&["upload", "alice/f", text(&module), "--snapshot", "--secret", secret]);
    }
    must(&alice, "PUT /v1/files/alice/tree/note?parents", b"note");
    must(&alice, "POST /v1/functions/alice/f/invoke?arg=create", b"");
    for element in ["one", "three", "x"] {
        must(&alice, "PUT /v1/state/alice/queue?append", element.as_bytes());
    }
    let call = submit(&alice, "", b"output");
    json(&alice, &format!("GET /v1/calls/{call}?wait=20s"));
    old.run_ok(&["schedule", "add", "rare", "0 3 29 2 *", "alice/f"]);
    old.run_ok(&["backup", text(&file)]);

    let (new, frames) = (cluster_with_key_in(dir.path(), 1, ""), frames(&file));
    (1..frames.len()).for_each(|count| interrupt(&new, dir.path(), &frames[..count]));
    new.run_ok(&["restore", text(&file)]);
    let inspect = "POST /v1/functions/alice/f/invoke?arg=inspect";
    for line in [inspect, "GET /v1/schedules", &format!("GET /v1/calls/{call}/output")] {
        assert_eq!(must(&new.admin(), line, b""), must(&old.admin(), line, b""), "{line}");
    }
}

#[test]
fn a_half_restored_cluster_says_so_and_shows_no_partial_file() {
    let dir = tempfile::tempdir().unwrap();
    let (old, file) = (cluster_with_key_in(dir.path(), 1, ""), dir.path().join("backup"));
    must(&old.admin(), "PUT /v1/files/admin/large", &pattern(2 * MIB));
    old.run_ok(&["backup", text(&file)]);
    let frames = frames(&file);
    let data = frames.iter().position(|(it, _)| matches!(it.record, BackupRecord::Data { .. }));
    let unfinalized =
        vec![("XDG_CONFIG_HOME", dir.path().into()), ("FAASM_TEST_PROTOCOL", "12-12".into())];
    for new in
        [cluster_with_key_in(dir.path(), 1, ""), Processes::with_environment(1, "", unfinalized)]
    {
        interrupt(&new, dir.path(), &frames[..=data.unwrap()]);
        assert_eq!(new.admin().request(1, "GET /v1/files/admin/large", b"").status, 404);
        let (status, probe) = wait_for("the probe reports the restore", WAIT_TIMEOUT, || {
            new.ready(1).filter(|(_, probe)| probe.restoring)
        });
        assert!(status == 503 && probe.reasons[0].contains("restore is incomplete"), "{probe:?}");
        let warns = |command: &[&str]| fails(&new, command, 0).contains("is incomplete");
        for command in [&["files", "ls", "admin"][..], &["functions"], &["nodes"]] {
            wait_for("the command warns", WAIT_TIMEOUT, || warns(command).then_some(()));
        }
        assert!(!warns(&["restore", text(&file)]) && !warns(&["functions"]));
        wait_for("the node is ready", WAIT_TIMEOUT, || new.ready(1).filter(|it| it.0 == 200));
        let all = "GET /v1/files/admin?pack";
        assert!(must(&new.admin(), all, b"") == must(&old.admin(), all, b""));
        new.run_ok(&["backup", text(&dir.path().join("second"))]);
    }
}

#[test]
fn appended_elements_are_restored_in_batches() {
    let dir = tempfile::tempdir().unwrap();
    let (cluster, file) = (cluster_with_key_in(dir.path(), 1, ""), dir.path().join("backup"));
    let lengths: Vec<u32> = (0..20_000).map(|index| index % 37).collect();
    let (payload, key) = (pattern(lengths.iter().sum::<u32>() as usize), BackupKey::generate());
    let (id, name, release) = ("0".repeat(32), "old".to_owned(), "0.4.0".to_owned());
    let header = BackupHeader { id, cluster: name, created_ms: 0, release, key_id: key.id() };
    let mut encoder = BackupEncoder::new(header, &key).unwrap();
    let mut push = |record, payload: &[u8]| encoder.push(&record, payload).unwrap();
    for section in BackupSection::BACKUP_ORDER {
        push(BackupRecord::Section(section), &[]);
        if section == BackupSection::Data {
            push(BackupRecord::OpenValue { user: "admin".into(), key: "queue".into() }, &[]);
            push(BackupRecord::Elements { offset: 0, lengths: lengths.clone() }, &payload);
            push(BackupRecord::CloseValue { size: payload.len() as u64 }, &[]);
        }
        push(BackupRecord::SectionEnd, &[]);
    }
    push(BackupRecord::End, &[]);
    std::fs::write(&file, encoder.take()).unwrap();
    cluster.run_ok(&["restore", text(&file)]);

    let value = cluster.admin().request(1, "GET /v1/state/admin/queue", b"");
    assert!(value.body == payload);
    // An ETag ends with the position of the last write in the log of the shard.
    let position = value.header("etag").trim_matches('"').rsplit('-').next().unwrap();
    assert!(u64::from_str_radix(position, 16).unwrap() < 1_000, "{position} writes");
    cluster.run_ok(&["backup", text(&file)]);
    let restored = frames(&file).into_iter().flat_map(|(entry, _)| match entry.record {
        BackupRecord::Elements { lengths, .. } => lengths,
        _ => Vec::new(),
    });
    assert!(restored.eq(lengths));
}
