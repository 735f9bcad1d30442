//! Tests of concurrent writes, creations and deletions by other calls. None of them may be lost,
//! and no push may report a false success.

use bytes::Bytes;
use faasm_types::errno::Errno;
use faasm_util::memfd::PAGE;
use faasm_wire::state::CHUNK;
use faasm_wire::state::shards::StateKey;
use futures_util::FutureExt;

use super::{MappedValue, TierFixture, call, key, set, set_part};
use crate::access::{
    LockMode, MissingValue, PullScope, PushContent, StateLockScope, ValuePart, ValueWriteScope,
};

#[tokio::test]
async fn a_push_preserves_concurrent_appends() {
    let world = TierFixture::new();
    let (node, other) = (world.node(), world.node());
    let (host, far) = (call(&node), call(&other));
    set(&host, "k", &[b'a'; 100]).await.unwrap();
    host.push("k", PushContent::ChangedChunks).await.unwrap();
    let map = MappedValue::get(&host, "k").await.unwrap();
    far.append("k", Bytes::from_static(b"+++")).await.unwrap();
    map.poke(0, b"X");
    host.push("k", PushContent::ChangedChunks).await.unwrap();
    host.push("k", PushContent::ChangedChunks).await.unwrap();
    let mut expected = vec![b'a'; 100];
    expected[0] = b'X';
    expected.extend(b"+++");
    assert_eq!(world.memory.bytes(&key("k")).unwrap(), expected);
    // What was not here of the last chunk comes with the next pull, and stays.
    host.pull("k", PullScope::All).await.unwrap();
    let map = MappedValue::get(&host, "k").await.unwrap();
    assert_eq!(map.peek(), expected);
    map.poke(1, b"Y");
    expected[1] = b'Y';
    host.push("k", PushContent::ChangedChunks).await.unwrap();
    assert_eq!(world.memory.bytes(&key("k")).unwrap(), expected);
    // The length of a value that was set is what it was set to.
    far.append("k", Bytes::from_static(b"more")).await.unwrap();
    set(&host, "k", &expected).await.unwrap();
    host.push("k", PushContent::ChangedChunks).await.unwrap();
    assert_eq!(world.memory.bytes(&key("k")).unwrap(), expected);
}

#[tokio::test]
async fn a_pull_fetches_the_growth_of_a_value() {
    let world = TierFixture::new();
    let node = world.node();
    let (host, far) = (call(&node), call(&world.node()));
    world.memory.put(&key("k"), &[1; 5_000]);
    let map = MappedValue::get(&host, "k").await.unwrap();
    let longer = [[1; 5_000], [2; 5_000]].concat();
    world.memory.put(&key("k"), &longer);
    host.pull("k", PullScope::All).await.unwrap();
    assert!(map.peek() == longer, "an old pointer shows zeros");
    // In ranges: what is not pulled and was written here stays, and so does what follows it.
    map.poke(9_990, b"mine");
    far.append("k", Bytes::from(vec![3; 5_000])).await.unwrap();
    let part = ValuePart { off: 13_000, len: 2_000 };
    host.pull("k", PullScope::Part(part)).await.unwrap();
    let all = map.peek();
    assert_eq!((all.len(), &all[9_990..9_994]), (15_000, &b"mine"[..]));
    assert!(all[10_000..3 * CHUNK as usize].iter().chain(&all[13_000..]).all(|byte| *byte == 3));
    let behind = ValuePart { off: 14_999, len: 2 };
    assert_eq!(host.pull("k", PullScope::Part(behind)).await, Err(Errno::Inval));
    // Of what was set here, shorter, too.
    set(&host, "k", b"short").await.unwrap();
    host.pull("k", PullScope::All).await.unwrap();
    assert!(map.peek() == world.memory.bytes(&key("k")).unwrap());
}

