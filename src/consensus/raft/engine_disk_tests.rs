use std::fs;

use raft::eraftpb::{Entry, EntryType};

use super::*;
use crate::durability_marker::read_marker;
use crate::machine::StateMachine;

fn entry(index: u64, term: u64) -> Entry {
    let data = format!("data of {index} in {term}").into_bytes().into();
    Entry { index, term, data, ..Entry::default() }
}

fn entries(range: std::ops::RangeInclusive<u64>, term: u64) -> Vec<Entry> {
    range.map(|index| entry(index, term)).collect()
}

fn hard(term: u64, commit: u64) -> HardState {
    HardState { term, vote: 1, commit, ..HardState::default() }
}

fn open(dir: &Path) -> (EngineDisk, LoadedLog) {
    let (disk, loaded) = EngineDisk::open(dir).unwrap();
    loaded.validate().unwrap();
    (disk, loaded)
}

fn open_error_of(dir: &Path) -> DiskError {
    EngineDisk::open(dir).map(|_| ()).unwrap_err()
}

fn append(disk: &mut EngineDisk, hard_state: &HardState, entries: &[Entry]) {
    let (hard_state, entries) = (Some(hard_state.clone()), entries.to_vec());
    disk.perform_write(&DiskWrite::Append { hard_state, entries, sync: true }, true).unwrap();
}

fn compact(disk: &mut EngineDisk, snapshot: LogPosition, base: LogPosition) {
    let data = b"state".as_slice().into();
    disk.perform_write(&DiskWrite::Compact { snapshot, data, base }, true).unwrap();
}

fn at(index: u64, term: u64) -> LogPosition {
    LogPosition { index, term }
}

/// The engine's newest log file.
fn log_file(dir: &Path) -> PathBuf {
    let files = fs::read_dir(dir.join("log")).unwrap().flatten().map(|file| file.path());
    files.filter(|path| path.extension().is_some_and(|e| e == "raftlog")).max().unwrap()
}

#[test]
fn a_new_log_is_empty_and_stays_so() {
    let dir = tempfile::tempdir().unwrap();
    for _ in 0..2 {
        let (_, loaded) = open(dir.path());
        assert_eq!((loaded.hard_state, loaded.base), (HardState::default(), at(0, 0)));
        assert!(loaded.entries.is_empty() && loaded.snapshot.is_none());
    }
}

#[test]
fn erasing_removes_discarded_entries_and_survives_a_crash_at_either_rename() {
    let dir = tempfile::tempdir().unwrap();
    let (mut disk, created) = open(dir.path());
    append(&mut disk, &hard(1, 8), &entries(1..=9, 1));
    compact(&mut disk, at(8, 1), at(8, 1));
    let has_discarded = || {
        let bytes = fs::read(log_file(dir.path())).unwrap();
        String::from_utf8_lossy(&bytes).contains("data of 3")
    };
    assert!(has_discarded());
    // A crash before the first rename leaves an incomplete copy.
    fs::create_dir(dir.path().join(NEW_LOG)).unwrap();
    fs::write(dir.path().join(NEW_LOG).join("0000000000000001.raftlog"), "torn").unwrap();
    disk.perform_write(&DiskWrite::Erase { through: 8 }, true).unwrap();
    assert!(!has_discarded() && !dir.path().join(OLD_LOG).exists());
    append(&mut disk, &hard(1, 9), &entries(10..=10, 1));
    drop(disk);
    // A crash between the renames leaves no `log`.
    fs::rename(dir.path().join("log"), dir.path().join(NEW_LOG)).unwrap();
    fs::create_dir(dir.path().join(OLD_LOG)).unwrap();
    let (_, loaded) = open(dir.path());
    assert_eq!((loaded.hard_state, loaded.base), (hard(1, 9), at(8, 1)));
    assert_eq!((loaded.entries, loaded.log_id), (entries(9..=10, 1), created.log_id));
    assert!(!dir.path().join(OLD_LOG).exists());
}

