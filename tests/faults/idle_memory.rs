//! A node returns the memory that a burst of load took.

use std::time::Duration;

use faasm_testkit::processes::Processes;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};

/// The memory that a node may retain, in KiB. The load transfers more than twice as much.
const KEPT: u64 = 40 << 10;

#[test]
fn memory_returns_after_writes_to_all_shards() {
    let cluster = Processes::up(1);
    let heap = || cluster.kib(1, "status", "RssAnon:");
    let (start, value) = (heap(), vec![7; 400 << 10]);
    for key in 0..256 {
        wait_for("the value is written", WAIT_TIMEOUT, || {
            let response = cluster.request(1, &format!("PUT /v1/state/alice/key{key}"), &value);
            (response.status < 300).then_some(())
        });
    }
    println!("{start} KiB at the start, {} KiB after the load", heap());
    let idle = wait_for("the memory is returned", Duration::from_secs(75), || {
        Some(heap()).filter(|heap| *heap < start + KEPT)
    });
    println!("{idle} KiB when idle");
}
