//! A shard's checkpoint file stays in proportion to its live metadata.

use std::path::PathBuf;

use faasm_wire::state::{WriteCondition, WriteOp};

use super::support::*;
use crate::store::checkpoint_file;

/// Long keys, whose metadata exceeds the size below which a file is never rewritten.
fn names() -> impl Iterator<Item = String> {
    (0..200).map(|index| format!("{index:0200}"))
}

fn write_all(node: &mut StoreFixture) {
    for name in names() {
        node.append(&name, b"x").unwrap();
        node.acknowledged_below = node.number;
    }
}

fn delete_all_but_one(node: &mut StoreFixture) {
    for name in names().skip(1) {
        node.write(&name, WriteOp::Delete { condition: WriteCondition::Any }).unwrap();
        node.acknowledged_below = node.number;
    }
}

fn shard_directory(node: &StoreFixture) -> PathBuf {
    node.dir.join("values").join(SHARD.0.to_string())
}

/// Takes a checkpoint, and returns the size of the shard's checkpoint files.
fn checkpoint(node: &StoreFixture) -> u64 {
    let (_, failures) = node.store.checkpoint(0).unwrap();
    assert!(failures.is_empty(), "{failures:?}");
    let files = std::fs::read_dir(shard_directory(node)).unwrap();
    files
        .map(Result::unwrap)
        .filter(|file| file.file_name().to_str().and_then(checkpoint_file::parse_number).is_some())
        .map(|file| file.metadata().unwrap().len())
        .sum()
}

#[test]
fn restarts_do_not_postpone_a_rewrite() {
    let dir = temp_dir();
    let (mut node, mut sizes) = (StoreFixture::open(dir.path()), Vec::new());
    for _ in 0..5 {
        write_all(&mut node);
        sizes.push(checkpoint(&node));
        node = node.restart();
    }
    assert!(sizes[1] > sizes[0] && sizes.iter().all(|size| *size < 4 * sizes[0]), "{sizes:?}");
}

#[test]
fn the_file_shrinks_when_most_keys_are_deleted() {
    let dir = temp_dir();
    let mut node = StoreFixture::open(dir.path());
    write_all(&mut node);
    let before = checkpoint(&node);
    node = node.restart();
    delete_all_but_one(&mut node);
    let after = checkpoint(&node);
    assert!(after < before / 10, "{after} bytes, {before} before");
    assert_eq!(node.restart().bytes(&names().next().unwrap()), b"x");
}

#[test]
fn a_failed_rewrite_is_replaced_by_an_append_and_retried() {
    let dir = temp_dir();
    let mut node = StoreFixture::open(dir.path());
    write_all(&mut node);
    let before = checkpoint(&node);
    delete_all_but_one(&mut node);
    let next = shard_directory(&node).join("meta-2");
    std::os::unix::fs::symlink("missing/file", next).unwrap();
    assert!(checkpoint(&node) > before);
    node = node.restart();
    assert_eq!(names().filter(|name| stat(&mut node, name).is_some()).count(), 1);
    node.append("another", b"x").unwrap();
    assert!(checkpoint(&node) < before / 10);
}