#[tokio::test]
async fn a_reader_of_a_truncated_value_pushes_nothing() {
    let world = TierFixture::new();
    let host = call(&world.node());
    world.memory.put(&key("k"), &[b'a'; 20_000]);
    let value = host.open_value("k", MissingValue::Fail, None).await.unwrap();
    let map = MappedValue::part(value.clone(), ValuePart { off: 0, len: 10 }).await.unwrap();
    world.memory.put(&key("k"), &[b'b'; 100]);
    // The next range that is asked for tells that it is shorter.
    value.fill(ValuePart { off: 8_192, len: 10 }, false).await.unwrap();
    assert_eq!(value.size(), 100);
    host.push("k", PushContent::ChangedChunks).await.unwrap();
    assert_eq!(world.memory.bytes(&key("k")).unwrap(), [b'b'; 100]);
    map.poke(0, b"X");
    host.push("k", PushContent::ChangedChunks).await.unwrap();
    assert_eq!(world.memory.bytes(&key("k")).unwrap()[..2], *b"Xa", "what was written is sent");
}

#[tokio::test]
async fn a_locally_set_length_is_kept_until_the_push() {
    let world = TierFixture::new();
    let node = world.node();
    let host = call(&node);
    world.memory.put(&key("k"), b"an old value, long");
    set(&host, "k", b"new").await.unwrap();
    assert_eq!(set_part(&host, "k", 3, b"x").await, Err(Errno::Inval));
    let value = host.open_value("k", MissingValue::Fail, None).await.unwrap();
    value.fill(ValuePart { off: 3, len: 5 }, true).await.unwrap();
    assert_eq!(value.size(), 3);
    let behind = PullScope::Part(ValuePart { off: 1, len: 5 });
    assert_eq!(host.pull("k", behind).await, Err(Errno::Inval));
    host.push("k", PushContent::ChangedChunks).await.unwrap();
    assert_eq!(world.memory.bytes(&key("k")).unwrap(), b"new");
    // Of what is pulled, what was written here goes.
    set(&host, "k", b"a newer one").await.unwrap();
    host.pull("k", PullScope::Part(ValuePart { off: 0, len: 2 })).await.unwrap();
    host.push("k", PushContent::ChangedChunks).await.unwrap();
    assert_eq!(world.memory.bytes(&key("k")).unwrap(), b"newewer one");
}

#[tokio::test]
async fn bytes_from_a_partial_push_are_not_resent_with_their_chunk() {
    let world = TierFixture::new();
    let (one, two) = (world.node(), world.node());
    let (one, two) = (call(&one), call(&two));
    world.memory.put(&key("k"), &[b'.'; 5_000]);
    let both = async || {
        set_part(&one, "k", 10, b"AA").await.unwrap();
        set_part(&two, "k", 100, b"BB").await.unwrap();
    };
    both().await;
    two.push("k", PushContent::Flagged).await.unwrap();
    one.push("k", PushContent::Part(ValuePart { off: 10, len: 2 })).await.unwrap();
    one.push("k", PushContent::ChangedChunks).await.unwrap();
    let value = world.memory.bytes(&key("k")).unwrap();
    assert_eq!((&value[10..12], &value[100..102]), (&b"AA"[..], &b"BB"[..]));
    // What else was written in the chunk is.
    set_part(&one, "k", 20, b"CC").await.unwrap();
    one.push("k", PushContent::ChangedChunks).await.unwrap();
    assert_eq!(world.memory.bytes(&key("k")).unwrap()[20..22], *b"CC");
}

#[tokio::test]
async fn a_locally_created_value_is_merged_with_a_remotely_created_one() {
    let world = TierFixture::new();
    let node = world.node();
    let len = 2 * CHUNK;
    let begun = MissingValue::CreateLocally(len);
    let mut first = call(&node)
        .begin_write("k", ValueWriteScope::Part(ValuePart { off: 1, len: 1 }, begun))
        .await;
    first.as_mut().unwrap().write(1, b"X").unwrap();
    first.unwrap().finish();
    drop(call(&node).open_value("only-read", begun, None).await.unwrap());
    world.memory.put(&key("k"), &vec![b'o'; len as usize]);
    world.memory.put(&key("only-read"), b"there");
    let later = call(&node);
    let value = MappedValue::get(&later, "k").await.unwrap().peek();
    assert_eq!((&value[..3], value[len as usize - 1]), (&b"oXo"[..], b'o'));
    later.push("k", PushContent::ChangedChunks).await.unwrap();
    assert_eq!(world.memory.bytes(&key("k")).unwrap(), value);
    assert_eq!(MappedValue::get(&later, "only-read").await.unwrap().peek(), b"there");
}

