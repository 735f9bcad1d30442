//! Users share a node equally, however many calls each of them has.

use faasm_testkit::fanout::{FOREVER, Fanout};
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};

/// The guest's rounds of work in several hundred time slices.
const SAMPLE_ROUNDS: u32 = 20_000;

fn start(workers: usize) -> (Processes, [Fanout; 2]) {
    let cluster = Processes::with_options(1, &format!("function.workers = {workers}"));
    let upload = |function| Fanout::upload(cluster.base(1), function, "");
    let users = ["alice/fanout", "bob/fanout"].map(upload);
    (cluster, users)
}

#[test]
fn two_calls_get_their_users_share_beside_twenty_of_another_user() {
    let (cluster, [alice, bob]) = start(1);
    for (user, fanout, calls) in [("alice", &alice, 20), ("bob", &bob, 2)] {
        fanout.request(&format!("PUT /v1/state/{user}/value-0"), &[0; 4]);
        for _ in 0..calls {
            cluster.running(1, &fanout.start("direct,progress").root);
        }
    }
    let rounds = || [&alice, &bob].map(|fanout| fanout.run("direct,read")[0].value);
    let sample = || {
        let before = rounds();
        wait_for("the calls have made progress", WAIT_TIMEOUT, || {
            let after = rounds();
            let (alice, bob) = (after[0] - before[0], after[1] - before[1]);
            (alice + bob >= SAMPLE_ROUNDS).then(|| f64::from(bob) / f64::from(alice + bob))
        })
    };
    // New calls have priority during their first slices.
    sample();
    // Equal shares for all calls would give 9%.
    let share = sample();
    assert!((0.3..0.7).contains(&share), "bob did {share} of the work");
}

#[test]
fn children_do_not_queue_behind_those_of_another_user() {
    let (_cluster, [alice, bob]) = start(4);
    let backlog = alice.start(&format!("count=100,spin={FOREVER}"));
    backlog.expect(&[4], 96, "core");
    bob.start(&format!("count=10,spin={FOREVER}")).expect(&[2], 8, "core");
}
