//! A limit on the size of files, as `ulimit -f` or systemd's `LimitFSIZE` sets it.

use rustix::process::Resource;

use super::items::Register;
use super::nodes::Launch;
use super::scenario::{SMALL, Scenario};

test_on_one_and_three_nodes!(limit_below_the_logs, limit_below_a_value);

/// A write beyond the limit raises SIGXFSZ, which by default kills the process. The nodes then
/// cannot be started again under the limit.
fn limit_below_the_logs(count: usize) {
    let mut scenario = Scenario::new(count);
    scenario.nodes.set_limit(Resource::Fsize, Some(64 << 10));
    scenario.run_workload();
    scenario.kill();
    // The unit is 512 bytes.
    scenario.nodes.launch.prelude = "ulimit -S -f 128";
    scenario.try_start();
    assert_eq!(scenario.nodes.running(), 0);
    for node in scenario.nodes.iter() {
        assert!(node.output().contains("ulimit -f"), "{}", node.output());
    }
    scenario.nodes.launch = Launch::default();
    scenario.nodes.set_limit(Resource::Fsize, None);
    scenario.assert_recovers();
}

/// A write fits into the log, but not into the file of its value. The nodes accept it, because
/// the limit is set after their start. The signal is ignored, so they see `EFBIG`.
fn limit_below_a_value(count: usize) {
    // The files of a log grow to 16 MiB.
    const LIMIT: u64 = 20 << 20;
    let launch = Launch { prelude: "trap '' XFSZ", ..Launch::default() };
    let mut scenario = Scenario::with_launch(count, launch);
    let mut sparse = Register::sparse_value("sparse", LIMIT, SMALL);
    scenario.complete(std::slice::from_mut(&mut sparse), &|value, send, _| value.create(send));
    scenario.add(sparse);
    scenario.nodes.set_limit(Resource::Fsize, Some(LIMIT));
    scenario.run_workload();
    scenario.nodes.set_limit(Resource::Fsize, None);
    scenario.assert_recovers();
}
