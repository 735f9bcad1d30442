//! Functions written for Faasm's API and for ours. Each must return what its header comment states.

use faasm::errno::Errno;
use faasm::records::FinishedCall;
use faasm::wire::function::FunctionLimits;
use faasm_testkit::cluster::Cluster;
use faasm_testkit::guests::guest_bytes;

async fn with(names: &[&str]) -> Cluster {
    let cluster = Cluster::builder().nodes(3).start().await;
    for name in names {
        let wasm = guest_bytes(name);
        cluster.upload(0, name, &wasm, FunctionLimits::default()).await;
    }
    cluster
}

async fn log(cluster: &Cluster, done: &FinishedCall) -> String {
    let log = cluster.node(0).handles().records.log(done.call).await.expect("a log");
    String::from_utf8_lossy(&log).into_owned()
}

/// Invokes a function, which must return 0, and returns its output.
async fn output(cluster: &Cluster, at: usize, name: &str, input: &str, args: &[&str]) -> String {
    let done = cluster.invoke(at, name, input.as_bytes(), args).await.expect("accepted");
    assert_eq!(done.result, Ok(0), "{name}: {}", log(cluster, &done).await);
    String::from_utf8_lossy(&done.output).into_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn faasm_functions_for_input_output_and_chaining_run_unchanged() {
    let cluster = with(&["faasm_chain", "faasm_helpers", "echo", "zygote"]).await;
    for at in 0..3 {
        assert_eq!(output(&cluster, at, "faasm_chain", "", &[]).await, "done");
        assert_eq!(output(&cluster, at, "faasm_helpers", "41", &[]).await, "41 42");
        // Constructors and the zygote ran before the chained function, main did not.
        assert_eq!(output(&cluster, at, "zygote", "", &[]).await, "11 0");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn faasm_functions_for_state_run_unchanged() {
    let cluster = with(&["faasm_state", "faasm_values"]).await;
    for (at, name) in [(0, "faasm_state"), (1, "faasm_state"), (2, "faasm_values")] {
        let done = cluster.invoke(at, name, b"", &[]).await.expect("accepted");
        assert_eq!(done.result, Ok(0), "{name}: {}", log(&cluster, &done).await);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn buckets_and_faasm_paths_refer_to_the_users_files() {
    let cluster = with(&["faasm_storage", "files"]).await;
    output(&cluster, 0, "faasm_storage", "", &[]).await;
    assert_eq!(output(&cluster, 1, "files", "", &["read", "/photos/b"]).await, "three");
    for (failure, code, word) in [
        ("missing", Errno::NoEnt, "faasm://photos/absent"),
        ("escape", Errno::Inval, "../outside"),
        ("self-test", Errno::Failed, "__faasm_host_interface_test"),
    ] {
        let done = cluster.invoke(2, "faasm_storage", b"", &[failure]).await.expect("accepted");
        let error = done.result.expect_err("the call should fail");
        assert!(error.code == code && error.detail.contains(word), "{failure}: {}", error.detail);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unsupported_import_fails_the_call_and_is_named() {
    let cluster = with(&["throws"]).await;
    for (name, word) in [("throws", "__cxa_")] {
        let done = cluster.invoke(0, name, b"", &[]).await.expect("accepted");
        let error = done.result.expect_err("the call should fail");
        assert_eq!(error.code, Errno::NoSys, "{name}: {}", error.detail);
        assert!(error.detail.contains(word), "{name} does not mention {word}: {}", error.detail);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn c_and_cpp_programs_run_as_they_would_anywhere() {
    let cluster = with(&["iostream", "heap", "args", "exit_code", "workstation"]).await;
    let done = cluster.invoke(0, "iostream", b"", &[]).await.expect("accepted");
    let message = log(&cluster, &done).await;
    assert_eq!((done.result, &done.output[..]), (Ok(0), &b"large 16\nsmall 2.25\n321"[..]));
    assert_eq!(
        message, "announcer up\nannouncer down\n",
        "static objects should be constructed and destroyed"
    );

    output(&cluster, 0, "heap", "", &[]).await;
    output(&cluster, 0, "workstation", "", &[]).await;

    let args = ["", "two words", "ä%&="];
    let done = cluster.invoke(1, "args", b"", &args).await.expect("accepted");
    assert_eq!(String::from_utf8_lossy(&done.output), "args\n\ntwo words\nä%&=\n");
    let message = log(&cluster, &done).await;
    assert!(message.contains("4 arguments\n") && message.contains("last: ä%&=\n"), "{message}");

    for (args, result) in
        [(&[][..], 0), (&["7"], 7), (&["255"], 255), (&["7", "by exit"], 7), (&["0", "by exit"], 0)]
    {
        let done = cluster.invoke(2, "exit_code", b"", args).await.expect("accepted");
        assert_eq!(done.result, Ok(result), "{args:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_examples_compute_their_documented_results() {
    let cluster = with(&["fib", "pointer", "pi", "hello"]).await;
    assert_eq!(output(&cluster, 0, "fib", "10", &[]).await, "55\n");
    assert_eq!(output(&cluster, 1, "pointer", "", &["20"]).await, "1^2 + ... + 20^2 = 2870\n");
    assert_eq!(output(&cluster, 2, "pi", "", &["4"]).await, "3.141592654\n");
    let greeted = output(&cluster, 0, "hello", "good morning", &["Ada", "Grace"]).await;
    assert_eq!(greeted, "Hello Ada Grace: good morning\n");
    let done = cluster.invoke(0, "pointer", b"", &["0"]).await.expect("accepted");
    assert_eq!(done.result, Ok(2), "the argument should be rejected");
}

/// A user's files are the same on all nodes, however the call that wrote them terminated.
#[tokio::test(flavor = "multi_thread")]
async fn files_written_by_a_function_are_readable_on_every_node() {
    let cluster = with(&["files"]).await;
    output(&cluster, 0, "files", "", &["write", "/b.txt", "one"]).await;
    assert_eq!(output(&cluster, 1, "files", "", &["read", "b.txt"]).await, "one");
    output(&cluster, 2, "files", "", &["append", "b.txt", " two"]).await;
    assert_eq!(output(&cluster, 0, "files", "", &["read", "b.txt"]).await, "one two");
    let trapped = cluster.invoke(1, "files", b"", &["trap", "late", "x"]).await.expect("accepted");
    assert!(trapped.result.is_err());
    assert_eq!(output(&cluster, 2, "files", "", &["read", "late"]).await, "x");
    output(&cluster, 1, "files", "", &[]).await;
}
