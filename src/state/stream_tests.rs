//! Tests of streaming against an in-memory primary that keeps old versions and can reply in parts.

use super::*;
use crate::fake::MemoryPrimary;

fn global_value(primary: &Arc<MemoryPrimary>) -> GlobalValue {
    GlobalValue::new(primary.clone(), StateKey { user: "alice".into(), key: "k".into() })
}

async fn write(primary: &Arc<MemoryPrimary>, bytes: &[u8]) -> WriteOutcome {
    let mut writer = ValueWriter::new(global_value(primary), 0);
    for fragment in bytes.chunks(MAX_FRAGMENT) {
        writer.write_fragment(Bytes::copy_from_slice(fragment), ()).await.unwrap();
    }
    assert_eq!(writer.bytes_written(), bytes.len() as u64);
    writer.commit(ValueCommit { replace: true, condition: WriteCondition::Any }).await.unwrap()
}

async fn read(primary: &Arc<MemoryPrimary>, range: ByteExtent) -> Result<Vec<u8>, StateError> {
    let value = global_value(primary);
    let first = value.read_first(range).await?;
    let end = range.off.saturating_add(range.len).min(first.len);
    let range = ByteExtent { off: range.off, len: end.saturating_sub(range.off) };
    let mut got = first.bytes.to_vec();
    let mut rest = value.read_rest(range, got.len() as u64, first.version);
    while let Some(fragment) = rest.next().await {
        got.extend_from_slice(&fragment?);
    }
    Ok(got)
}

fn pattern(len: usize) -> Vec<u8> {
    (0..len).map(|i| (i * 7 + i / 4096) as u8).collect()
}

#[tokio::test]
async fn any_range_reads_back_what_was_written() {
    let primary = MemoryPrimary::new();
    let whole = pattern(5 * MAX_FRAGMENT + 12_345);
    let len = whole.len() as u64;
    write(&primary, &whole).await;
    for (off, len) in [
        (0, len),
        (0, u64::MAX),
        (1, len - 1),
        (4095, 2),
        (MAX_FRAGMENT as u64 - 1, 2 * MAX_FRAGMENT as u64),
        (len - 1, 1),
        (len - 1, 100),
        (len, 5),
        (7, 0),
    ] {
        let got = read(&primary, ByteExtent { off, len }).await.unwrap();
        let (from, to) = (off as usize, off.saturating_add(len).min(whole.len() as u64) as usize);
        assert!(got == whole[from..to], "{off} + {len}: {} bytes", got.len());
    }
}

#[tokio::test]
async fn partial_replies_are_followed_by_further_requests() {
    let primary = MemoryPrimary::new();
    let whole = pattern(3 * MAX_FRAGMENT);
    write(&primary, &whole).await;
    primary.set_max_chunks(3);
    assert!(
        read(&primary, ByteExtent { off: 5000, len: u64::MAX }).await.unwrap() == whole[5000..]
    );
}

#[tokio::test]
async fn a_reader_sees_one_version_or_fails() {
    let primary = MemoryPrimary::new();
    let old = pattern(8 * MAX_FRAGMENT);
    write(&primary, &old).await;
    let value = global_value(&primary);
    let range = ByteExtent { off: 0, len: old.len() as u64 };
    let first = value.read_first(range).await.unwrap();
    write(&primary, &vec![9; 8 * MAX_FRAGMENT]).await;
    let mut got = first.bytes.to_vec();
    let mut rest = value.read_rest(range, got.len() as u64, first.version);
    while let Some(fragment) = rest.next().await {
        got.extend_from_slice(&fragment.unwrap());
    }
    assert!(got == old);

    let first = value.read_first(range).await.unwrap();
    let mut rest = value.read_rest(range, first.bytes.len() as u64, first.version);
    write(&primary, b"new").await;
    primary.drop_old_versions();
    assert_eq!(rest.next().await, Some(Err(StateError::Rejected(OpRejection::Retry))));
    assert_eq!(rest.next().await, None);
}

