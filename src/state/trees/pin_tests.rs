//! Pins of file trees, in virtual time.

use faasm_files::{FileUpload, PinnedReadError, TreeExport};

use super::*;

const SMALL: usize = 1_000;
const LARGE: usize = 1 << 20;

/// Replaces a file in the log and a file in a piece.
async fn write_files(node: &MountedNode, byte: u8) {
    node.put("small", vec![byte; SMALL]).await;
    let mut upload = FileUpload::new(node.mount.clone());
    upload.add_piece(vec![byte; LARGE].into()).await.unwrap();
    let (name, condition) = ("large".to_owned(), PutCondition::Any);
    let to = PutDestination { directory: ROOT, name, mode: None, modified: None, condition };
    upload.finish(to).await.unwrap();
}

async fn pin(node: &MountedNode) -> TreeExport {
    let pinned = node.mount.pin(MINUTE).await.unwrap();
    // The ids of pieces have the real time, in milliseconds.
    let now = faasm_util::clock::now_ms();
    while faasm_util::clock::now_ms() == now {
        tokio::task::yield_now().await;
    }
    TreeExport::new(pinned)
}

/// Checks that both files consist of `byte`, and releases the pin.
async fn verify(mut export: TreeExport, byte: u8) -> Result<(), PinnedReadError> {
    for len in [SMALL, LARGE] {
        let entry = export.next_entry()?.expect("the tree has two files");
        let batch = export.copy(&entry)?.next_batch().await?;
        assert!(batch.is_last && batch.chunks == [(0, Bytes::from(vec![byte; len]))], "{entry:?}");
    }
    Ok(())
}

fn stored_versions(owner: &MemoryPrimary) -> u64 {
    stored_bytes(owner) / LARGE as u64
}

fn assert_nothing_is_retained(owner: &MemoryPrimary) {
    assert_eq!(stored_versions(owner), 1);
    let count = |name| owner.keys().iter().filter(|(key, _)| key.key.contains(name)).count();
    assert_eq!(["/log-", "/pins", "/deferred"].map(count), [1, 0, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_pin_keeps_only_its_own_instant_through_many_compactions() {
    let (owner, reader, writer) = two_nodes();
    write_files(&writer, 0).await;
    reader.set(Fault::QuotaExhausted);
    let export = pin(&reader).await;
    let mut logs = std::collections::BTreeSet::new();
    for round in 1..10 {
        writer.put("small", vec![round; 60_000]).await;
        write_files(&writer, round).await;
        sleep(MINUTE).await;
        logs.insert(reader.mount.live_storage().await.unwrap().0);
    }
    assert!(logs.len() > MAX_KNOWN_LOGS);
    assert_eq!(stored_versions(&owner), 2);
    assert_eq!(verify(export, 0).await, Ok(()));
    sleep(MINUTE / 4).await;
    assert_nothing_is_retained(&owner);
    assert!(!reader.mount.has_work() && !writer.mount.has_work());
}

#[tokio::test(start_paused = true)]
async fn releasing_one_pin_leaves_the_storage_of_another() {
    let (owner, a, b) = two_nodes();
    write_files(&a, 1).await;
    let first = pin(&a).await;
    write_files(&a, 2).await;
    let second = pin(&b).await;
    write_files(&a, 3).await;
    sleep(2 * MINUTE).await;
    assert_eq!(verify(second, 2).await, Ok(()));
    sleep(MINUTE).await;
    assert_eq!(stored_versions(&owner), 2);
    assert_eq!(verify(first, 1).await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn an_outage_of_all_nodes_does_not_expire_a_pin() {
    let (_, reader, writer) = two_nodes();
    write_files(&writer, 1).await;
    let export = pin(&reader).await;
    write_files(&writer, 2).await;
    for fault in [Fault::None, Fault::Unreachable, Fault::None] {
        reader.set(fault);
        writer.set(fault);
        sleep(5 * MINUTE).await;
    }
    assert_eq!(verify(export, 1).await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn a_new_mount_frees_the_storage_of_an_abandoned_pin() {
    let (owner, reader, writer) = two_nodes();
    write_files(&writer, 1).await;
    let export = pin(&reader).await;
    write_files(&writer, 2).await;
    sleep(2 * MINUTE).await;
    reader.set(Fault::Unreachable);
    drop(writer);
    let _restarted = MountedNode::new(&owner, 4);
    sleep(MINUTE / 2).await;
    assert_eq!(stored_versions(&owner), 2);
    sleep(MINUTE).await;
    reader.set(Fault::None);
    sleep(MINUTE).await;
    assert_nothing_is_retained(&owner);
    assert_eq!(verify(export, 1).await, Err(PinnedReadError::NotRetained));
}

#[tokio::test(start_paused = true)]
async fn a_tree_on_full_disks_is_read_without_a_pin() {
    let (_, reader, writer) = two_nodes();
    write_files(&writer, 1).await;
    reader.set(Fault::DiskFull);
    assert_eq!(verify(pin(&reader).await, 1).await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn a_piece_that_the_current_tree_lacks_is_reported_as_lost() {
    let (owner, reader, writer) = two_nodes();
    write_files(&writer, 1).await;
    let (piece, _) = owner.keys().into_iter().find(|(key, _)| key.key.contains("/piece-")).unwrap();
    GlobalValue::new(owner, piece).delete(WriteCondition::Any).await.unwrap();
    assert_eq!(verify(pin(&reader).await, 1).await, Err(PinnedReadError::Lost));
}
