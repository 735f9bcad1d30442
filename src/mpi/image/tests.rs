//! The encoding keeps the identity of objects, and its reader survives damage.

use faasm_instance::memory::handle::MemoryHandle;

use super::*;
use crate::api::p2p::RequestEntry;
use crate::api::rank::MpiRank;
use crate::engine::{MatchPattern, MemorySpan, RankWorld, ReceiveTarget};
use crate::handles::HandleTable;
use crate::types::{Datatype, TypeRecipe};

fn endpoint() -> Arc<RankEndpoint> {
    RankEndpoint::new(RankWorld::local(1, tokio::runtime::Handle::current()), 0)
}

fn memory() -> RankMemory {
    RankMemory::new(Arc::new(MemoryHandle::empty()))
}

fn round_trip<T: Persist>(value: &T) -> T {
    let mut image = ImageWriter::new();
    image.write(value);
    ImageReader::new(image.finish().unwrap(), endpoint(), memory()).unwrap().read().unwrap()
}

/// Each level refers twice to the one below, so only sharing keeps its encoding small.
fn nested_datatype(depth: u32) -> Datatype {
    (0..depth).fold(Datatype::byte(), |inner, _| {
        let recipe = TypeRecipe::Struct { lengths: vec![1, 0], displacements: vec![0, 0] };
        Datatype::derive(recipe, vec![inner; 2], false, &TypeBudget::default()).unwrap()
    })
}

#[tokio::test]
async fn the_deepest_datatype_keeps_its_shared_components() {
    let restored = round_trip(&nested_datatype(MAX_DEPTH));
    assert!(restored.components()[0] == restored.components()[1]);
}

#[tokio::test]
async fn a_restored_table_rejects_stale_handles_and_issues_the_same_new_ones() {
    let mut table = HandleTable::<i64, 1>::default();
    let [stale, live] = [1, i64::MIN].map(|value| table.insert(value).unwrap());
    table.remove(stale);
    let mut restored = round_trip(&table);
    assert_eq!(restored.insert(3), table.insert(3));
    assert_eq!((restored.get(stale), restored.get(live)), (None, Some(&i64::MIN)));
}

#[tokio::test]
async fn a_truncated_image_is_rejected_and_a_changed_one_causes_no_panic() {
    let mut rank = MpiRank::new(endpoint());
    let pattern = MatchPattern { context: 0, source: None, world_source: None, tag: Some(1) };
    let span = MemorySpan { memory: memory(), address: 8, count: 2, datatype: nested_datatype(2) };
    let request = rank.endpoint.receive(pattern, ReceiveTarget::Guest(span));
    rank.p2p.insert_on(&rank.world, RequestEntry::Once(request)).unwrap();
    let mut image = ImageWriter::new();
    rank.save(&mut image);
    let bytes = image.finish().unwrap();

    let restore = |bytes: Bytes| {
        let mut rank = MpiRank::new(endpoint());
        let mut image = ImageReader::new(bytes, rank.endpoint.clone(), memory())?;
        let mut queues = rank.restore(&mut image)?;
        image.finish()?;
        rank.endpoint.restore_inbox(&mut queues).map(|()| rank.endpoint.queue_lengths())
    };
    assert_eq!(restore(bytes.clone()), Ok((1, 0)));
    for at in 0..bytes.len() {
        assert!(restore(bytes.slice(..at)).is_err(), "{at} bytes were accepted");
        for mask in [1, 0x7f, 0x80] {
            let mut changed = bytes.to_vec();
            changed[at] ^= mask;
            _ = restore(changed.into());
        }
    }
}
