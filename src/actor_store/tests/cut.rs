//! Every kind of write preserves what its actor was at a cut.

use faasm_types::id::NodeId;
use faasm_wire::actors::ActorMode::{Durable, Volatile};
use faasm_wire::actors::{ActorHeader, ActorMove, HeaderExtension};
use faasm_wire::state::MAX_FRAGMENT;
use futures_util::TryStreamExt;

use super::fixture::{id, image, journal, new_claim, start};
use crate::{ActorRecord, ActorStore, ActorStoreError, DELETED_GENERATION, StoredActor};

const CUT: u64 = 7;

/// Finds an actor as a backup does.
async fn at_cut(store: &ActorStore, key: &str) -> Option<StoredActor> {
    let own = store.lookup_with_deleted(&id(key)).await.unwrap().and_then(|it| it.as_of(CUT));
    own.or(store.lookup_copy(&id(key), CUT).await.unwrap())
}

async fn records_at_cut(store: &ActorStore, key: &str) -> Vec<ActorRecord> {
    let mut reader = store.read(&at_cut(store, key).await.expect("the cut should have the actor"));
    let mut records = Vec::new();
    while let Some(record) = reader.next().await.unwrap() {
        records.push(record);
    }
    records
}

#[tokio::test]
async fn commits_checkpoints_and_deletions_leave_the_cut_as_it_was() {
    for size in [10, 2 * MAX_FRAGMENT] {
        let (store, cluster) = start(Durable);
        cluster.upload_with_secret();
        let before = [image(size), journal("before")];
        store.commit("a", &before).await;
        *cluster.cut.lock() = Some(CUT);

        let actor = store.commit("a", &[journal("after")]).await;
        assert!(records_at_cut(&store, "a").await == before);
        let actor = store.checkpoint(&actor, &[image(1)]).await.unwrap();
        assert!(records_at_cut(&store, "a").await == before);
        store.delete(&actor).await.unwrap();
        store.commit("a", &[journal("successor")]).await;
        assert!(records_at_cut(&store, "a").await == before);
    }
}

#[tokio::test]
async fn a_deletion_alone_makes_a_copy_which_stays_until_its_cut_is_closed() {
    let (store, cluster) = start(Durable);
    let actor = store.commit("a/b", &[journal("before")]).await;
    *cluster.cut.lock() = Some(CUT);
    store.delete(&actor).await.unwrap();
    store.commit("new", &[journal("after")]).await;
    store.delete_copies(CUT - 1).await.unwrap();
    assert_eq!(store.copies(CUT).try_collect::<Vec<_>>().await.unwrap(), [id("a/b")]);
    assert!(at_cut(&store, "new").await.is_none());
    store.delete_copies(CUT).await.unwrap();
    assert!(at_cut(&store, "a/b").await.is_none());
}

#[tokio::test]
async fn a_fenced_owner_saves_no_stale_copy() {
    let (store, cluster) = start(Durable);
    let fenced = store.commit("a", &[journal("first")]).await;
    store.commit("a", &[journal("second")]).await;
    *cluster.cut.lock() = Some(CUT);
    assert_eq!(store.checkpoint(&fenced, &[]).await.unwrap_err(), ActorStoreError::Conflict);
    assert!(store.lookup_copy(&id("a"), CUT).await.unwrap().is_none());
}

#[tokio::test]
async fn a_volatile_actor_that_hibernates_after_the_cut_restarts_empty() {
    let (store, cluster) = start(Volatile);
    let active = store.commit("a", &[image(1)]).await;
    *cluster.cut.lock() = Some(CUT);
    store.checkpoint(&active, &[image(2)]).await.unwrap();
    assert_eq!(at_cut(&store, "a").await.unwrap().header().generation, 2);
    assert_eq!(records_at_cut(&store, "a").await, []);
}

#[tokio::test]
async fn the_cut_has_the_deletion_marker_that_a_later_actor_has_replaced() {
    let (store, cluster) = start(Durable);
    let actor = store.activate("a").await.unwrap();
    let deleted = ActorHeader {
        owner: None,
        generation: DELETED_GENERATION,
        wake_ms: Some(9),
        ..actor.header()
    };
    let marker = store.append(&actor, deleted, &[journal("senders")]).await.unwrap();
    *cluster.cut.lock() = Some(CUT);
    let successor = ActorHeader { creation: deleted.creation.wrapping_add(1), ..new_claim() };
    store.claim(&id("a"), Some(&marker), successor).await.unwrap();
    let found = at_cut(&store, "a").await.unwrap().header();
    assert_eq!(found, ActorHeader { claim: found.claim, ..deleted });
}

#[tokio::test]
async fn a_header_has_the_format_of_release_0_4_unless_it_needs_the_extension() {
    let (store, cluster) = start(Durable);
    cluster.upload_with_secret();
    let actor = store.commit("a", &[journal("entry")]).await;
    assert_eq!(cluster.stored_bytes(&actor)[0], 1);
    *cluster.cut.lock() = Some(CUT);
    let moved = Some(ActorMove { to: NodeId(2), at_ms: 3 });
    let extension = HeaderExtension { failed_messages: 1, moved, restored_ms: Some(4) };
    let actor =
        store.append(&actor, ActorHeader { extension, ..actor.header() }, &[]).await.unwrap();
    assert_eq!(cluster.stored_bytes(&actor)[0], 2);
    assert_eq!(store.lookup(&id("a")).await.unwrap().unwrap().header().extension, extension);
}
