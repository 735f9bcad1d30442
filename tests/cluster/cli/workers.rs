//! Worker nodes that join, stop, die and return.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use faasm::api::calls::{NodeView, NodesView};
use faasm::wire::protocol::PROTOCOL_0_4;
use faasm_testkit::guests::guest_bytes;
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::wait_for;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use super::checkpoints::Client;

const LIMIT: Duration = Duration::from_secs(90);

fn up(storage: usize, workers: usize, options: &str) -> Processes {
    let arguments = ["--nodes", &storage.to_string(), "--workers", &workers.to_string()];
    Processes::with_arguments(&arguments, options, Vec::new())
}

/// The id and the process of each local worker node.
fn workers(cluster: &Processes) -> Vec<(String, Pid)> {
    let status: Value =
        serde_json::from_str(&cluster.run_ok(&["cluster", "status", "--json"])).unwrap();
    let worker = |it: &Value| {
        let pid = Pid::from_raw(it["pid"].as_i64().unwrap() as i32).unwrap();
        (it["node"].as_str().unwrap().to_owned(), pid)
    };
    status["workers"].as_array().unwrap().iter().map(worker).collect()
}

fn members(cluster: &Processes) -> Vec<NodeView> {
    cluster.request(1, "GET /v1/nodes", b"").json::<NodesView>().nodes
}

fn wait_for_members(cluster: &Processes, expected: &[&str]) {
    wait_for(&format!("exactly {expected:?} are members and up"), LIMIT, || {
        let members = members(cluster);
        let is_up = members.iter().all(|member| member.session.is_some());
        (is_up && members.iter().map(|member| member.node.as_str()).eq(expected.iter().copied()))
            .then_some(())
    });
}

/// The epoch, the primary and the replicas of each shard.
fn placement(cluster: &Processes) -> Vec<[Value; 4]> {
    let view: Value = serde_json::from_str(&cluster.run_ok(&["shards", "--json"])).unwrap();
    let fields = |shard: &Value| {
        ["epoch", "owner", "in_sync", "targets"].map(|name| shard.get(name).expect(name).clone())
    };
    view["shards"].as_array().unwrap().iter().map(fields).collect()
}

#[test]
fn twelve_workers_die_at_once_under_load_and_nothing_is_lost() {
    let cluster = &up(3, 0, "[consensus]\nreplace_after = \"10s\"\n");
    cluster.run_ok(&["upgrade", "wait"]);
    let shards = placement(cluster);
    cluster.run_ok(&["cluster", "up", "--workers", "12"]);
    let workers = workers(cluster);
    cluster.must_upload(1, "ledger", "");
    let hosts = format!("{},{}", workers[0].0, workers[1].0);
    let (mut client, job) = Client::mpirun(
        cluster,
        &["--hosts", &hosts, "--in-place", "--checkpoint-every", "1s"],
        &[],
    );
    client.run_step('a');
    wait_for("a checkpoint", LIMIT, || cluster.record(1, &job, "0s").checkpoints?.last);

    let is_done = AtomicBool::new(false);
    let append = |writer: usize| {
        let mut acknowledged = Vec::new();
        for number in (0..100_000).take_while(|_| !is_done.load(Ordering::Relaxed)) {
            let (element, node) =
                (format!("w{writer}-{number}."), &workers[number % workers.len()].0);
            let reply = cluster.invoke(
                writer,
                "ledger",
                &format!("node={node}&arg=append&arg=log&arg={element}"),
                b"",
            );
            acknowledged.extend((reply.text() == "appended 1 error 0").then_some(element));
        }
        acknowledged
    };
    let acknowledged: Vec<String> = std::thread::scope(|scope| {
        let writers = [1, 2, 3].map(|writer| scope.spawn(move || append(writer)));
        std::thread::sleep(Duration::from_secs(3));
        workers.iter().for_each(|(_, pid)| kill_process(*pid, Signal::KILL).unwrap());
        is_done.store(true, Ordering::Relaxed);
        writers.into_iter().flat_map(|writer| writer.join().unwrap()).collect()
    });
    client.run_step('b');
    client.finish();
    assert_eq!([client.read("out/log-0"), client.read("out/log-1")], ["ab", "ab"]);
    let stored = cluster.invoke(1, "ledger", "arg=elements&arg=log", b"").text();
    assert!(
        !acknowledged.is_empty() && acknowledged.iter().all(|element| stored.contains(element))
    );

    cluster.run_ok(&["cluster", "status"]);
    wait_for_members(cluster, &["n1", "n2", "n3"]);
    assert!(members(cluster).iter().all(|member| member.voter));
    assert_eq!(placement(cluster), shards);
}

