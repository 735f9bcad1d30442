//! Garbage collection on real nodes: what it frees, and what it must keep.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use faasm::api::gc::CollectionView;
use faasm::id::BlobHash;
use faasm_testkit::client::agent;
use faasm_testkit::guests::guest_bytes;
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};
use serde_json::Value;

use crate::blobs::Server;

/// A small module that returns `number` modulo 100, and differs for each number.
fn module(number: u32) -> Vec<u8> {
    let exit = r#"(import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))"#;
    let memory = format!(r#"(memory (export "memory") 1) (data (i32.const 0) "{number}")"#);
    let start = format!(r#"(func (export "_start") (call $exit (i32.const {})))"#, number % 100);
    wat::parse_str(format!("(module {exit} {memory} {start})")).unwrap()
}

fn name_of(module: &[u8]) -> String {
    BlobHash::of(module).to_string()
}

#[track_caller]
fn request(cluster: &Processes, node: usize, line: &str, body: &[u8]) {
    let response = cluster.request(node, line, body);
    assert!(response.status < 300, "{line}: {}", response.text());
}

#[track_caller]
fn upload(cluster: &Processes, node: usize, name: &str, module: &[u8]) {
    request(cluster, node, &format!("PUT /v1/functions/alice/{name}"), module);
}

#[track_caller]
fn delete(cluster: &Processes, name: &str) {
    request(cluster, 1, &format!("DELETE /v1/functions/alice/{name}"), b"");
}

/// Collects now, and returns the errors.
fn collect(cluster: &Processes, node: usize) -> Vec<String> {
    let collection: CollectionView = cluster.request(node, "POST /v1/gc", b"").json();
    collection.locations.into_iter().filter_map(|result| result.error).collect()
}

fn must_collect(cluster: &Processes) {
    wait_for("a collection without errors", WAIT_TIMEOUT, || {
        collect(cluster, 1).is_empty().then_some(())
    });
}

fn entries(directory: PathBuf) -> impl Iterator<Item = fs::DirEntry> {
    fs::read_dir(directory).unwrap().flatten()
}

/// The names of the files in a node's blob store.
fn blobs(cluster: &Processes, node: usize) -> BTreeSet<String> {
    let directories = entries(cluster.dir().join(format!("n{node}/blobs")));
    let directories = directories.filter(|entry| entry.path().is_dir());
    let files = directories.flat_map(|directory| entries(directory.path()));
    files.map(|file| file.file_name().into_string().unwrap()).collect()
}

fn compiled_files(cluster: &Processes, node: usize) -> usize {
    entries(cluster.dir().join(format!("n{node}/compiled"))).count()
}

fn is_empty(cluster: &Processes, node: usize) -> bool {
    blobs(cluster, node).is_empty() && compiled_files(cluster, node) == 0
}

#[test]
fn only_retained_versions_and_those_of_running_calls_stay_on_disk() {
    let cluster = Processes::up(3);
    let sleeper = guest_bytes("sleep");
    upload(&cluster, 1, "f", &sleeper);
    let call = cluster.submit(1, "f", "node=n3", b"290000");
    cluster.running(1, &call);
    for number in 1..=14 {
        upload(&cluster, number as usize % 3 + 1, "f", &module(number));
    }

    // Ten modules and the running one, and compiled code for the last two and the running one.
    let mut modules: BTreeSet<String> = (5..=14).map(|number| name_of(&module(number))).collect();
    modules.insert(name_of(&sleeper));
    for node in 1..=3 {
        wait_for("the periodic collection", WAIT_TIMEOUT, || {
            let stored = blobs(&cluster, node);
            (stored.len() == 11 + 3 && stored.is_superset(&modules)).then_some(())
        });
    }
    must_collect(&cluster);
    assert!((1..=3).all(|node| compiled_files(&cluster, node) <= 3));
    wait_for("`faasm nodes` to show the disk usage", WAIT_TIMEOUT, || {
        let listed: Value = serde_json::from_str(&cluster.run_ok(&["nodes", "--json"])).unwrap();
        let expected = sleeper.len() + (5..=14).map(|number| module(number).len()).sum::<usize>();
        let disk = &listed["nodes"][1]["disk"];
        (disk["modules"] == expected && disk["compiled"].as_u64() > Some(0)).then_some(())
    });

    delete(&cluster, "f");
    must_collect(&cluster);
    for node in 1..=3 {
        wait_for("only the running call's blobs to be left", WAIT_TIMEOUT, || {
            let stored = blobs(&cluster, node);
            assert!(stored.contains(&name_of(&sleeper)), "n{node}: {stored:?}");
            (stored.len() == 2).then_some(())
        });
    }
    request(&cluster, 1, &format!("DELETE /v1/calls/{call}"), b"");
    wait_for("all disks to be empty", WAIT_TIMEOUT, || {
        (1..=3).all(|node| is_empty(&cluster, node)).then_some(())
    });
}

/// Repeatedly makes a module garbage and uploads it again, during continuous collection. `check`
/// runs after each upload.
fn upload_garbage_again(cluster: &Processes, rounds: usize, check: impl Fn(&str) -> bool + Sync) {
    std::thread::scope(|scope| {
        let uploads = scope.spawn(|| {
            for round in 0..rounds {
                upload(cluster, 1, "again", &module(7));
                assert!(check(&name_of(&module(7))), "the module is missing in round {round}");
                delete(cluster, "again");
            }
        });
        while !uploads.is_finished() {
            collect(cluster, 1);
        }
    });
}

#[test]
fn a_module_that_was_garbage_a_moment_ago_survives_its_upload() {
    let cluster = Processes::up(1);
    upload_garbage_again(&cluster, 40, |name| blobs(&cluster, 1).contains(name));
    must_collect(&cluster);
    assert!(is_empty(&cluster, 1), "{:?}", blobs(&cluster, 1));
}

#[test]
fn a_node_that_is_down_delays_collection_and_its_garbage_does_not_return() {
    let cluster = Processes::up(3);
    upload(&cluster, 1, "old", &module(1));
    upload(&cluster, 1, "kept", &module(2));
    wait_for("n3 to have all blobs", WAIT_TIMEOUT, || {
        (blobs(&cluster, 3).len() == 4).then_some(())
    });
    cluster.kill(3);
    wait_for("the deletion", WAIT_TIMEOUT, || {
        let status = cluster.request(1, "DELETE /v1/functions/alice/old", b"").status;
        matches!(status, 200 | 404).then_some(())
    });
    let errors = collect(&cluster, 1);
    assert!(errors[0].contains("node n3 may still use the data"), "{errors:?}");
    assert!(blobs(&cluster, 1).contains(&name_of(&module(1))));

    let have_only_kept = |last: usize| {
        let is_clean =
            |stored: BTreeSet<_>| stored.len() == 2 && stored.contains(&name_of(&module(2)));
        (1..=last).all(|node| is_clean(blobs(&cluster, node))).then_some(())
    };
    wait_for("collection without n3", 3 * WAIT_TIMEOUT, || have_only_kept(2));
    cluster.restart();
    wait_for("collection with n3", WAIT_TIMEOUT, || have_only_kept(3));
    assert_eq!(cluster.invoke(3, "kept", "node=n3", b"").status, 200);
}

/// The keys in the bucket `shared`, without the markers of nodes.
fn keys(server: &Server) -> BTreeSet<String> {
    let mut response = agent().get(format!("{}/shared", server.endpoint)).call().unwrap();
    let listing = response.body_mut().read_to_string().unwrap();
    let keys = listing.split("<Key>").skip(1);
    let keys = keys.map(|rest| rest.split_once("</Key>").unwrap().0.to_owned());
    keys.filter(|key| !key.contains("/nodes/")).collect()
}

#[test]
fn a_cluster_collects_only_its_own_objects_in_a_shared_bucket() {
    let Some(server) = Server::start() else { return };
    server.make_bucket("shared");
    let legacy = name_of(&module(9));
    for key in ["faasm/backups/monday".to_owned(), format!("faasm/{}/{legacy}", &legacy[..1])] {
        let put = agent().put(format!("{}/shared/{key}", server.endpoint));
        assert_eq!(put.content_type("application/octet-stream").send("x").unwrap().status(), 200);
    }
    let endpoint = &server.endpoint;
    let options =
        format!("[blobs.s3]\nbucket = 'shared'\nendpoint = '{endpoint}'\nallow_http = true");
    let start = || {
        let keys = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"].map(|name| (name, "test".into()));
        Processes::with_environment(1, &options, keys.into())
    };
    let (first, second) = (start(), start());
    upload(&second, 1, "f", &module(1));
    let foreign = keys(&server);
    assert_eq!(foreign.len(), 4, "{foreign:?}");

    for number in 1..=12 {
        upload(&first, 1, "f", &module(number));
    }
    wait_for("the periodic collection", WAIT_TIMEOUT, || {
        (keys(&server).len() == foreign.len() + 10 + 2).then_some(())
    });
    upload_garbage_again(&first, 15, |name| keys(&server).iter().any(|key| key.ends_with(name)));

    // As if another cluster had been recovered from this one, without its node.
    let own = keys(&server).into_iter().find(|key| !foreign.contains(key)).unwrap();
    let marker =
        format!("{endpoint}/shared/faasm/{}/nodes/n1-removed", own.split('/').nth(1).unwrap());
    assert_eq!(agent().put(&marker).send_empty().unwrap().status(), 200);
    // A sweep that began before the mark is over once this returns.
    let errors = collect(&first, 1);
    assert!(errors[0].contains("another cluster with the same id"), "{errors:?}");
    delete(&first, "f");
    collect(&first, 1);
    assert!(keys(&server).len() > foreign.len() + 10);
    // The mock server requires credentials for a deletion, but does not check signatures.
    let credentials = "AWS4-HMAC-SHA256 Credential=test/20260101/us-east-1/s3/aws4_request";
    let deleted = agent().delete(&marker).header("authorization", credentials).call();
    assert_eq!(deleted.unwrap().status(), 204);
    must_collect(&first);
    assert_eq!(keys(&server), foreign);
    assert!(is_empty(&first, 1));
}

#[test]
fn no_node_compiles_a_module_again_that_is_uploaded_after_its_collection() {
    let cluster = Processes::up(2);
    upload(&cluster, 1, "f", &module(0));
    delete(&cluster, "f");
    wait_for("the module is collected", WAIT_TIMEOUT, || {
        must_collect(&cluster);
        (is_empty(&cluster, 1) && is_empty(&cluster, 2)).then_some(())
    });
    upload(&cluster, 1, "f", &module(0));
    request(&cluster, 2, "POST /v1/functions/alice/f/invoke?node=2", b"");
    let compilations = |node| cluster.metric(node, "faasm_module_compile_seconds_count", "");
    assert_eq!([1, 2].map(|node| compilations(node).unwrap_or(0.0)), [1.0, 0.0]);
}
