//! Writing, reading, listing and transferring actors.

use bytes::Bytes;
use faasm_state::stream::{ValueCommit, ValueWriter};
use faasm_wire::actors::ActorMode::{Durable, Volatile};
use faasm_wire::actors::{ActorHeader, ActorId, MAX_ACTOR_KEY};
use faasm_wire::state::{MAX_FRAGMENT, WriteCondition};
use rand::prelude::*;

use super::fixture::{id, image, journal, new_claim, start};
use crate::header::HEADER_BYTES;
use crate::record::PREFIX_BYTES;
use crate::store::{actor_id, state_key};
use crate::{ActorScope, ActorStore, ActorStoreError, StoredActor};

#[tokio::test]
async fn records_and_headers_round_trip_at_the_boundaries_of_fragments() {
    let full = MAX_FRAGMENT - PREFIX_BYTES;
    let first = full - HEADER_BYTES;
    for len in [0, 1, 5_000, first - 1, first, first + 1, full, full + 1, first + MAX_FRAGMENT] {
        let ((store, _), records) = (start(Durable), [image(len)]);
        let actor = store.commit("a", &[journal("replaced")]).await;
        let (actor, header) = (store.checkpoint(&actor, &records).await.unwrap(), new_claim());
        store.append(&actor, header, &records).await.unwrap();
        let found = store.lookup(&id("a")).await.unwrap().unwrap();
        let size = (PREFIX_BYTES + len) as u64;
        assert_eq!(
            (found.header(), found.checkpoint_bytes(), found.log_bytes()),
            (header, size, size)
        );
        assert!(
            store.wake("a").await.unwrap() == [records.clone(), records].concat(),
            "{len} bytes"
        );
    }
}

#[tokio::test]
async fn a_claim_fences_every_write_of_the_previous_owner() {
    let (store, _) = start(Durable);
    let old = store.commit("a", &[image(1)]).await;
    store.activate("a").await.unwrap();
    let errors = [
        store.append(&old, old.header(), &[image(2)]).await.err(),
        store.append(&old, old.header(), &[]).await.err(),
        store.checkpoint(&old, &[image(2 * MAX_FRAGMENT)]).await.err(),
        store.claim(&id("a"), Some(&old), new_claim()).await.err(),
        store.claim(&id("a"), None, new_claim()).await.err(),
        store.prepare_upgrade(&old).await.err(),
        store.delete(&old).await.err(),
    ];
    assert_eq!(errors, [const { Some(ActorStoreError::Conflict) }; 7]);
    assert_eq!(store.wake("a").await.unwrap(), [image(1)]);
}

#[tokio::test]
async fn a_late_checkpoint_does_not_revive_a_deleted_actor() {
    let (store, _) = start(Durable);
    let actor = store.commit("a", &[image(1)]).await;
    store.delete(&actor).await.unwrap();
    assert_eq!(store.checkpoint(&actor, &[]).await.err(), Some(ActorStoreError::Conflict));
}

#[tokio::test]
async fn a_commit_is_one_request_and_compaction_bounds_the_value() {
    let ((store, cluster), records) = (start(Durable), [image(100_000), journal("reply")]);
    let mut actor = store.activate("a").await.unwrap();
    for _ in 0..30 {
        cluster.take_requests();
        actor = store.append(&actor, actor.header(), &records).await.unwrap();
        assert_eq!(cluster.take_requests(), 1);
        if actor.needs_compaction() {
            actor = store.checkpoint(&actor, &records).await.unwrap();
        }
        assert!(cluster.stored_bytes(&actor).len() < 1_200_000);
    }
}

#[tokio::test]
async fn waking_takes_two_requests_if_the_actor_is_small_or_the_local_replica_is_current() {
    let ((store, cluster), large) = (start(Durable), [image(2 * MAX_FRAGMENT)]);
    store.commit("small", &[image(3_000)]).await;
    let actor = store.commit("large", &large).await;
    *cluster.replica.lock() = Some((actor.revision, cluster.stored_bytes(&actor)));
    cluster.take_requests();
    assert!(store.wake("small").await.unwrap() == [image(3_000)]);
    assert!(store.wake("large").await.unwrap() == large);
    assert_eq!(cluster.take_requests(), 4);

    store.commit("large", &[journal("unknown to the replica")]).await;
    assert_eq!(store.wake("large").await.unwrap()[1], journal("unknown to the replica"));
}

#[tokio::test]
async fn records_are_encrypted_from_the_first_secret_on() {
    let (store, cluster) = start(Durable);
    let shows = |actor: &StoredActor, text| {
        String::from_utf8_lossy(&cluster.stored_bytes(actor)).contains(text)
    };
    let records = [journal("public"), image(1), journal("hunter2")];
    store.commit("a", &records[..2]).await;
    cluster.upload_with_secret();
    let actor = store.commit("a", &records[2..]).await;
    assert!(shows(&actor, "public") && !shows(&actor, "hunter2"));
    assert_eq!(store.wake("a").await.unwrap(), records);

    cluster.upload();
    let actor = store.checkpoint(&store.activate("a").await.unwrap(), &records).await.unwrap();
    assert!(!shows(&actor, "hunter2"), "memory may keep a secret that the function has lost");
    assert_eq!(store.wake("a").await.unwrap(), records);
}

async fn overwrite(store: &ActorStore, bytes: Vec<u8>) {
    let mut writer = ValueWriter::new(store.value(&id("a")), 0);
    writer.write_fragment(Bytes::from(bytes), ()).await.unwrap();
    writer.commit(ValueCommit { replace: true, condition: WriteCondition::Any }).await.unwrap();
}

