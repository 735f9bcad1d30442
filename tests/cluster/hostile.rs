//! Each misbehaving guest fails with a specific error and does not affect other calls.

use std::time::{Duration, Instant};

use faasm::errno::Errno;
use faasm::wire::function::FunctionLimits;
use faasm_testkit::cluster::{Cluster, request, wait_until};
use faasm_testkit::guests::guest_bytes;

/// Small limits, so that each is reached quickly.
fn tight() -> FunctionLimits {
    FunctionLimits {
        memory: 256 << 20,
        run_ms: 1_500,
        output: 1 << 20,
        log: 256 << 10,
        instances: 1_000,
    }
}

async fn upload(cluster: &Cluster, name: &str, limits: FunctionLimits) {
    let wasm = guest_bytes(name);
    cluster.upload(0, name, &wasm, limits).await;
}

/// Runs a guest that must fail, and returns the error code and message.
async fn fails(cluster: &Cluster, name: &str, args: &[&str]) -> (Errno, String) {
    let done = cluster.invoke(0, name, b"", args).await.expect("accepted");
    let error = done.result.expect_err("the call should fail");
    (error.code, error.detail)
}

#[tokio::test(flavor = "multi_thread")]
async fn each_misbehaviour_has_its_own_error() {
    let cluster = Cluster::builder().start().await;
    let expected = [
        ("loop", &[][..], Errno::Limit, "run-time"),
        ("recurse", &[], Errno::Limit, "stack"),
        ("recurse_native", &[], Errno::Limit, "stack"),
        ("trap", &[], Errno::Failed, "unreachable"),
        (
            "trap",
            &["signature"],
            Errno::Failed,
            "`half` has type (f64) -> f64, but was called as (i32)",
        ),
        ("output_endless", &[], Errno::Limit, "output"),
        ("log_endless", &[], Errno::Limit, "log"),
        ("unknown_import", &["call"], Errno::NoSys, "make_tea"),
    ];
    for (name, args, code, word) in expected {
        upload(&cluster, name, tight()).await;
        let (got, detail) = fails(&cluster, name, args).await;
        assert_eq!(got, code, "{name}: {detail}");
        assert!(detail.contains(word), "{name}: the error does not mention {word}: {detail}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn allocation_fails_at_the_memory_limit_and_the_guest_can_recover() {
    let cluster = Cluster::builder().start().await;
    upload(&cluster, "allocate", FunctionLimits { memory: 32 << 20, ..tight() }).await;
    let done = cluster.invoke(0, "allocate", b"", &[]).await.expect("accepted");
    assert_eq!(done.result, Ok(0));
    let mib: u32 = String::from_utf8_lossy(&done.output).trim().parse().expect("a number");
    assert!((20..=32).contains(&mib), "got {mib} MiB of a limit of 32");
}

#[tokio::test(flavor = "multi_thread")]
async fn unbounded_chaining_stops_at_the_limits() {
    let cluster = Cluster::builder().options(|o| o.calls.children = 500).start().await;
    upload(
        &cluster,
        "chain_endless",
        FunctionLimits { run_ms: 10_000, ..FunctionLimits::default() },
    )
    .await;
    for way in ["deep", "wide"] {
        let done = cluster.invoke(0, "chain_endless", b"", &[way]).await.expect("accepted");
        let log = cluster.node(0).handles().records.log(done.call).await.unwrap_or_default();
        assert_eq!(done.result, Ok(0), "{way}: {}", String::from_utf8_lossy(&log));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn looping_calls_of_one_user_do_not_starve_others() {
    let cluster = Cluster::builder().start().await;
    upload(&cluster, "loop", FunctionLimits { run_ms: 60_000, ..FunctionLimits::default() }).await;
    upload(&cluster, "echo", FunctionLimits::default()).await;
    let node = cluster.node(0).handles().call_service();
    let mut loops = Vec::new();
    for _ in 0..100 {
        loops.push(node.invoker.submit(request("loop", b"", &[])).await.expect("accepted"));
    }
    let functions = cluster.node(0).handles().functions.clone();
    wait_until("all 100 calls are looping", || functions.live() >= 100).await;
    let mut took = Vec::new();
    for _ in 0..200 {
        let started = Instant::now();
        cluster.invoke(0, "echo", b"x", &[]).await.expect("accepted");
        took.push(started.elapsed());
    }
    took.sort();
    // The benchmark measures the goal of 25 ms. This bound only detects starvation.
    assert!(took[197] < Duration::from_millis(250), "p99 was {:?}", took[197]);
    for call in loops {
        node.records.cancel(call).await.expect("cancelled");
    }
    wait_until("all looping calls have terminated", || functions.live() == 0).await;
}
