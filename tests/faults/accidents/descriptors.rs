//! The nodes run out of file descriptors.

use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use faasm_harness::require;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::nodes::Launch;
use super::scenario::{SMALL, Scenario};

/// More than the limit of the nodes in [`idle_connections`].
const CONNECTIONS_PER_NODE: usize = 4_200;
/// A connection that takes longer shows that the node's backlog is full. It allows for one
/// retransmission.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1_500);

test_on_one_and_three_nodes!(low_hard_limit, limit_lowered_while_running, idle_connections);

fn low_hard_limit(count: usize) {
    let mut scenario = Scenario::new(count);
    scenario.kill();
    scenario.nodes.launch.prelude = "ulimit -n 1024";
    // Small values get their files at a checkpoint, so one checkpoint must cover them all. The
    // large values then provoke it.
    scenario.set_log_size("16MiB");
    scenario.try_start();
    scenario.try_add_values(2_500, SMALL);
    scenario.try_add_values(16, 1 << 20);
    scenario.run_workload();
    scenario.shut_down();
    scenario.nodes.launch = Launch::default();
    scenario.assert_recovers();
}

/// The nodes have sized their budgets from a higher limit, and can open no further descriptor.
fn limit_lowered_while_running(count: usize) {
    let mut scenario = Scenario::new(count);
    scenario.nodes.set_limit(Resource::Nofile, Some(8));
    scenario.run_workload();
    scenario.nodes.set_limit(Resource::Nofile, None);
    scenario.assert_recovers();
}

/// Clients without a token open connections, and send nothing.
fn idle_connections(count: usize) {
    // The test also needs some descriptors for its client and its pipes.
    let needed = (count * CONNECTIONS_PER_NODE + 500) as u64;
    let maximum = getrlimit(Resource::Nofile).maximum;
    let reason = format!("the hard limit on open files is below {needed}");
    if !require(maximum.is_none_or(|maximum| maximum >= needed), reason) {
        return;
    }
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum })
        .expect("the soft limit should be raised");

    let launch = Launch { prelude: "ulimit -n 4096", ..Launch::default() };
    let mut scenario = Scenario::with_launch(count, launch);
    let connections: Vec<Vec<TcpStream>> = std::thread::scope(|scope| {
        let bases = scenario.nodes.iter().map(|node| node.base.as_str());
        let threads: Vec<_> = bases.map(|base| scope.spawn(|| connect_all(base))).collect();
        threads.into_iter().map(|thread| thread.join().expect("connections")).collect()
    });
    scenario.run_workload();
    drop(connections);
    scenario.assert_recovers();
}

/// Opens connections until there are enough, or the node accepts no more.
fn connect_all(base: &str) -> Vec<TcpStream> {
    let address: SocketAddr =
        base.trim_start_matches("http://").parse().expect("the URL should have an IP address");
    let connect = |_| TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).ok();
    let connections: Vec<_> = (0..CONNECTIONS_PER_NODE).map_while(connect).collect();
    println!("opened {} connections to {address}", connections.len());
    connections
}