#[tokio::test]
async fn a_pull_can_preserve_flagged_bytes() {
    let world = TierFixture::new();
    let node = world.node();
    let (one, two) = (call(&node), call(&node));
    world.memory.put(&key("k"), &[b'o'; 100]);
    let map = MappedValue::get(&one, "k").await.unwrap();
    map.poke(5, b"FLAG");
    one.flag_dirty("k", Some(ValuePart { off: 5, len: 4 })).unwrap();
    map.poke(50, b"lost");
    world.memory.put(&key("k"), &[b'n'; 100]);
    two.pull("k", PullScope::Unflagged).await.unwrap();
    let mut expected = [b'n'; 100];
    expected[5..9].copy_from_slice(b"FLAG");
    assert_eq!(map.peek(), expected);
    one.push("k", PushContent::Flagged).await.unwrap();
    assert_eq!(world.memory.bytes(&key("k")).unwrap(), expected);
}

#[tokio::test]
async fn a_write_past_the_cached_end_succeeds_if_the_value_grew() {
    let world = TierFixture::new();
    let host = call(&world.node());
    world.memory.put(&key("k"), &[b'a'; 100]);
    MappedValue::get(&host, "k").await.unwrap();
    assert_eq!(set_part(&host, "k", 100, b"X").await, Err(Errno::Inval));
    world.memory.put(&key("k"), &[b'a'; 200]);
    set_part(&host, "k", 199, b"X").await.unwrap();
    host.push("k", PushContent::ChangedChunks).await.unwrap();
    let bytes = world.memory.bytes(&key("k")).unwrap();
    assert_eq!((bytes.len(), bytes[198], bytes[199]), (200, b'a', b'X'));
}

#[tokio::test]
async fn a_push_fails_if_its_writes_were_deleted() {
    let world = TierFixture::new();
    let node = world.node();
    let (host, neighbour) = (call(&node), call(&node));
    set(&host, "k", b"old").await.unwrap();
    host.push("k", PushContent::ChangedChunks).await.unwrap();
    set(&host, "k", b"precious").await.unwrap();
    neighbour.delete("k").await.unwrap();
    assert_eq!(host.push("k", PushContent::ChangedChunks).await, Err(Errno::Stale));
    set(&host, "k", b"again").await.unwrap();
    neighbour.create("k", 3).await.unwrap();
    for what in [
        PushContent::ChangedChunks,
        PushContent::Flagged,
        PushContent::Part(ValuePart { off: 0, len: 1 }),
    ] {
        assert_eq!(host.push("k", what).await, Err(Errno::Stale));
    }
    assert_eq!(neighbour.push("k", PushContent::ChangedChunks).await, Ok(()));
    assert_eq!(neighbour.push("none", PushContent::ChangedChunks).await, Err(Errno::NoEnt));
}

#[tokio::test]
async fn writes_survive_when_several_nodes_create_one_value() {
    let world = TierFixture::new();
    let len = 3 * CHUNK;
    for (at, byte) in [(0, b"a"), (2 * CHUNK, b"c"), (CHUNK, b"b")] {
        let host = call(&world.node());
        // Each begins it before any has pushed: a copy of its own.
        let part = ValuePart { off: at, len: 1 };
        world.memory.hidden.store(true, std::sync::atomic::Ordering::SeqCst);
        let mut writer = host
            .begin_write("k", ValueWriteScope::Part(part, MissingValue::CreateLocally(len)))
            .await
            .unwrap();
        writer.write(at, byte).unwrap();
        writer.finish();
        world.memory.hidden.store(false, std::sync::atomic::Ordering::SeqCst);
        host.push("k", PushContent::ChangedChunks).await.unwrap();
        host.pull("k", PullScope::All).await.unwrap();
        let here = MappedValue::get(&host, "k").await.unwrap().peek();
        assert!(here == world.memory.bytes(&key("k")).unwrap());
    }
    let all = world.memory.bytes(&key("k")).unwrap();
    assert_eq!([0, CHUNK, 2 * CHUNK].map(|at| all[at as usize]), *b"abc");
}