#[tokio::test]
async fn truncated_and_changed_records_are_errors() {
    let (store, cluster) = start(Durable);
    cluster.upload_with_secret();
    let actor = store.checkpoint(&store.activate("a").await.unwrap(), &[image(20)]).await.unwrap();
    let intact = cluster.stored_bytes(&actor);
    let truncated = (1..intact.len()).map(|len| intact[..len].to_vec());
    let changed = (HEADER_BYTES..intact.len()).chain([0]).map(|at| {
        let mut bytes = intact.clone();
        bytes[at] ^= 1;
        bytes
    });
    for bytes in truncated.chain(changed) {
        overwrite(&store, bytes).await;
        let woken = store.wake("a").await;
        assert!(matches!(woken, Err(ActorStoreError::Damaged(..))), "{woken:?}");
    }
}

#[tokio::test]
async fn arbitrary_damage_causes_no_panic() {
    let ((store, cluster), mut random) = (start(Durable), StdRng::seed_from_u64(1));
    let actor = store.commit("a", &[journal("reply"), image(20), image(5_000)]).await;
    let (intact, mut rejected) = (cluster.stored_bytes(&actor), 0);
    for _ in 0..500 {
        let mut bytes = intact.clone();
        for _ in 0..random.random_range(1..4) {
            bytes[random.random_range(0..HEADER_BYTES + 64)] = random.random();
        }
        overwrite(&store, bytes).await;
        rejected += u32::from(store.wake("a").await.is_err());
    }
    assert!(rejected > 0);
}

/// The golden encodings cover the header, but not these constants.
#[tokio::test]
async fn the_key_and_the_framing_never_change() {
    let (store, cluster) = start(Durable);
    let actor = store.commit("a", &[journal("hi"), image(2)]).await;
    assert_eq!(state_key(actor.id()).key, "\0actors/f/a");
    let records = b"\x01\x02\0\0\0\0\0\0\0hi\0\x02\0\0\0\0\0\0\0\0\x01";
    assert_eq!(cluster.stored_bytes(&actor)[512..], *records);
    cluster.upload_with_secret();
    let encrypted = store.commit("b", &[journal("hi")]).await;
    assert_eq!(cluster.stored_bytes(&encrypted)[512..514], [3, 30]);
}

#[test]
fn every_key_is_hidden_and_counts_towards_the_quota() {
    for key in ["newest", "a/log-1", "../home/pins", "é\n", &"x".repeat(MAX_ACTOR_KEY)] {
        let value = state_key(&id(key));
        assert!(value.is_file_key() && !value.is_valid() && !value.is_compaction_output(), "{key}");
        assert_eq!(actor_id(&value), Some(id(key)));
    }
}

#[tokio::test]
async fn pages_have_the_actors_of_one_function_in_order() {
    let (store, _) = start(Durable);
    for key in ["d", "b", "c", "a"] {
        store.activate(key).await.unwrap();
    }
    let other = ActorId { function: "alice/f2".parse().unwrap(), ..id("a") };
    store.claim(&other, None, new_claim()).await.unwrap();
    let page = async |after: Option<ActorId>| {
        let page =
            store.list(&ActorScope::Function(id("a").function), after.as_ref(), 2).await.unwrap();
        (Vec::from_iter(page.actors.iter().map(|actor| actor.id().clone())), page.next)
    };
    assert_eq!(page(None).await, (vec![id("a"), id("b")], Some(id("b"))));
    assert_eq!(page(Some(id("b"))).await, (vec![id("c"), id("d")], None));
}

async fn transfer(actor: &StoredActor, from: &ActorStore, to: &ActorStore) -> ActorHeader {
    let mut export = from.export(actor.clone()).await.unwrap();
    let manifest = serde_json::from_slice(&serde_json::to_vec(&export.manifest).unwrap()).unwrap();
    let mut import = to.import(actor.id(), &manifest, export.key, None).await.unwrap();
    while let Some(bytes) = export.records.next().await.unwrap() {
        import.write(&bytes).await.unwrap();
    }
    import.commit().await.unwrap();
    to.lookup(actor.id()).await.unwrap().unwrap().header()
}

#[tokio::test]
async fn an_encrypted_actor_moves_to_a_cluster_with_another_key() {
    let ((from, old), (to, new)) = (start(Durable), start(Durable));
    old.upload_with_secret();
    new.upload_with_secret();
    let records = [image(MAX_FRAGMENT), journal("reply")];
    let actor = from.checkpoint(&from.activate("a").await.unwrap(), &records).await.unwrap();
    from.commit("a", &[journal("later")]).await;
    assert_eq!(
        transfer(&actor, &from, &to).await,
        ActorHeader { owner: None, claim: 0, ..actor.header() }
    );
    assert!(to.wake("a").await.unwrap() == records);
}

#[tokio::test]
async fn a_volatile_actor_is_exported_with_its_records_only_while_it_hibernates() {
    let ((from, _), (to, _)) = (start(Volatile), start(Volatile));
    let active = from.commit("a", &[image(1)]).await;
    assert_eq!(transfer(&active, &from, &to).await.generation, 2);
    assert_eq!(to.wake("a").await.unwrap(), []);
    let free = ActorHeader { owner: None, ..active.header() };
    let hibernated = from.append(&active, free, &[]).await.unwrap();
    assert_eq!(transfer(&hibernated, &from, &to).await.generation, 1);
    assert_eq!(to.wake("a").await.unwrap(), [image(1)]);
}