#[tokio::test]
async fn fragments_in_flight_are_bounded() {
    let primary = MemoryPrimary::new();
    let whole = pattern(20 * MAX_FRAGMENT);
    write(&primary, &whole).await;
    read(&primary, ByteExtent { off: 0, len: u64::MAX }).await.unwrap();
    let max = primary.max_in_flight();
    assert!((2..=MAX_FRAGMENTS_IN_FLIGHT).contains(&max), "{max} at once");
}

#[tokio::test]
async fn a_write_is_invisible_until_its_commit_checks_the_condition() {
    let primary = MemoryPrimary::new();
    let was = write(&primary, b"old").await;
    let mut writer = ValueWriter::new(global_value(&primary), 0);
    for fragment in pattern(3 * MAX_FRAGMENT).chunks(MAX_FRAGMENT) {
        writer.write_fragment(Bytes::copy_from_slice(fragment), ()).await.unwrap();
    }
    assert_eq!(read(&primary, ByteExtent { off: 0, len: 10 }).await.unwrap(), b"old");
    let now = write(&primary, b"other").await;
    let commit = ValueCommit { replace: true, condition: WriteCondition::Version(was.version) };
    let rejected = writer.commit(commit).await.unwrap_err();
    assert_eq!(rejected, StateError::Rejected(OpRejection::Mismatch(Some(now.version))));
    assert_eq!(read(&primary, ByteExtent { off: 0, len: 10 }).await.unwrap(), b"other");
}

#[tokio::test]
async fn an_abandoned_write_is_unstaged() {
    let primary = MemoryPrimary::new();
    for rejected in [false, true] {
        let mut writer = ValueWriter::new(global_value(&primary), 0);
        for fragment in pattern(3 * MAX_FRAGMENT).chunks(MAX_FRAGMENT) {
            writer.write_fragment(Bytes::copy_from_slice(fragment), ()).await.unwrap();
            writer.keep_alive().await.unwrap();
        }
        assert_eq!(primary.staged_pushes(), 1);
        match rejected {
            false => drop(writer),
            true => {
                let commit = ValueCommit { replace: true, condition: WriteCondition::Exists };
                writer.commit(commit).await.unwrap_err();
            }
        }
        while primary.staged_pushes() > 0 {
            tokio::task::yield_now().await;
        }
    }
}

#[tokio::test]
async fn a_partial_write_preserves_the_rest() {
    let primary = MemoryPrimary::new();
    write(&primary, &[1; 10_000]).await;
    let mut writer = ValueWriter::new(global_value(&primary), 4000);
    writer.write_fragment(Bytes::from_static(b"xyz"), ()).await.unwrap();
    let commit = ValueCommit { replace: false, condition: WriteCondition::Exists };
    assert_eq!(writer.commit(commit).await.unwrap().len, 10_000);
    let got = read(&primary, ByteExtent { off: 3999, len: 5 }).await.unwrap();
    assert_eq!(got, b"\x01xyz\x01");
}

#[test]
fn replies_that_lack_their_bytes_are_errors() {
    let version = ValueVersion { generation: 1, seq: 1 };
    let extents = vec![ByteExtent { off: 4096, len: 4096 }];
    let pulled = PulledBytes { version, len: 10_000, extents, next_offset: 8192 };
    let bytes = Bytes::from(vec![1; 4096]);
    assert_eq!(
        extract_range(&pulled, &bytes, ByteExtent { off: 5000, len: 10 }).unwrap().len(),
        10
    );
    assert!(extract_range(&pulled, &bytes, ByteExtent { off: 0, len: 10 }).is_err());
    assert!(
        extract_range(&pulled, &bytes.slice(..100), ByteExtent { off: 5000, len: 10 }).is_err()
    );
    let overflowing = PulledBytes { extents: vec![ByteExtent { off: u64::MAX, len: 9 }], ..pulled };
    assert!(extract_range(&overflowing, &bytes, ByteExtent { off: 5000, len: 10 }).is_err());
}
