//! A node fails during a fan-out. Queued children run elsewhere, and none runs twice without a retry.

use faasm::errno::Errno;
use faasm_testkit::fanout::{ChildOutcome, Fanout};
use faasm_testkit::processes::Processes;

/// How often each child of this user's fan-out has started.
fn starts(fanout: &Fanout, user: &str, children: usize) -> Vec<usize> {
    let log = fanout.request(&format!("GET /v1/state/{user}/started"), b"").body;
    let mut starts = vec![0; children];
    for index in log.as_chunks().0 {
        starts[u32::from_le_bytes(*index) as usize] += 1;
    }
    starts
}

/// Checks that each child succeeded once or was lost with its node. Returns how many were lost.
fn count_lost(fanout: &Fanout, user: &str, outcomes: &[ChildOutcome]) -> usize {
    for (outcome, starts) in outcomes.iter().zip(starts(fanout, user, outcomes.len())) {
        let is_valid = match outcome {
            Ok(_) => starts == 1,
            Err(failure) => starts <= 1 && failure.result == Errno::HostLost.code(),
        };
        assert!(is_valid, "started {starts} times: {outcome:?}");
    }
    outcomes.iter().filter(|outcome| outcome.is_err()).count()
}

#[test]
fn only_the_children_on_a_killed_node_are_lost_and_none_runs_twice() {
    let cluster = Processes::with_options(3, "function.workers = 2");
    // An election could outlast the session of the parent's node.
    let origin = cluster.leader(1);
    let victim = origin % 3 + 1;
    let upload = |user: &str, options| {
        Fanout::upload(cluster.base(origin), &format!("{user}/fanout"), options)
            .with(&format!("node={origin}"))
    };

    for (user, options) in [("alice", ""), ("bob", "retries=1")] {
        let fanout = upload(user, options);
        let tree = fanout.start("count=20,cpus=1,record,gate");
        tree.expect(&[2, 2, 2], 14, "core");
        cluster.kill(victim);
        cluster.restart();
        fanout.request(&format!("PUT /v1/state/{user}/gate"), b"open");
        let outcomes = tree.finish();
        if options.is_empty() {
            assert_eq!(count_lost(&fanout, user, &outcomes), 2, "{outcomes:?}");
        } else {
            assert!(outcomes.iter().all(Result::is_ok), "{outcomes:?}");
            let total: usize = starts(&fanout, user, 20).iter().sum();
            assert!((20..=22).contains(&total), "{total} starts");
        }
    }

    // Short children without reservations are in flight in both directions, and the node stays down.
    let fanout = upload("carol", "");
    let tree = fanout.start("count=300,record,burn=2");
    let name = format!("n{victim}");
    tree.wait_until("children run on the node", |counts| counts.running.contains_key(&name));
    cluster.kill(victim);
    let lost = count_lost(&fanout, "carol", &tree.finish());
    assert!(lost < 300, "the other nodes should have run children");
}
