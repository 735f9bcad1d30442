//! Calls on a cluster in one process: real nodes, real modules, loopback.

use std::time::{Duration, Instant};

use faasm::errno::Errno;
use faasm::id::CallId;
use faasm::wire::calls::CallPhase;
use faasm::wire::function::{FunctionLimits, PlacementPolicy, UploadOptions};
use faasm_testkit::cluster::{CALL_TIMEOUT, Cluster, request, wait_until};
use faasm_testkit::guests::guest_bytes;

async fn upload(cluster: &Cluster, names: &[&str]) {
    for name in names {
        let wasm = guest_bytes(name);
        cluster.upload(0, name, &wasm, FunctionLimits::default()).await;
    }
}

async fn upload_as(cluster: &Cluster, guest_name: &str, name: &str, options: UploadOptions) {
    let wasm = guest_bytes(guest_name);
    cluster.upload_with(0, name, &wasm, FunctionLimits::default(), options).await;
}

/// Asserts that no instance, permit, pool slot or outgoing call has leaked.
async fn assert_nothing_left(cluster: &Cluster, nodes: usize) {
    for at in 0..nodes {
        let handles = cluster.node(at).handles().clone();
        wait_until("all instances and permits are released", || {
            let load = handles.scheduler.load();
            handles.functions.live() == 0
                && load.live == 0
                && load.capacity.free_run_permits == load.run_permits - load.run_permits / 4
                && load.capacity.running == 0
                && load.queued == 0
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_function_in_faasm_h_behaves_as_documented() {
    let cluster = Cluster::builder().start().await;
    upload(&cluster, &["children", "echo", "sleep", "exit_code", "trap"]).await;
    let done = cluster.invoke(0, "children", b"", &[]).await.expect("accepted");
    let log = cluster.node(0).handles().records.log(done.call).await.expect("a log");
    assert_eq!(done.result, Ok(0), "log: {}", String::from_utf8_lossy(&log));
    assert_nothing_left(&cluster, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_uploaded_function_runs_immediately_on_every_node() {
    let mut cluster = Cluster::builder().nodes(3).start().await;
    upload(&cluster, &["echo"]).await;
    for at in 0..3 {
        let done = cluster.invoke(at, "echo", b"hello", &[]).await.expect("accepted");
        assert_eq!((done.result, &done.output[..]), (Ok(0), &b"hello"[..]), "through node {at}");
    }
    cluster.stop(0).await;
    for at in 1..3 {
        let calls = cluster.node(at).handles().consensus.clone();
        wait_until("the node has its session", || calls.session_is_live()).await;
        let done = cluster.invoke(at, "echo", b"again", &[]).await.expect("accepted");
        assert_eq!(&done.output[..], b"again", "after the uploading node stopped");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn call_trees_that_exceed_all_run_permits_complete_correctly() {
    let cluster = Cluster::builder().nodes(3).start().await;
    upload(&cluster, &["tree"]).await;
    for (width, depth) in [("200", "1"), ("2", "8"), ("1", "60"), ("40", "2")] {
        let done = cluster.invoke(1, "tree", b"", &[width, depth]).await.expect("accepted");
        assert_eq!(done.result, Ok(0), "a tree of width {width} and depth {depth}");
    }
    assert_nothing_left(&cluster, 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn spread_uses_every_node_and_the_record_shows_the_placement() {
    let cluster = Cluster::builder().nodes(3).start().await;
    let spread = UploadOptions { policy: PlacementPolicy::Spread, ..UploadOptions::default() };
    upload_as(&cluster, "tree", "tree", spread).await;
    let done = cluster.invoke(0, "tree", b"", &["60", "1"]).await.expect("accepted");
    assert_eq!(done.result, Ok(0));
    for at in 0..3 {
        let record = cluster.node(at).handles().records.record(done.call).await.expect("a record");
        assert_eq!(record.phase, CallPhase::Done);
        assert_eq!(record.work.iter().map(|w| w.calls).sum::<u64>(), 61, "{:?}", record.work);
        let nodes: std::collections::BTreeSet<_> = record.work.iter().map(|w| w.node).collect();
        assert_eq!(nodes.len(), 3, "all nodes should have run calls: {:?}", record.work);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_function_may_have_its_instances_on_every_node() {
    let cluster = Cluster::builder().nodes(3).start().await;
    let wasm = guest_bytes("tree");
    let two = FunctionLimits { instances: 2, ..FunctionLimits::default() };
    cluster.upload(0, "tree", &wasm, two).await;
    // Each of six calls awaits its child, so all of them exist at once.
    for at in 0..3 {
        let done = cluster.invoke(at, "tree", b"", &["1", "5"]).await.expect("accepted");
        assert_eq!(done.result, Ok(0));
    }
    assert_nothing_left(&cluster, 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_pinned_to_another_node_run_there_with_large_inputs_and_outputs() {
    let cluster = Cluster::builder().nodes(3).start().await;
    upload(&cluster, &["echo"]).await;
    for size in [0, 1, 64 << 10, (64 << 10) + 1, 5 << 20] {
        let input: Vec<u8> = (0..size).map(|i| (i % 251) as u8).collect();
        let mut requested = request("echo", &input, &[]);
        requested.pin = vec![Cluster::id(2)];
        let done = cluster.node(0).handles().invoker.invoke(requested).await.expect("accepted");
        assert_eq!(done.node, Cluster::id(2));
        assert!(done.output == input, "{size} bytes came back as {}", done.output.len());
        let again = cluster.node(1).handles().records.output(done.call).await.expect("the output");
        assert!(again == input, "{size} bytes, fetched later through another node");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_asynchronous_call_is_found_through_every_node() {
    let cluster = Cluster::builder().nodes(3).start().await;
    upload(&cluster, &["args"]).await;
    let node = cluster.node(0).handles().call_service();
    let call = node.invoker.submit(request("args", b"", &["x", "y z"])).await.expect("accepted");
    for at in 0..3 {
        let node = cluster.node(at).handles().call_service();
        let record = node.records.wait(call, CALL_TIMEOUT).await.expect("a record");
        assert_eq!(record.result, Some(Ok(0)));
        let output = node.records.output(call).await.expect("an output");
        assert_eq!(&output[..], b"args\nx\ny z\n");
        let log = node.records.log(call).await.expect("a log");
        assert_eq!(&log[..], b"3 arguments\nlast: y z\n");
    }
    let unknown = node.records.record(CallId(7)).await.expect_err("the call should be unknown");
    assert_eq!(unknown.code, Errno::NoEnt);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_request_returns_the_original_result() {
    let cluster = Cluster::builder().nodes(3).start().await;
    upload(&cluster, &["echo"]).await;
    let mut ids = Vec::new();
    for at in 0..3 {
        let mut requested = request("echo", format!("from {at}").as_bytes(), &[]);
        requested.idempotency = Some("order-17".to_owned());
        let done = cluster.node(at).handles().invoker.invoke(requested).await.expect("accepted");
        assert_eq!(&done.output[..], b"from 0", "the first request's output");
        ids.push(done.call);
    }
    assert!(ids.iter().all(|id| *id == ids[0]));
}

#[tokio::test(flavor = "multi_thread")]
async fn cancelling_the_root_aborts_the_tree_on_all_nodes() {
    let cluster = Cluster::builder().nodes(3).start().await;
    let spread = UploadOptions { policy: PlacementPolicy::Spread, ..UploadOptions::default() };
    upload_as(&cluster, "fan", "fan", UploadOptions::default()).await;
    upload_as(&cluster, "sleep", "sleep", spread).await;
    let node = cluster.node(0).handles().call_service();
    let call = node
        .invoker
        .submit(request("fan", b"", &["sleep", "30", "60000"]))
        .await
        .expect("accepted");
    // The root takes some time to chain them all.
    wait_until("the root and its sleepers run, on all nodes", || {
        let live = |at| cluster.node(at).handles().functions.live();
        (0..3).all(|at| live(at) > 0) && (0..3).map(live).sum::<usize>() == 31
    })
    .await;
    assert_eq!(
        cluster.node(2).handles().records.list_active(None, None, 100).await.expect("listed").len(),
        31
    );
    cluster.node(1).handles().records.cancel(call).await.expect("cancelled through another node");
    let record = node.records.wait(call, CALL_TIMEOUT).await.expect("a record");
    assert_eq!(record.result.unwrap().unwrap_err().code, Errno::Cancelled);
    assert_nothing_left(&cluster, 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disconnect_cancels_the_call_tree() {
    let cluster = Cluster::builder().nodes(1).start().await;
    upload(&cluster, &["sleep"]).await;
    let node = cluster.node(0).handles().call_service();
    let requested = node.invoker.invoke(request("sleep", b"", &["60000"]));
    tokio::time::timeout(Duration::from_millis(300), requested)
        .await
        .expect_err("the call is sleeping");
    assert_nothing_left(&cluster, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deadline_aborts_sleeping_and_looping_calls() {
    let cluster = Cluster::builder().nodes(1).start().await;
    upload(&cluster, &["sleep", "loop"]).await;
    for (name, args) in [("sleep", &["60000"][..]), ("loop", &[])] {
        let mut requested = request(name, b"", args);
        requested.timeout = Some(Duration::from_millis(200));
        let started = Instant::now();
        let done = cluster.node(0).handles().invoker.invoke(requested).await.expect("accepted");
        assert_eq!(done.result.unwrap_err().code, Errno::TimedOut, "{name}");
        assert!(started.elapsed() < Duration::from_secs(5), "{name} took {:?}", started.elapsed());
    }
    assert_nothing_left(&cluster, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_calls_of_a_lost_node_fail_or_are_retried() {
    let mut cluster = Cluster::builder().nodes(3).start().await;
    let there = vec![Cluster::id(2), Cluster::id(1)];
    let retried = UploadOptions { retries: 2, pin: there.clone(), ..UploadOptions::default() };
    let once = UploadOptions { pin: vec![Cluster::id(2)], ..UploadOptions::default() };
    upload_as(&cluster, "sleep", "once", once).await;
    upload_as(&cluster, "sleep", "retried", retried).await;
    let node = cluster.node(0).handles().call_service();
    let first = node.invoker.submit(request("once", b"", &["4000"])).await.expect("accepted");
    let second = node.invoker.submit(request("retried", b"", &["4000"])).await.expect("accepted");
    let third = cluster.node(2).handles().functions.clone();
    wait_until("a call runs on the third node", || third.live() > 0).await;
    cluster.stop(2).await;
    let lost = node.records.wait(first, CALL_TIMEOUT).await.expect("a record");
    assert_eq!(lost.result.unwrap().unwrap_err().code, Errno::HostLost);
    let again = node.records.wait(second, CALL_TIMEOUT).await.expect("a record");
    assert_eq!(again.result, Some(Ok(0)));
}

/// The function has no retries, so waiting for capacity must not count as an attempt.
#[tokio::test(flavor = "multi_thread")]
async fn a_durable_call_queued_on_a_stopping_node_runs_on_another() {
    let mut cluster = Cluster::builder().nodes(3).start().await;
    let wasm = guest_bytes("sleep");
    let limits = FunctionLimits { instances: 1, ..FunctionLimits::default() };
    cluster.upload(0, "sleep", &wasm, limits).await;
    for (at, time) in [(0, "3000"), (1, "3000"), (2, "60000")] {
        let mut requested = request("sleep", b"", &[time]);
        requested.pin = vec![Cluster::id(at)];
        cluster.node(at).handles().invoker.submit(requested).await.expect("accepted");
        let functions = cluster.node(at).handles().functions.clone();
        wait_until("the only instance of the node sleeps", || functions.live() == 1).await;
    }
    let node = cluster.node(2).handles().call_service();
    let call = node.invoker.submit(request("sleep", b"", &["1"])).await.expect("accepted");
    wait_until("the call is queued on that node", || {
        cluster.node(2).handles().scheduler.load().queued == 1
    })
    .await;
    cluster.stop(2).await;
    let record =
        cluster.node(0).handles().records.wait(call, CALL_TIMEOUT).await.expect("a record");
    assert_eq!(record.result, Some(Ok(0)));
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_are_rejected_until_a_lost_quorum_returns() {
    let mut cluster = Cluster::builder().nodes(3).start().await;
    upload(&cluster, &["echo"]).await;
    cluster.stop(1).await;
    cluster.stop(2).await;
    let session = cluster.node(0).handles().consensus.clone();
    wait_until("the session expires", || !session.session_is_live()).await;
    let rejected = cluster.invoke(0, "echo", b"x", &[]).await.expect_err("rejected");
    assert_eq!(rejected.code, Errno::Unavailable);
    cluster.start(1).await;
    wait_until("the session is renewed", || session.session_is_live()).await;
    let done = cluster.invoke(0, "echo", b"x", &[]).await.expect("accepted");
    assert_eq!(&done.output[..], b"x");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_memory_of_calls_is_bounded_and_released() {
    let limits = Cluster::builder()
        .options(|o| (o.calls.held_bytes, o.calls.spill_bytes) = (Some(2_000), 0));
    let cluster = limits.start().await;
    upload(&cluster, &["echo", "fan"]).await;
    for _ in 0..100 {
        let done = cluster.invoke(0, "echo", &[7; 90], &[]).await.expect("accepted");
        assert_eq!(done.output.len(), 90, "earlier calls should have released their memory");
    }
    let rejected = cluster
        .invoke(0, "echo", &[7; 1_001], &[])
        .await
        .expect_err("the limit should be exceeded");
    assert_eq!(rejected.code, Errno::NoMem);
    // Each child holds 100 bytes of input and 100 of output until the parent completes, so not all
    // fit.
    let input = "x".repeat(100);
    let done = cluster.invoke(0, "fan", b"", &["echo", "50", &input]).await.expect("accepted");
    let well: u32 = String::from_utf8_lossy(&done.output).parse().expect("a number");
    assert!((1..50).contains(&well), "{well} of 50 children succeeded");
    assert_nothing_left(&cluster, 1).await;
}
