//! A local read returns one consistent version, or nothing.

use std::os::unix::fs::FileExt;

use faasm_wire::state::{CHUNK, chunk_hash};

use super::support::*;
use crate::store::StoreError;

#[test]
fn stored_chunks_are_read_with_their_hashes_unless_they_changed_or_are_damaged()
-> Result<(), StoreError> {
    const LEN: usize = CHUNK as usize;
    let dir = temp_dir();
    let mut node = StoreFixture::open(dir.path());
    // The fixture keeps all values in one shard.
    let name = (0..).map(|n| format!("k{n}")).find(|name| key(name).shard() == SHARD).unwrap();
    assert_eq!(node.store.stored_version(&key(&name)), None);
    let first = node.write(&name, push(&[(0, b"begin"), (2 * CHUNK, b"end")])).unwrap().version;
    assert_eq!(node.store.stored_version(&key(&name)), Some((first, 2 * CHUNK + 3)));
    let read = |node: &StoreFixture, version| {
        let mut pages = vec![1; 3 * LEN];
        let hashes = node.store.read_stored((&key(&name), version), 0..3, &mut pages)?;
        assert_eq!(hashes, pages.chunks(LEN).map(chunk_hash).collect::<Vec<_>>());
        Some(pages[..2 * LEN + 3].to_vec())
    };
    assert_eq!(read(&node, first), Some(node.bytes(&name)));

    let second = node.write(&name, push(&[(1, b"x")])).unwrap().version;
    assert_eq!(read(&node, first), None);
    assert_eq!(read(&node, second), Some(node.bytes(&name)));

    let values =
        node.store.lock_usable(SHARD)?.files.dir().as_path().join(format!("v{:016x}", first.seq));
    std::fs::File::options().write(true).open(values).unwrap().write_all_at(b"?", 0).unwrap();
    assert_eq!(read(&node, second), None);
    Ok(())
}