#[test]
fn sigterm_moves_a_job_and_an_actor_off_a_worker() {
    let cluster = &up(1, 1, "");
    let [(worker, pid)] = &workers(cluster)[..] else { panic!("there should be one worker node") };
    let upload = "PUT /v1/functions/alice/total?actor=volatile";
    assert_eq!(cluster.request(1, upload, &guest_bytes("actors/total")).status, 200);
    let actors: Vec<_> = (0..16).map(|number| format!("k{number}")).collect();
    let add = |key: &str| cluster.actor("total", key).send("1");
    let homes = BTreeSet::from_iter(actors.iter().map(|key| add(key).node().to_owned()));
    assert!(homes.contains(worker), "{homes:?}");
    let (mut client, job) = Client::mpirun(cluster, &["--hosts", worker, "--retries", "0"], &[]);
    client.run_step('a');

    kill_process(*pid, Signal::TERM).unwrap();
    wait_for("the job has moved", LIMIT, || {
        (cluster.record(1, &job, "0s").checkpoints?.restarts == 1).then_some(())
    });
    client.run_step('b');
    client.finish();
    assert_eq!(client.read(".out"), "step a\nstep b\n");
    actors.iter().for_each(|key| assert_eq!(add(key).body, 2_u64.to_le_bytes()));
}

#[test]
fn a_worker_that_was_removed_while_absent_joins_again_under_a_new_id() {
    let cluster = &up(1, 1, "[consensus]\nreplace_after = \"3s\"\n");
    let (_, pid) = workers(cluster)[0];
    kill_process(pid, Signal::STOP).unwrap();
    wait_for_members(cluster, &["n1"]);
    kill_process(pid, Signal::CONT).unwrap();
    wait_for_members(cluster, &["n1", "n3"]);

    kill_process(pid, Signal::KILL).unwrap();
    wait_for_members(cluster, &["n1"]);
    cluster.restart();
    wait_for_members(cluster, &["n1", "n4"]);
    cluster.must_upload(1, "echo", "");
    assert_eq!(cluster.invoke(1, "echo", "node=n4", b"x").node(), "n4");

    // An admin's removal is final, and the only storage node has to stay.
    let (_, error) = cluster.try_run(1, &["nodes", "drain", "n1"]).unwrap_err();
    assert!(error.contains("no other node that stores data"), "{error}");
    let (_, pid) = workers(cluster)[0];
    cluster.run_ok(&["nodes", "remove", "n4"]);
    let executable = format!("/proc/{}/exe", pid.as_raw_nonzero());
    wait_for("the worker node has exited", LIMIT, || std::fs::metadata(&executable).err());
    wait_for_members(cluster, &["n1"]);
}

#[test]
fn a_worker_has_no_ephemeral_port_and_a_web_listener_cannot_take_it() {
    let cluster = &up(1, 1, "");
    let address = members(cluster).pop().unwrap().http;
    let port = address.rsplit(':').next().unwrap();
    assert!(port.parse::<u16>().unwrap() < 32_768, "{address}");
    let output = cluster.command(&["cluster", "up", "--web", port]).output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(error.contains("that the cluster does not use already"), "{error}");
}

#[test]
fn a_token_for_workers_admits_a_worker_in_place_of_a_dead_one_at_its_address() {
    let cluster = &Processes::up(1);
    let token = cluster.run_ok(&["nodes", "token", "--worker", "--uses", "2"]);
    let start = |address: &str| {
        let dir = tempfile::tempdir().unwrap();
        let join = ["node", "--join", cluster.base(1), "--token", token.trim(), "--http", address];
        let mut command = cluster.command(&join);
        command.args(["--quic", "127.0.0.1:0", "--data-dir"]).arg(dir.path());
        (Client::spawn(command), dir)
    };
    let first = start("127.0.0.1:0");
    wait_for_members(cluster, &["n1", "n2"]);
    let member = members(cluster).remove(1);
    assert!(member.worker && !member.voter);
    drop(first);
    let _second = start(&member.http);
    wait_for_members(cluster, &["n1", "n3"]);
}

#[test]
fn worker_nodes_and_the_queue_require_a_finalized_upgrade() {
    let old = vec![("FAASM_TEST_PROTOCOL", format!("{PROTOCOL_0_4}-{PROTOCOL_0_4}").into())];
    let cluster = &Processes::with_environment(1, "[calls]\nqueue_jobs = true\n", old);
    cluster.must_upload(1, "sleep", "");
    let program = "alice/sleep";
    for command in
        [&["nodes", "token", "--worker"][..], &["mpirun", "-n", "1", "--queue", program, "0"]]
    {
        let (_, error) = cluster.try_run(1, command).unwrap_err();
        assert!(error.contains("faasm upgrade finalize"), "{error}");
    }
    // The setting has no effect yet.
    cluster.run_ok(&["mpirun", "-n", "1", program, "0"]);
}
