//! Acknowledged writes are never lost silently: corrupt logs, torn writes and failed write-back.

use std::fs;
use std::path::{Path, PathBuf};

use faasm_harness::isolated;

use super::model::copy_tree;
use super::support::*;
use super::*;

fn newest_log_file(dir: &Path) -> PathBuf {
    let files = fs::read_dir(dir.join("log")).unwrap().flatten().map(|file| file.path());
    files.filter(|path| path.extension().is_some_and(|end| end == "raftlog")).max().unwrap()
}

/// A closed store whose value `k` is `abc`, written by three commits.
fn three_appends() -> tempfile::TempDir {
    let dir = temp_dir();
    let mut node = StoreFixture::open(dir.path());
    for byte in b"abc" {
        node.append("k", &[*byte]).unwrap();
    }
    dir
}

/// Starts as the only node of a cluster, and reads `k`.
fn read_without_peers(dir: &Path) -> Result<Vec<u8>, StoreError> {
    let store =
        ShardStore::open(StoreOptions { has_peers: false, ..StoreFixture::options(dir) }, 0)?;
    store.apply(SHARD, store.shard_status(SHARD)?.last, 0)?;
    let mut node = StoreFixture::of(store, dir);
    Ok(stat(&mut node, "k").map_or_else(Vec::new, |_| node.bytes("k")))
}

#[test]
fn no_flipped_bit_in_the_newest_log_file_drops_a_write_without_an_error() {
    let intact = three_appends();
    let log = fs::read(newest_log_file(intact.path())).unwrap();
    let mut detected = 0;
    for at in (0..log.len()).step_by(23).chain([log.len() - 1]) {
        let (dir, mut log) = (temp_dir(), log.clone());
        copy_tree(intact.path(), dir.path(), &mut |_, bytes| Some(bytes));
        log[at] ^= 1 << (at % 8);
        fs::write(newest_log_file(dir.path()), log).unwrap();
        match read_without_peers(dir.path()) {
            Ok(bytes) => assert_eq!(bytes, b"abc", "after a flip in byte {at}"),
            Err(_) => {
                detected += 1;
                assert!(read_without_peers(dir.path()).is_err(), "second start, byte {at}");
            }
        }
    }
    assert!(detected > 10, "only {detected} flips had an effect");
}

#[test]
fn the_error_for_a_truncated_log_says_how_to_start_without_the_lost_writes() {
    let dir = three_appends();
    let file = fs::File::options().write(true).open(newest_log_file(dir.path())).unwrap();
    file.set_len(file.metadata().unwrap().len() - 1).unwrap();
    let error = read_without_peers(dir.path()).unwrap_err().to_string();
    assert!(error.contains("faasm recover"), "{error}");
    // Earlier releases gave this remedy.
    fs::remove_file(dir.path().join("confirmed")).unwrap();
    assert_eq!(read_without_peers(dir.path()).unwrap(), b"ab");
}

#[test]
fn a_write_that_a_crash_tore_before_its_sync_is_dropped_without_an_error() {
    let before = three_appends();
    let durable = fs::read(newest_log_file(before.path())).unwrap().len();
    let after = temp_dir();
    copy_tree(before.path(), after.path(), &mut |_, bytes| Some(bytes));
    let mut node = StoreFixture::open(after.path());
    node.number = 3;
    node.append("k", b"d").unwrap();
    drop(node);
    let log = fs::read(newest_log_file(after.path())).unwrap();
    for written in (durable..log.len() - 8).step_by(29) {
        let dir = temp_dir();
        copy_tree(before.path(), dir.path(), &mut |_, bytes| Some(bytes));
        fs::write(newest_log_file(dir.path()), [&log[..written], &[0; 4096]].concat()).unwrap();
        assert_eq!(read_without_peers(dir.path()).unwrap(), b"abc", "{written} bytes");
    }
}

/// The store is on a loop device whose sparse image is on a small tmpfs. Write-back fails while that
/// tmpfs is full.
#[test]
fn a_checkpoint_fails_after_a_write_back_error_that_another_process_saw_first() {
    let setup = "cd \"$DIR\" && mkdir backing disk && mount -t tmpfs -o size=16m none backing \
                 && truncate -s 256m backing/image && mkfs.ext4 -q -O ^has_journal backing/image \
                 && mount -o loop,errors=continue backing/image disk";
    if let Some(dir) = isolated(&["--mount"], setup) {
        fail_write_back(&dir);
    }
}

fn fail_write_back(dir: &Path) {
    let syncfs = || rustix::fs::syncfs(fs::File::open(dir.join("disk")).unwrap());
    let mut node = StoreFixture::open(&dir.join("disk/state"));
    node.store.checkpoint(0).unwrap();
    node.write("k", push(&[(0, &[7; 1 << 19])])).unwrap();

    let filler = dir.join("backing/filler");
    fs::write(&filler, vec![1; 16 << 20]).unwrap_err();
    syncfs().expect_err("write-back of the value should fail");
    fs::remove_file(filler).unwrap();
    assert!((0..3).any(|_| syncfs().is_ok()), "a new descriptor no longer sees the error");

    let checkpoint = node.store.checkpoint(0);
    assert!(matches!(checkpoint, Err(StoreError::Log(_))), "{checkpoint:?}");
}