#[test]
fn compacted_entries_that_reappear_are_compacted_again() {
    for last in [8, 12] {
        let dir = tempfile::tempdir().unwrap();
        let (mut disk, _) = open(dir.path());
        append(&mut disk, &hard(1, 8), &entries(1..=last, 1));
        // As the engine leaves it when it forgot the removal.
        snapshot_file::write(dir.path(), at(8, 1), b"state").unwrap();
        let mut batch = LogBatch::default();
        put_position(&mut batch, KEY_BASE, at(8, 1)).unwrap();
        put_position(&mut batch, KEY_SNAPSHOT, at(8, 1)).unwrap();
        disk.commit(&mut batch, true).unwrap();
        drop(disk);
        let (mut disk, loaded) = open(dir.path());
        assert_eq!(loaded.entries, entries(9..=last, 1));
        append(&mut disk, &hard(1, 8), &entries(last + 1..=last + 2, 1));
        drop(disk);
        assert_eq!(open(dir.path()).1.entries, entries(9..=last + 2, 1));
    }
}

#[test]
fn entries_hard_state_and_truncation_survive_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let (mut disk, _) = open(dir.path());
    append(&mut disk, &hard(1, 2), &entries(1..=5, 1));
    append(&mut disk, &hard(2, 3), &entries(4..=4, 2));
    drop(disk);
    let (_, loaded) = open(dir.path());
    assert_eq!(loaded.hard_state, hard(2, 3));
    assert_eq!(loaded.entries, [entries(1..=3, 1), entries(4..=4, 2)].concat());
}

#[test]
fn compaction_and_its_snapshot_survive_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let (mut disk, _) = open(dir.path());
    append(&mut disk, &hard(1, 10), &entries(1..=10, 1));
    for (snapshot, base) in [(at(6, 1), at(5, 1)), (at(9, 1), at(7, 1))] {
        compact(&mut disk, snapshot, base);
    }
    append(&mut disk, &hard(1, 11), &entries(11..=11, 1));
    drop(disk);
    let (_, loaded) = open(dir.path());
    assert_eq!(loaded.base, at(7, 1));
    assert_eq!(loaded.entries, entries(8..=11, 1));
    assert_eq!(loaded.snapshot, Some((at(9, 1), b"state".to_vec())));
}

#[test]
fn a_received_snapshot_replaces_the_log() {
    let dir = tempfile::tempdir().unwrap();
    let (mut disk, _) = open(dir.path());
    append(&mut disk, &hard(1, 2), &entries(1..=30, 1));
    let data = b"theirs".as_slice().into();
    let reset = DiskWrite::Reset { hard_state: hard(3, 20), snapshot: at(20, 3), data };
    disk.perform_write(&reset, true).unwrap();
    append(&mut disk, &hard(3, 21), &entries(21..=22, 3));
    drop(disk);
    let (_, loaded) = open(dir.path());
    assert_eq!(loaded.base, at(20, 3));
    assert_eq!(loaded.entries, entries(21..=22, 3), "nothing of the old log is left");
    assert_eq!(loaded.snapshot, Some((at(20, 3), b"theirs".to_vec())));
}

#[test]
fn a_snapshot_that_was_saved_and_not_referred_to_is_not_used() {
    let dir = tempfile::tempdir().unwrap();
    let (mut disk, _) = open(dir.path());
    append(&mut disk, &hard(1, 3), &entries(1..=3, 1));
    snapshot_file::write(dir.path(), at(3, 1), b"state").unwrap();
    drop(disk);
    let (_, loaded) = open(dir.path());
    assert_eq!((loaded.snapshot, loaded.entries.len()), (None, 3));
}

#[test]
fn a_torn_tail_costs_the_last_write_only() {
    let dir = tempfile::tempdir().unwrap();
    let (mut disk, _) = open(dir.path());
    append(&mut disk, &hard(1, 1), &entries(1..=3, 1));
    let whole = written(dir.path());
    let last = DiskWrite::Append { hard_state: None, entries: entries(4..=4, 1), sync: true };
    // The write was never synced, so it was never acknowledged.
    disk.perform_write(&last, false).unwrap();
    drop(disk);
    let file = fs::OpenOptions::new().write(true).open(log_file(dir.path())).unwrap();
    file.set_len(whole + 9).unwrap();
    let torn = fs::read(log_file(dir.path())).unwrap();
    assert_eq!(inspect(dir.path()).unwrap().0.entries, entries(1..=3, 1));
    assert!(fs::read(log_file(dir.path())).unwrap() == torn, "the inspection changed the log");
    let (mut disk, loaded) = open(dir.path());
    assert_eq!(loaded.entries, entries(1..=3, 1));
    append(&mut disk, &hard(1, 1), &entries(4..=5, 1));
    drop(disk);
    assert_eq!(open(dir.path()).1.entries, entries(1..=5, 1));
}