#[tokio::test]
async fn new_calls_ignore_a_cached_value_that_was_deleted() {
    let world = TierFixture::new();
    let node = world.node();
    let far = call(&world.node());
    let anew = async |bytes: &'static [u8]| {
        drop(MappedValue::get(&call(&node), "k").await.unwrap());
        far.delete("k").await.unwrap();
        world.memory.put(&key("k"), bytes);
    };
    world.memory.put(&key("k"), b"old");
    anew(b"new").await;
    let host = call(&node);
    host.lock("k", StateLockScope::Cluster, LockMode::Write, None).await.unwrap();
    host.pull("k", PullScope::All).await.unwrap();
    assert_eq!(MappedValue::get(&host, "k").await.unwrap().peek(), b"new");
    host.unlock_global("k", LockMode::Write).await.unwrap();
    anew(b"newer").await;
    let host = call(&node);
    set(&host, "k", b"mine").await.unwrap();
    host.push("k", PushContent::ChangedChunks).await.unwrap();
    assert_eq!(world.memory.bytes(&key("k")).unwrap(), b"mine");
    assert_eq!(MappedValue::get(&host, "k").await.unwrap().peek(), b"mine");
}

#[tokio::test]
async fn a_value_larger_than_the_budget_is_read_in_ranges() {
    let world = TierFixture::new();
    let bytes: Vec<u8> = (0..40 * PAGE).map(|at| (at / 999) as u8).collect();
    world.memory.put(&key("k"), &bytes);
    let node = world.node_with(1 << 30, 8 * PAGE);
    let host = call(&node);
    let first = host.open_value("k", MissingValue::Fail, None).await.unwrap();
    let first = MappedValue::part(first, ValuePart { off: 0, len: 10 }).await.unwrap();
    first.poke(0, b"unpushed");
    set_part(&host, "k", 2 * PAGE, b"unpushed").await.unwrap();
    for page in 3..40 {
        let value = host.open_value("k", MissingValue::Fail, None).await.unwrap();
        let part = ValuePart { off: page * PAGE, len: PAGE };
        let map = MappedValue::part(value, part).await.unwrap();
        let (from, to) = ((page * PAGE) as usize, ((page + 1) * PAGE) as usize);
        assert!(map.peek()[from..to] == bytes[from..to], "page {page}");
    }
    host.push("k", PushContent::ChangedChunks).await.unwrap();
    let all = world.memory.bytes(&key("k")).unwrap();
    assert_eq!((&all[..8], &all[2 * PAGE as usize..][..8]), (&b"unpushed"[..], &b"unpushed"[..]));
    assert!(all[3 * PAGE as usize..] == bytes[3 * PAGE as usize..]);
}

#[tokio::test]
async fn a_first_pull_is_of_one_version() {
    let world = TierFixture::new();
    let node = world.node();
    let put = |byte: u8| world.memory.put(&key("k"), &vec![byte; 3_000_000]);
    put(1);
    // The value changes behind the first piece.
    world.memory.stopped.store(true, std::sync::atomic::Ordering::SeqCst);
    let host = call(&node);
    let mut pulled = host.pull("k", PullScope::All);
    assert!((&mut pulled).now_or_never().is_none());
    let changes = async {
        for byte in 2..20 {
            world.memory.resume();
            tokio::task::yield_now().await;
            world.memory.stopped.store(true, std::sync::atomic::Ordering::SeqCst);
            put(byte);
            tokio::task::yield_now().await;
        }
        world.memory.resume();
    };
    let (pulled, ()) = tokio::join!(pulled, changes);
    if pulled.is_ok() {
        let all = MappedValue::get(&host, "k").await.unwrap().peek();
        assert!(all.iter().all(|byte| *byte == all[0]), "of two versions");
    } else {
        assert_eq!(pulled, Err(Errno::Again));
    }
}

