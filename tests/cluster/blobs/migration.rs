//! Adding, changing and removing `[blobs.s3]` in a cluster that has blobs.

use std::process::Output;

use faasm_testkit::modules::padded_module;
use faasm_testkit::processes::Processes;

use super::Server;

const SIZE: usize = 1000;
/// Without a cache, a blob is gone from a disk as soon as the node stops retaining it.
const NO_CACHE: &str = "[blobs]\ncache_bytes = 0\n";

fn start(nodes: usize, options: &str) -> Processes {
    let keys = vec![("AWS_ACCESS_KEY_ID", "id".into()), ("AWS_SECRET_ACCESS_KEY", "key".into())];
    Processes::with_environment(nodes, options, keys)
}

fn bucket_options(server: &Server, prefix: &str) -> String {
    let endpoint = &server.endpoint;
    format!("[blobs.s3]\nbucket='blobs'\nprefix='{prefix}'\nendpoint='{endpoint}'\nallow_http=true")
}

/// Starts the stopped nodes with other options.
fn start_with(cluster: &Processes, options: &str) -> Output {
    let file = cluster.dir().join("next.toml");
    std::fs::write(&file, options).unwrap();
    cluster.faasm(&["cluster", "up", "--options", file.to_str().unwrap()])
}

#[track_caller]
fn succeeds(output: Output) {
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && !errors.contains("lost"), "{errors}");
}

fn upload(cluster: &Processes, node: usize, number: u64) {
    let line = format!("PUT /v1/functions/alice/f{}", number / 10);
    let response = cluster.request(node, &line, &padded_module(number, SIZE));
    assert_eq!(response.status, 200, "{}", response.text());
}

fn check_modules(cluster: &Processes, node: usize, count: u64) {
    for number in 0..count {
        let (function, version) = (number / 10, number % 10 + 1);
        let line = format!("GET /v1/functions/alice/f{function}/module?version_number={version}");
        let response = cluster.request(node, &line, b"");
        assert!(response.body == padded_module(number, SIZE), "{line}: {}", response.text());
    }
}

#[test]
fn five_nodes_move_all_blobs_to_a_bucket_and_do_not_leave_them_there() {
    let Some(server) = Server::start() else { return };
    server.make_bucket("blobs");
    let with_bucket = |prefix| format!("{NO_CACHE}{}", bucket_options(&server, prefix));
    let cluster = start(5, NO_CACHE);
    (0..10).for_each(|number| upload(&cluster, 1, number));

    // While only one node has the bucket, both kinds of nodes read what the other kind writes.
    cluster.kill(1);
    succeeds(start_with(&cluster, &with_bucket("a")));
    upload(&cluster, 1, 10);
    (11..20).for_each(|number| upload(&cluster, 2, number));
    check_modules(&cluster, 1, 20);
    check_modules(&cluster, 2, 20);

    succeeds(cluster.faasm(&["cluster", "down"]));
    cluster.restart();
    succeeds(cluster.faasm(&["upgrade", "wait"]));
    succeeds(cluster.faasm(&["cluster", "down"]));
    for node in 1..=5 {
        std::fs::remove_dir_all(cluster.dir().join(format!("n{node}/blobs"))).unwrap();
    }
    for options in [NO_CACHE.to_owned(), with_bucket("b")] {
        let rejected = start_with(&cluster, &options);
        let error = String::from_utf8_lossy(&rejected.stderr);
        assert!(!rejected.status.success() && error.contains("behind in s3://blobs/a"), "{error}");
    }
    succeeds(start_with(&cluster, &with_bucket("a")));
    check_modules(&cluster, 5, 20);
}

#[test]
fn a_node_that_has_cached_all_its_blobs_can_leave_the_bucket() {
    let Some(server) = Server::start() else { return };
    server.make_bucket("blobs");
    let cluster = start(1, &bucket_options(&server, "a"));
    (0..3).for_each(|number| upload(&cluster, 1, number));
    succeeds(cluster.faasm(&["cluster", "down"]));
    drop(server);
    succeeds(start_with(&cluster, ""));
    check_modules(&cluster, 1, 3);
}