#[test]
fn a_damaged_alignment_in_the_header_of_a_file_is_ignored() {
    let dir = tempfile::tempdir().unwrap();
    let (mut disk, _) = open(dir.path());
    append(&mut disk, &hard(1, 1), &entries(1..=3, 1));
    drop(disk);
    let mut bytes = fs::read(log_file(dir.path())).unwrap();
    // The alignment becomes 2^56, and the file ends in preallocated zeros, as after a crash.
    bytes[61] ^= 1;
    bytes.extend([0; 4_096]);
    fs::write(log_file(dir.path()), &bytes).unwrap();
    assert_eq!(inspect(dir.path()).unwrap().0.entries, entries(1..=3, 1));
    assert_eq!(open(dir.path()).1.entries, entries(1..=3, 1));
}

#[test]
fn a_flipped_bit_in_the_compression_type_of_a_batch_is_reported() {
    // The engine compresses only the longer entry.
    for len in [10, 100_000] {
        let dir = tempfile::tempdir().unwrap();
        let (mut disk, _) = open(dir.path());
        let compression_type = written(dir.path()) as usize + 7;
        append(&mut disk, &hard(1, 1), &[Entry { data: vec![7; len].into(), ..entry(1, 1) }]);
        drop(disk);
        let intact = fs::read(log_file(dir.path())).unwrap();
        assert_eq!(intact[compression_type], u8::from(len > 10));
        for bit in 0..8 {
            let mut bytes = intact.clone();
            bytes[compression_type] ^= 1 << bit;
            fs::write(log_file(dir.path()), &bytes).unwrap();
            // The engine caches the last block that a thread has read.
            let error = std::thread::scope(|it| it.spawn(|| open_error_of(dir.path())).join());
            let error = error.expect("opening the log should not panic");
            assert!(matches!(error, DiskError::Corrupt { .. }), "bit {bit}, {len} bytes: {error}");
        }
    }
}

#[test]
fn a_write_that_the_marker_cannot_record_is_not_acknowledged() {
    let dir = tempfile::tempdir().unwrap();
    let (mut disk, _) = open(dir.path());
    let read_only = fs::File::open(dir.path().join(MARKER_FILE)).unwrap();
    disk.marker_file = DurabilityMarkerFile::new(std::sync::Arc::new(read_only)).unwrap().0;
    let error = disk.perform_write(&DiskWrite::Witness(BTreeMap::new()), true).unwrap_err();
    assert!(matches!(error, DiskError::Io { .. }), "{error}");

    // The next process can acknowledge the write, so it has to record it.
    let unrecorded = disk.marker;
    drop(disk);
    open(dir.path());
    assert_eq!(read_marker(&dir.path().join(MARKER_FILE)).unwrap(), Some(unrecorded));
}

#[test]
fn a_log_that_lost_acknowledged_data_is_rejected_at_every_start() {
    let damages: [fn(&mut Vec<u8>, usize); 4] = [
        |bytes, first| bytes[first + 20] ^= 1,
        |bytes, first| bytes.truncate(first + 20),
        |bytes, _| bytes.clear(),
        |bytes, _| *bytes.iter_mut().rfind(|byte| **byte != 0).unwrap() ^= 1,
    ];
    for damage in damages {
        let dir = tempfile::tempdir().unwrap();
        let (mut disk, _) = open(dir.path());
        append(&mut disk, &hard(1, 1), &entries(1..=3, 1));
        let first = written(dir.path()) as usize;
        append(&mut disk, &hard(1, 3), &entries(4..=4, 1));
        append(&mut disk, &hard(2, 3), &entries(5..=9, 2));
        drop(disk);
        let mut bytes = fs::read(log_file(dir.path())).unwrap();
        damage(&mut bytes, first);
        fs::write(log_file(dir.path()), &bytes).unwrap();
        for _ in 0..2 {
            let text = open_error_of(dir.path()).to_string();
            assert!(text.contains("is corrupt") && text.contains("--replace"), "{text}");
        }
        assert!(fs::read(log_file(dir.path())).unwrap() == bytes, "the log was changed");
    }
}

#[test]
fn a_log_without_its_files_is_not_new_while_a_snapshot_remains() {
    let dir = tempfile::tempdir().unwrap();
    let (mut disk, _) = open(dir.path());
    append(&mut disk, &hard(1, 3), &entries(1..=3, 1));
    compact(&mut disk, at(3, 1), at(3, 1));
    drop(disk);
    fs::remove_dir_all(dir.path().join(LOG)).unwrap();
    fs::remove_file(dir.path().join(MARKER_FILE)).unwrap();
    assert!(matches!(open_error_of(dir.path()), DiskError::Corrupt { .. }));
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1, "only the snapshot should exist");
}