#[tokio::test]
async fn clean_pages_of_a_dirty_value_are_evicted() {
    let world = TierFixture::new();
    let pages = 40;
    world.memory.put(&key("k"), &vec![7; (pages * PAGE) as usize]);
    world.memory.put(&key("small"), &vec![8; (6 * PAGE) as usize]);
    let node = world.node_with(1 << 30, 8 * PAGE);
    let host = call(&node);
    let part = async |off| {
        let value = host.open_value("k", MissingValue::Fail, None).await.unwrap();
        MappedValue::part(value, ValuePart { off, len: 10 })
            .await
            .map(|map| map.peek()[off as usize])
    };
    for page in 0..pages {
        assert_eq!(part(page * PAGE + 5).await, Ok(7), "page {page}");
    }
    set_part(&host, "k", 9, b"x").await.unwrap();
    drop(host);
    // One byte of it is unpushed, and no more of it stays.
    let host = call(&node);
    assert_eq!(
        MappedValue::get(&host, "small").await.unwrap().peek(),
        vec![8; (6 * PAGE) as usize]
    );
    host.push("k", PushContent::ChangedChunks).await.unwrap();
    assert_eq!(world.memory.bytes(&key("k")).unwrap()[8..11], [7, b'x', 7]);
}

#[tokio::test]
async fn unpushed_changes_to_deleted_values_are_evicted() {
    let world = TierFixture::new();
    let node = world.node_with(1 << 30, 4 * PAGE);
    for number in 0..20 {
        let (host, name) = (call(&node), format!("job{number}"));
        set(&host, &name, &[1; PAGE as usize]).await.unwrap();
        host.push(&name, PushContent::ChangedChunks).await.unwrap();
        set_part(&host, &name, 0, b"more").await.unwrap();
        // By another node.
        world.memory.delete(&key(&name));
    }
}

#[tokio::test]
async fn a_pull_of_a_sparse_value_caches_only_resident_chunks() {
    let world = TierFixture::new();
    world.memory.put(&key("k"), &vec![1; (60 * PAGE) as usize]);
    let node = world.node_with(1 << 30, 30 * PAGE);
    let host = call(&node);
    let value = host.open_value("k", MissingValue::Fail, None).await.unwrap();
    for piece in 0..20 {
        value.fill(ValuePart { off: 2 * piece * PAGE, len: 10 }, false).await.unwrap();
    }
    set_part(&host, "k", 50 * PAGE, &[9; CHUNK as usize]).await.unwrap();
    world.memory.put(&key("k"), &vec![2; (60 * PAGE) as usize]);
    host.pull("k", PullScope::All).await.unwrap();
    let mut bytes = [0; 10];
    for at in [0, 38 * PAGE, 50 * PAGE] {
        value.read(at, &mut bytes).unwrap();
        assert_eq!(bytes, [2; 10], "at {at}");
    }
    assert!(node.residency(&key("k")).unwrap().0 <= 21 * CHUNK, "more came");
}

#[tokio::test]
async fn one_user_cannot_take_all_file_descriptors() {
    let world = TierFixture::new();
    let node = world.small_node(1 << 40, 1 << 40, 20);
    let name = faasm_types::id::Name::new("another").unwrap();
    let open =
        || crate::access::StateProvider::open(&node, faasm_types::id::CallId::random(), &name);
    let clean = StateKey { user: "another".into(), key: "clean".into() };
    world.memory.put(&clean, b"x");
    drop(MappedValue::get(&open(), "clean").await.unwrap());
    let hog = call(&node);
    let mut taken = 0;
    while set(&hog, &format!("k{taken}"), b"x").await.is_ok() {
        taken += 1;
    }
    assert_eq!(taken, 10);
    assert_eq!(set(&hog, "more", b"x").await, Err(Errno::Quota));
    assert!(node.residency(&clean).is_some(), "another user's copy went for it");
    set(&open(), "k", b"x").await.unwrap();
    for pushed in ["k0", "k1"] {
        hog.push(pushed, PushContent::ChangedChunks).await.unwrap();
    }
    set(&hog, "more", b"x").await.unwrap();
}

#[tokio::test]
async fn a_value_that_was_too_large_to_set_does_not_exist() {
    let world = TierFixture::new();
    let node = world.node_with(1 << 40, PAGE);
    let host = call(&node);
    assert_eq!(set(&host, "k", &[0; 2 * PAGE as usize]).await, Err(Errno::Quota));
    assert_eq!(host.size("k").await, Err(Errno::NoEnt));
    assert_eq!(host.push("k", PushContent::ChangedChunks).await, Err(Errno::NoEnt));
}
