//! A node's caches and calls stay within its memory limit.

use std::os::unix::fs::MetadataExt;

use faasm_testkit::processes::Processes;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};

const MIB: u64 = 1 << 20;

fn upload(cluster: &Processes, name: &str, query: &str, text: &str) {
    let line = format!("PUT /v1/functions/alice/{name}?{query}");
    let response = cluster.request(1, &line, &wat::parse_str(text).unwrap());
    assert_eq!(response.status, 200, "{}", response.text());
}

/// Uploads a function whose snapshot has 4 MiB of data, 60 MiB of zeros and another byte of data. A
/// call checks the data and dirties the zeros. With an argument, it then loops forever.
fn upload_snapshot(cluster: &Processes, name: &str) {
    let byte = name.as_bytes()[0];
    let text = format!(
        r#"(module
        (import "wasi_snapshot_preview1" "args_sizes_get" (func $args (param i32 i32) (result i32)))
        (memory (export "memory") 1025)
        (func (export "_faasm_zygote")
          (memory.fill (i32.const 0) (i32.const {byte}) (i32.const 0x400000))
          (i32.store8 (i32.const 0x4000000) (i32.const {byte})))
        (func (export "_start")
          (if (i32.ne (i32.load8_u (i32.const 0x4000000)) (i32.const {byte})) (then unreachable))
          (if (i32.load (i32.const 0x2000000)) (then unreachable))
          (i32.store (i32.const 0x2000000) (i32.const 1))
          (drop (call $args (i32.const 0) (i32.const 4)))
          (loop (br_if 0 (i32.gt_u (i32.load (i32.const 0)) (i32.const 1))))))"#
    );
    upload(cluster, name, "snapshot=true", &text);
}

fn call(cluster: &Processes, name: &str) {
    let response = cluster.invoke(1, name, "", b"");
    assert_eq!(response.status, 200, "{}", response.text());
}

/// The inodes of the images that the node holds, according to the kernel.
fn images(cluster: &Processes) -> Vec<u64> {
    let descriptors = std::fs::read_dir(format!("/proc/{}/fd", cluster.pid(1).as_raw_nonzero()));
    let inodes = descriptors.unwrap().flatten().filter_map(|entry| {
        let is_image = entry.path().read_link().ok()?.to_str()?.starts_with("/memfd:faasm");
        is_image.then_some(entry.path().metadata().ok()?.ino())
    });
    inodes.collect()
}

#[test]
fn free_heap_does_not_count_towards_the_snapshot_cache() {
    let cluster = Processes::with_options(1, "function.module_cache = '10MiB'");
    for name in ["a", "b"] {
        upload_snapshot(&cluster, name);
        call(&cluster, name);
    }
    let loaded = images(&cluster);
    ["a", "b", "a", "b"].into_iter().for_each(|name| call(&cluster, name));
    assert_eq!((loaded.len(), images(&cluster)), (2, loaded), "no image should be loaded again");
}

#[test]
fn only_running_calls_keep_an_evicted_image_and_they_share_it() {
    let cluster = Processes::with_options(1, "function.module_cache = '6MiB'");
    let expect_images = |count| {
        let what = format!("the node holds {count} images");
        wait_for(&what, WAIT_TIMEOUT, || (images(&cluster).len() == count).then_some(()));
    };
    ["a", "b"].into_iter().for_each(|name| upload_snapshot(&cluster, name));
    ["a", "b", "a", "b"].into_iter().for_each(|name| call(&cluster, name));
    expect_images(1);

    let mut running = Vec::new();
    for name in ["a", "b", "a", "b"] {
        let id = cluster.submit(1, name, "arg=loop", b"");
        cluster.running(1, &id);
        call(&cluster, name);
        running.push(id);
    }
    expect_images(2);
    for id in running {
        cluster.run_ok(&["cancel", &id]);
    }
    expect_images(1);
}

/// Grows its memory until the node denies it, and then loops forever.
const EXHAUST: &str = r#"(module (memory (export "memory") 1) (func (export "_start")
    (loop (br_if 0 (i32.ne (memory.grow (i32.const 1)) (i32.const -1))))
    (loop (br 0))))"#;

#[test]
fn budgets_share_one_limit_and_keep_their_guarantees() {
    let cluster = Processes::with_options(2, "memory.limit = '256MiB'");
    assert_eq!(cluster.metric(1, "faasm_memory_limit_bytes", ""), Some((256 * MIB) as f64));
    cluster.must_upload(1, "echo", "");
    upload(&cluster, "exhaust", "", EXHAUST);
    // This output is larger than the cache of the node that produces it.
    let large = vec![7; 12 * MIB as usize];
    let response = cluster.invoke(1, "echo", "node=2", &large);
    assert!(response.status == 200 && response.body == large, "status {}", response.status);

    let id = cluster.submit(1, "exhaust", "node=1", b"");
    let for_bodies = || cluster.metric(1, "faasm_memory_budget_bytes", "bodies").unwrap() as u64;
    wait_for("the pool is exhausted", WAIT_TIMEOUT, || (for_bodies() < 6 * MIB).then_some(()));
    assert_eq!(cluster.invoke(1, "echo", "node=1", b"small").text(), "small");
    assert!(cluster.request(1, "PUT /v1/state/alice/key", b"small").status < 300);
    // The node may close the connection before the whole body is sent.
    let rejected = cluster.try_request(1, "POST /v1/functions/alice/echo/invoke?node=1", &large);
    assert!(rejected.ok().is_none_or(|response| response.status == 429));

    cluster.run_ok(&["cancel", &id]);
    wait_for("the pool is free", WAIT_TIMEOUT, || (for_bodies() > 100 * MIB).then_some(()));
    assert_eq!(cluster.invoke(1, "echo", "node=1", &large).status, 200);
}