#[test]
fn the_original_of_a_rewrite_is_kept_if_its_replacement_is_unusable() {
    let dir = tempfile::tempdir().unwrap();
    let (mut disk, _) = open(dir.path());
    append(&mut disk, &hard(1, 3), &entries(1..=3, 1));
    drop(disk);
    fs::rename(dir.path().join(LOG), dir.path().join(OLD_LOG)).unwrap();
    fs::create_dir(dir.path().join(LOG)).unwrap();
    assert!(matches!(open_error_of(dir.path()), DiskError::Corrupt { .. }));
    assert!(dir.path().join(OLD_LOG).exists());
}

#[test]
fn a_log_from_a_release_without_markers_can_be_opened() {
    let dir = tempfile::tempdir().unwrap();
    let (mut disk, _) = open(dir.path());
    append(&mut disk, &hard(3, 2), &entries(1..=3, 1));
    let mut batch = LogBatch::default();
    batch.delete(GROUP, KEY_WRITES.to_vec());
    disk.engine.write(&mut batch, true).unwrap();
    drop(disk);
    // As that release leaves it after this one was there, and as it was before.
    for there in [true, false] {
        if !there {
            fs::remove_file(dir.path().join("confirmed")).unwrap();
        }
        let (disk, loaded) = open(dir.path());
        assert_eq!((loaded.hard_state, loaded.entries), (hard(3, 2), entries(1..=3, 1)));
        drop(disk);
    }
    let (mut disk, _) = open(dir.path());
    append(&mut disk, &hard(3, 3), &entries(4..=4, 3));
    drop(disk);
    assert_eq!(open(dir.path()).1.entries.len(), 4);
}

/// Bytes of the newest log file up to its last one that is not zero.
fn written(dir: &Path) -> u64 {
    let bytes = fs::read(log_file(dir)).unwrap();
    bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last as u64 + 1)
}

#[test]
fn a_corrupt_snapshot_is_rejected_with_its_path() {
    let dir = tempfile::tempdir().unwrap();
    let (mut disk, _) = open(dir.path());
    append(&mut disk, &hard(1, 3), &entries(1..=3, 1));
    compact(&mut disk, at(3, 1), at(3, 1));
    drop(disk);
    let mut files = fs::read_dir(dir.path()).unwrap().flatten().map(|file| file.path());
    let file = files.find(|path| path.display().to_string().contains("snapshot-")).unwrap();
    let mut bytes = fs::read(&file).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(&file, bytes).unwrap();
    let text = open_error_of(dir.path()).to_string();
    assert!(text.contains("checksum does not match"), "{text}");
    assert!(text.contains(&file.display().to_string()) && text.contains("--replace"), "{text}");
}

#[test]
fn two_processes_do_not_share_a_log() {
    let dir = tempfile::tempdir().unwrap();
    let (_disk, _) = open(dir.path());
    assert!(matches!(open_error_of(dir.path()), DiskError::Io { .. }));
}

/// The same data as in `tests/cluster/upgrade.rs`, where nodes show no token that has expired.
#[test]
fn the_log_of_the_first_release_is_read_and_has_its_join_token_for_two_nodes() {
    let dir = tempfile::tempdir().unwrap();
    let archive = faasm_harness::repository().join("tests/data/v1.tar.xz");
    let mut tar = std::process::Command::new("tar");
    tar.arg("-xJf").arg(archive).arg("-C").arg(dir.path()).arg("cluster/n1/raft");
    assert!(tar.status().unwrap().success());
    let (_, loaded) = open(&dir.path().join("cluster/n1/raft"));
    let mut machine = StateMachine::restore(&loaded.snapshot.unwrap().1).unwrap();
    for entry in loaded.entries {
        if entry.get_entry_type() == EntryType::EntryNormal && !entry.data.is_empty() {
            machine.apply(entry.index, &entry.data).unwrap();
        }
    }
    let tokens = machine.members().join_tokens().iter();
    let tokens: Vec<_> = tokens.map(|token| (token.hash.short_id(), token.uses)).collect();
    assert_eq!(tokens, [("79ef89583ae3".to_owned(), 2)]);
}
