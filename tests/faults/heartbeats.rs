//! Nodes keep their leader, sessions and connections while their data planes and workers are
//! saturated. `FAASM_HEARTBEATS_SECONDS` sets the duration.

use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use faasm_testkit::guests::guest;
use faasm_testkit::processes::Processes;

const NODES: [usize; 3] = [1, 2, 3];

/// What a late heartbeat would change on a node.
fn elections_and_connects(cluster: &Processes) -> [[Option<f64>; 2]; 3] {
    NODES.map(|node| {
        ["faasm_consensus_term", "faasm_net_connects_total"].map(|of| cluster.metric(node, of, ""))
    })
}

#[test]
fn saturation_causes_no_election_and_loses_no_call() {
    let seconds = std::env::var("FAASM_HEARTBEATS_SECONDS").unwrap_or_else(|_| "12".to_owned());
    let cluster = Processes::up(3);
    cluster.must_upload(1, "loop", "");
    cluster.must_upload(1, "echo", "");
    let module = guest("mpi/saturate");
    let upload = cluster.faasm(&["upload", "alice/saturate", module.to_str().expect("a path")]);
    assert!(upload.status.success(), "{}", String::from_utf8_lossy(&upload.stderr));
    let loops = NODES.map(|node| cluster.submit(node, "loop", &format!("node=n{node}"), b""));
    let before = elections_and_connects(&cluster);
    assert!(before.as_flattened().iter().all(Option::is_some), "{before:?}");

    let over = AtomicBool::new(false);
    let input = vec![7; 8 << 20];
    let job = std::thread::scope(|threads| {
        for node in NODES {
            let (cluster, over, input) = (&cluster, &over, &input);
            threads.spawn(move || {
                while !over.load(Ordering::Acquire) {
                    let response =
                        cluster.invoke(node, "echo", &format!("node=n{}", node % 3 + 1), input);
                    assert!(
                        response.status == 200 && response.body == *input,
                        "{}",
                        response.status
                    );
                    std::thread::sleep(Duration::from_millis(10));
                }
            });
        }
        let words = ["mpirun", "-n", "6", "--hosts", "n1:2,n2:2,n3:2", "alice/saturate", "--"];
        let job = cluster.command(&words).arg(&seconds).stdin(Stdio::null()).output();
        over.store(true, Ordering::Release);
        job.expect("faasm should start")
    });

    assert!(job.status.success(), "{}", String::from_utf8_lossy(&job.stderr));
    assert_eq!(elections_and_connects(&cluster), before);
    for call in loops {
        assert_eq!(cluster.record(1, &call, "0s").phase, "running", "its node lost its session");
    }
}
