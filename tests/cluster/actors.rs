//! Actors as their users see them. `tests/guests/actors/probe.c` defines the messages.

mod budgets;
mod delivery;
mod failures;
mod hibernation;
mod maintenance;
mod operations;
mod placement;
mod resources;
mod runtime;
mod turns;
mod upgrades;

use faasm_testkit::guests::guest_bytes;
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};

/// The modes, which are also the names of the probe's functions.
const MODES: [&str; 2] = ["volatile", "durable"];

/// The probe in both modes, and as the ordinary function that [`run_plain`] and [`signal`] need.
const ALL_PROBES: [&str; 3] = ["volatile", "durable", "plain"];

/// Starts a cluster that has these functions of [`ALL_PROBES`].
fn cluster_with_probes(nodes: usize, settings: &str, functions: &[&str]) -> Processes {
    let cluster = Processes::with_options(nodes, settings);
    for function in functions {
        let query = if *function == "plain" { String::new() } else { format!("actor={function}") };
        upload_probe(&cluster, function, &query);
    }
    cluster
}

fn upload_probe(cluster: &Processes, name: &str, query: &str) {
    upload(cluster, name, query, &guest_bytes("actors/probe"));
}

/// Returns the response, which includes any warnings.
fn upload(cluster: &Processes, name: &str, query: &str, module: &[u8]) -> String {
    let line = format!("PUT /v1/functions/alice/{name}?{query}");
    let response = cluster.admin().request(1, &line, module);
    assert_eq!(response.status, 200, "{}", response.text());
    response.text()
}

/// Runs the probe's commands in an ordinary function on a node.
fn run_plain(cluster: &Processes, node: usize, commands: &str) -> String {
    let line = format!("POST /v1/functions/alice/plain/invoke?node={node}");
    cluster.admin().request(node, &line, commands.as_bytes()).text()
}

/// What the probe outputs for a failed host call.
fn error(errno: faasm::errno::Errno) -> String {
    format!("error {}", errno.code())
}

/// Lets the probe's command `wait NAME` continue.
fn signal(cluster: &Processes, name: &str) {
    run_plain(cluster, 1, &format!("signal {name}"));
}

/// Waits for the probe's command `signal NAME`, without sending a message.
#[track_caller]
fn wait_for_signal(cluster: &Processes, name: &str) {
    let line = format!("GET /v1/state/alice/{name}");
    wait_for(&format!("an actor signals {name}"), WAIT_TIMEOUT, || {
        (cluster.admin().request(1, &line, b"").status == 200).then_some(())
    });
}
