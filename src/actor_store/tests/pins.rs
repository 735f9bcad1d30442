//! Which function version an actor runs, and which versions may be released.

use std::sync::atomic::Ordering;

use faasm_wire::actors::ActorMode::{Durable, Volatile};

use super::fixture::{FakeCluster, id, image, journal, start};
use crate::{ActorStore, ActorStoreError, DELETED_GENERATION, VersionWitnesses};

/// The numbers of the earlier versions that no actor uses.
async fn unused(store: &ActorStore, witnesses: &mut VersionWitnesses) -> Vec<u64> {
    let function = id("a").function;
    let mut earlier = store.cluster.versions(&function);
    earlier.pop();
    let unused = store.unused_versions(&function, earlier, witnesses).await.unwrap();
    unused.iter().map(|entry| entry.meta.number).collect()
}

#[tokio::test]
async fn an_image_or_a_running_instance_keeps_an_actor_at_its_version() {
    let (store, cluster) = start(Volatile);
    store.commit("with image", &[image(1)]).await;
    store.commit("empty", &[journal("the first message trapped")]).await;
    let running = store.activate("running").await.unwrap();
    cluster.upload();
    let (running, code) =
        store.claim(running.id(), Some(&running), running.header()).await.unwrap();
    assert_eq!((code.pinned.meta.number, code.current.meta.number), (1, 2));
    let actors = [
        running,
        store.activate("with image").await.unwrap(),
        store.activate("empty").await.unwrap(),
    ];
    let versions = actors.map(|actor| (actor.version_number(), actor.mode()));
    assert_eq!(versions, [(1, Volatile), (1, Volatile), (2, Durable)]);
}

#[tokio::test]
async fn a_creation_fails_if_the_collector_could_have_missed_it() {
    let changes: [fn(&FakeCluster); 3] = [
        FakeCluster::upload,
        |cluster| cluster.versions.lock().clear(),
        |cluster| cluster.lost_session.store(true, Ordering::Relaxed),
    ];
    for change in changes {
        let (store, cluster) = start(Durable);
        *cluster.before_next_write.lock() = Some(change);
        assert!(matches!(store.activate("a").await, Err(ActorStoreError::Indeterminate(_))));
        assert!(!store.has_actors(&id("a").function).await.unwrap());
    }
}

#[tokio::test]
async fn an_upgrade_pins_both_versions_and_changes_nothing_until_it_commits() {
    let ((store, cluster), mut witnesses) = (start(Durable), VersionWitnesses::new());
    let actor = store.commit("a", &[image(1)]).await;
    cluster.upload();
    let (actor, _) = store.prepare_upgrade(&actor).await.unwrap();
    cluster.upload();
    assert!(unused(&store, &mut witnesses).await.is_empty());
    store.rewrite_upgraded(&actor, actor.header()).await.unwrap().push(&image(2)).await.unwrap();
    assert_eq!(store.wake("a").await.unwrap(), [image(1)]);
    assert_eq!(unused(&store, &mut witnesses).await, [2]);

    let (actor, _) = store.prepare_upgrade(&store.activate("a").await.unwrap()).await.unwrap();
    let mut writer = store.rewrite_upgraded(&actor, actor.header()).await.unwrap();
    writer.push(&image(2)).await.unwrap();
    assert_eq!(writer.commit().await.unwrap().version_number(), 3);
    assert_eq!(unused(&store, &mut witnesses).await, [1, 2]);
}

#[tokio::test]
async fn a_version_that_stays_in_use_is_not_searched_for_again() {
    let ((store, cluster), mut witnesses) = (start(Durable), VersionWitnesses::new());
    store.activate("on the second page").await.unwrap();
    cluster.upload();
    for key in 0..1_001 {
        store.activate(&key.to_string()).await.unwrap();
    }
    assert!(unused(&store, &mut witnesses).await.is_empty());
    cluster.take_requests();
    assert!(unused(&store, &mut witnesses).await.is_empty());
    assert_eq!(cluster.take_requests(), 1);
}

#[tokio::test]
async fn an_image_never_runs_in_a_new_function_of_the_same_name() {
    let (store, cluster) = start(Durable);
    store.commit("old", &[image(1)]).await;
    cluster.versions.lock().clear();
    cluster.upload();
    store.commit("new", &[image(2)]).await;
    let lost = ActorStoreError::VersionLost { actor: id("old"), number: 1 };
    assert_eq!(store.wake("old").await, Err(lost));
    store.delete_orphans(&id("old").function).await.unwrap();
    assert!(store.lookup(&id("old")).await.unwrap().is_none());
    assert_eq!(store.wake("new").await.unwrap(), [image(2)]);
}

#[tokio::test]
async fn a_deletion_marker_is_no_actor_and_ends_with_its_function() {
    let (store, cluster) = start(Durable);
    let (actor, function) = (store.activate("a").await.unwrap(), id("a").function);
    let mut header = actor.header();
    header.generation = DELETED_GENERATION;
    store.append(&actor, header, &[]).await.unwrap();
    assert!(store.lookup(&id("a")).await.unwrap().is_none());
    assert!(!store.has_actors(&function).await.unwrap());
    store.activate("b").await.unwrap();
    assert!(store.has_actors(&function).await.unwrap());
    cluster.versions.lock().clear();
    store.delete_orphans(&function).await.unwrap();
    assert!(store.lookup_with_deleted(&id("a")).await.unwrap().is_none());
}
