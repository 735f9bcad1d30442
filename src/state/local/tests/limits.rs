//! Tests of budgets, eviction and the cleanup after calls.

use std::sync::atomic::Ordering;

use faasm_types::errno::Errno;
use faasm_util::memfd::PAGE;
use futures_util::FutureExt;

use super::{MappedValue, TierFixture, call, key, set, set_part};
use crate::access::{MissingValue, PullScope, PushContent, ValuePart};

#[tokio::test]
async fn only_clean_unused_values_are_evicted() {
    let world = TierFixture::new();
    for name in ["old", "new", "dirty", "mapped", "next", "last"] {
        world.memory.put(&key(name), &[1; PAGE as usize]);
    }
    let node = world.node_with(4 * PAGE, 100 * PAGE);
    let keeps = call(&node);
    let mapped = MappedValue::get(&keeps, "mapped").await.unwrap();
    for name in ["old", "new", "dirty"] {
        let host = call(&node);
        let map = MappedValue::get(&host, name).await.unwrap();
        if name == "dirty" {
            map.poke(5, b"unpushed");
        }
    }
    assert_eq!((node.value_count(), node.memory_used()), (4, 4 * PAGE));
    let host = call(&node);
    let next = MappedValue::get(&host, "next").await.unwrap();
    assert_eq!(node.residency(&key("old")), None, "the one used longest ago goes first");
    let last = MappedValue::get(&host, "last").await.unwrap();
    assert_eq!((node.residency(&key("new")), node.value_count()), (None, 4));
    // What is left is mapped, or has something unpushed.
    assert_eq!(MappedValue::get(&host, "old").await.err(), Some(Errno::NoMem));
    assert_eq!(node.residency(&key("dirty")), Some((PAGE, false)));
    assert_eq!(&MappedValue::get(&host, "dirty").await.unwrap().peek()[5..13], b"unpushed");
    host.push("dirty", PushContent::ChangedChunks).await.unwrap();
    drop((mapped, next, last, host, keeps));
    let host = call(&node);
    MappedValue::get(&host, "old").await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn idle_values_are_evicted_unless_mapped_or_dirty() {
    let world = TierFixture::new();
    let node = world.node();
    for name in ["idle", "dirty", "mapped", "recent"] {
        world.memory.put(&key(name), &[1; PAGE as usize]);
        MappedValue::get(&call(&node), name).await.unwrap();
    }
    MappedValue::get(&call(&node), "dirty").await.unwrap().poke(5, b"unpushed");
    let _mapped = MappedValue::get(&call(&node), "mapped").await.unwrap();
    let use_one = async {
        tokio::time::sleep(super::super::IDLE_PERIOD / 2).await;
        MappedValue::get(&call(&node), "recent").await.unwrap();
        tokio::time::sleep(super::super::IDLE_PERIOD).await;
    };
    tokio::select! {
        biased;
        () = node.clone().evict_idle_values() => unreachable!("it never returns"),
        () = use_one => {}
    }
    assert_eq!((node.residency(&key("idle")), node.memory_used()), (None, 3 * PAGE));
    assert_eq!(&MappedValue::get(&call(&node), "dirty").await.unwrap().peek()[5..13], b"unpushed");
}

#[tokio::test]
async fn a_user_has_a_share_of_the_memory() {
    let world = TierFixture::new();
    world.memory.put(&key("k"), &[1; 3 * PAGE as usize]);
    let node = world.node_with(100 * PAGE, 2 * PAGE);
    let host = call(&node);
    assert_eq!(MappedValue::get(&host, "k").await.err(), Some(Errno::Quota));
    assert_eq!(set(&host, "own", &[0; 3 * PAGE as usize]).await, Err(Errno::Quota));
    let made = host.open_value("made", MissingValue::Create(3 * PAGE), None).await;
    assert_eq!((made.err(), world.memory.bytes(&key("made"))), (Some(Errno::Quota), None));
    let value = host.open_value("k", MissingValue::Fail, None).await.unwrap();
    MappedValue::part(value, ValuePart { off: PAGE, len: 10 }).await.unwrap();
}

#[tokio::test]
async fn deleted_values_and_terminated_calls_leak_nothing() {
    let world = TierFixture::new();
    let node = world.node();
    for n in 0..2_000 {
        let host = call(&node);
        let name = format!("k{n}");
        host.create(&name, 10).await.unwrap();
        set_part(&host, &name, 3, b"x").await.unwrap();
        host.push(&name, PushContent::ChangedChunks).await.unwrap();
        host.delete(&name).await.unwrap();
        assert_eq!(
            host.try_lock_local(&name, faasm_wire::consensus::locks::LockMode::Write),
            Some(Ok(()))
        );
    }
    assert_eq!((node.value_count(), node.memory_used()), (0, 0));
    assert_eq!(node.shared.table.slots(), 0, "slots were leaked");
}

#[tokio::test]
async fn a_cancelled_operation_leaves_the_cached_value_unchanged() {
    let world = TierFixture::new();
    world.memory.put(&key("k"), &[1; 10_000]);
    let node = world.node();
    let host = call(&node);
    let map = MappedValue::get(&host, "k").await.unwrap();
    map.poke(0, b"changed");
    set_part(&host, "k", 5_000, b"flagged").await.unwrap();
    world.memory.stopped.store(true, Ordering::SeqCst);
    assert!(host.push("k", PushContent::ChangedChunks).now_or_never().is_none());
    assert!(host.push("k", PushContent::Flagged).now_or_never().is_none());
    assert!(host.pull("k", PullScope::All).now_or_never().is_none());
    world.memory.resume();
    world.memory.moved();
    host.push("k", PushContent::Flagged).await.unwrap();
    assert_eq!(world.memory.moved().1, 7, "what was flagged is forgotten");
    drop(map);
    host.push("k", PushContent::ChangedChunks).await.unwrap();
    let global = world.memory.bytes(&key("k")).unwrap();
    assert_eq!((&global[..7], &global[5_000..5_007]), (&b"changed"[..], &b"flagged"[..]));
}
