use super::*;
use crate::leaps::VERIFICATION_MS;
use crate::survey::PeerAnswer;

const SECOND: i64 = 1_000;
const HOUR: i64 = 3_600 * SECOND;
const DAY: i64 = 24 * HOUR;
const YEAR: i64 = 365 * DAY;
/// The true time at which the boot clocks read 0.
const EPOCH: i64 = 55 * YEAR;

/// Nodes that share one boot clock, so that the true offset is always [`EPOCH`].
struct TestCluster {
    boot_ms: i64,
    /// How far each system clock is ahead of the true time.
    errors: Vec<i64>,
    nodes: Vec<TimeEstimate>,
}

impl TestCluster {
    fn start(errors: &[i64]) -> Self {
        let mut cluster = Self { boot_ms: 0, errors: errors.to_vec(), nodes: Vec::new() };
        let new = |node| TimeEstimate::new(cluster.reading(node), None);
        cluster.nodes = (0..errors.len()).map(new).collect();
        cluster.run(SECOND);
        cluster
    }

    fn reading(&self, node: usize) -> ClockReading {
        ClockReading { boot_ms: self.boot_ms, system_ms: EPOCH + self.boot_ms + self.errors[node] }
    }

    fn set_clocks(&mut self, errors: &[i64]) {
        self.errors = errors.to_vec();
        self.run(0);
    }

    fn restart(&mut self, node: usize, is_same_boot: bool) {
        self.nodes[node] = self.nodes[node].clone().resume(self.reading(node), is_same_boot);
    }

    fn run(&mut self, elapsed_ms: i64) {
        self.boot_ms += elapsed_ms;
        for _round in 0..2 {
            for node in 0..self.nodes.len() {
                let others = self.nodes.iter().enumerate().filter(|(other, _)| *other != node);
                let peers = others.map(|(_, other)| PeerAnswer::Report(other.report())).collect();
                let reading = self.reading(node);
                self.nodes[node].on_reading(reading);
                self.nodes[node].on_survey(&ClockSurvey { peers, has_quorum: true });
            }
        }
    }

    /// How far each node's time is ahead of the true time, if it is confirmed.
    fn times(&self) -> Vec<Option<i64>> {
        let reports = self.nodes.iter().map(TimeEstimate::report);
        reports.map(|it| it.is_confirmed.then_some(it.time_offset_ms - EPOCH)).collect()
    }

    fn problems(&self) -> Vec<Option<ClockProblem>> {
        self.nodes.iter().map(TimeEstimate::problem).collect()
    }

    fn unverified_ms(&self, node: usize) -> i64 {
        self.nodes[node].expiry_time().unverified_ms as i64
    }
}

#[test]
fn a_step_is_ignored_and_reported_until_it_is_undone() {
    for step in [YEAR, -YEAR, 60 * SECOND] {
        for errors in [&[step][..], &[step, 0], &[step, 0, 0], &[step, step, 0], &[step; 3]] {
            let correct = vec![0; errors.len()];
            let mut cluster = TestCluster::start(&correct);
            cluster.set_clocks(errors);
            cluster.run(15 * SECOND);
            assert_eq!(cluster.times(), vec![Some(0); errors.len()], "{errors:?}");
            assert_eq!(cluster.problems()[0], Some(ClockProblem::Stepped { error_ms: step }));
            cluster.set_clocks(&correct);
            assert_eq!(cluster.problems(), vec![None; errors.len()], "{errors:?}");
            assert_eq!(cluster.unverified_ms(0), 0);
        }
    }
}

#[test]
fn small_steps_and_small_differences_are_followed() {
    let mut cluster = TestCluster::start(&[0, 0, 0]);
    cluster.set_clocks(&[25 * SECOND, 0, -SECOND]);
    assert_eq!(cluster.times(), [Some(25 * SECOND), Some(0), Some(-SECOND)]);
    assert_eq!(cluster.problems(), [None; 3]);
}

#[test]
fn a_clock_that_drifts_away_is_outvoted_until_it_is_close_again() {
    let mut cluster = TestCluster::start(&[0, 0, 0]);
    let times = [20, 40, 29, 31, 10].map(|seconds| {
        cluster.set_clocks(&[seconds * SECOND, 0, 0]);
        cluster.times()[0].unwrap() / SECOND
    });
    assert_eq!(times, [20, 0, 0, 0, 10]);
}

#[test]
fn a_step_without_a_majority_is_never_accepted() {
    for errors in [&[YEAR, 0][..], &[YEAR, 0, 0], &[YEAR, -YEAR, 0]] {
        let correct = vec![0; errors.len()];
        let mut cluster = TestCluster::start(&correct);
        cluster.set_clocks(errors);
        cluster.run(7 * DAY);
        assert_eq!(cluster.times(), vec![Some(0); errors.len()], "{errors:?}");
        assert_eq!(cluster.problems()[0], Some(ClockProblem::Outvoted { error_ms: YEAR }));
        cluster.set_clocks(&correct);
        assert_eq!(cluster.problems(), vec![None; errors.len()], "{errors:?}");
    }
}

#[test]
fn a_step_of_all_clocks_is_accepted_after_its_length_or_an_hour() {
    for (error, wait) in [(-YEAR, HOUR), (YEAR, HOUR), (-120 * SECOND, 120 * SECOND)] {
        let mut cluster = TestCluster::start(&[error; 3]);
        cluster.set_clocks(&[0; 3]);
        cluster.run(wait - SECOND);
        assert_eq!(cluster.times(), [Some(error); 3]);
        cluster.run(SECOND);
        assert_eq!(cluster.times(), [Some(0); 3]);
        assert_eq!(cluster.problems(), [None; 3]);
    }
}

#[test]
fn separate_steps_do_not_add_up_to_an_acceptance() {
    let mut cluster = TestCluster::start(&[0]);
    for error in [YEAR, 0, YEAR, 2 * YEAR] {
        cluster.set_clocks(&[error]);
        cluster.run(HOUR - SECOND);
        assert_eq!(cluster.times(), [Some(0)]);
    }
}

#[test]
fn an_accepted_step_ages_older_data_only_after_a_day() {
    let mut cluster = TestCluster::start(&[0]);
    cluster.set_clocks(&[YEAR]);
    cluster.run(HOUR);
    let true_ms = (EPOCH + cluster.boot_ms) as u64;
    let expiry = cluster.nodes[0].expiry_time();
    assert_eq!(expiry.now_for(EPOCH as u64), true_ms);
    assert_eq!(expiry.now_for(expiry.now_ms), true_ms + YEAR as u64);
    cluster.run(VERIFICATION_MS - SECOND);
    assert_eq!(cluster.unverified_ms(0), YEAR);
    cluster.run(SECOND);
    assert_eq!(cluster.unverified_ms(0), 0);
}

#[test]
fn the_operator_can_accept_a_step_on_a_majority() {
    let mut cluster = TestCluster::start(&[-DAY; 3]);
    cluster.set_clocks(&[0; 3]);
    for (node, expected) in [(0, -DAY), (1, 0)] {
        cluster.nodes[node].accept_system_clock();
        cluster.run(SECOND);
        assert_eq!(cluster.times(), [Some(expected); 3]);
    }
    assert_eq!(cluster.problems(), [None; 3]);
}

#[test]
fn a_node_that_starts_with_a_wrong_clock_uses_the_majoritys_time() {
    for error in [YEAR, -YEAR] {
        let mut cluster = TestCluster::start(&[error, 0, 0]);
        assert_eq!(cluster.times(), [Some(0); 3]);
        assert_eq!(cluster.problems()[0], Some(ClockProblem::Outvoted { error_ms: error }));
        cluster.set_clocks(&[0; 3]);
        assert_eq!(cluster.problems(), [None; 3]);
    }
}

#[test]
fn an_outvoted_clock_is_trusted_as_soon_as_it_is_corrected() {
    let mut cluster = TestCluster::start(&[YEAR, 0, 0]);
    cluster.errors[0] = SECOND;
    let reading = cluster.reading(0);
    cluster.nodes[0].on_reading(reading);
    assert_eq!(cluster.problems(), [None; 3]);
}

#[test]
fn of_two_nodes_the_one_that_kept_running_decides() {
    let mut cluster = TestCluster::start(&[0, 0]);
    cluster.errors[0] = YEAR;
    cluster.restart(0, false);
    assert_eq!(cluster.times(), [None, Some(0)]);
    cluster.run(SECOND);
    assert_eq!(cluster.times(), [Some(0); 2]);
}

#[test]
fn two_nodes_that_boot_with_different_clocks_wait_for_a_correction() {
    let mut cluster = TestCluster::start(&[0, 0]);
    cluster.errors[0] = YEAR;
    cluster.restart(0, false);
    cluster.restart(1, false);
    cluster.run(HOUR);
    assert_eq!(cluster.times(), [None; 2]);
    assert_eq!(cluster.problems(), [Some(ClockProblem::Disputed); 2]);
    cluster.set_clocks(&[0, 0]);
    assert_eq!(cluster.times(), [Some(0); 2]);
}

#[test]
fn a_restart_does_not_accept_a_step() {
    let mut cluster = TestCluster::start(&[0]);
    cluster.set_clocks(&[YEAR]);
    cluster.boot_ms += DAY;
    cluster.restart(0, true);
    cluster.run(SECOND);
    assert_eq!(cluster.times(), [Some(0)]);
}

#[test]
fn after_a_reboot_a_later_time_is_used_at_once_and_can_be_corrected_at_once() {
    let mut cluster = TestCluster::start(&[0]);
    cluster.errors[0] = YEAR;
    cluster.restart(0, false);
    cluster.run(SECOND);
    assert_eq!(cluster.times(), [Some(YEAR)]);
    assert_eq!(cluster.unverified_ms(0), YEAR);
    cluster.set_clocks(&[YEAR - DAY]);
    assert_eq!(cluster.times(), [Some(YEAR)], "this step does not undo the leap");
    cluster.set_clocks(&[0]);
    assert_eq!(cluster.times(), [Some(0)]);
    assert_eq!(cluster.unverified_ms(0), 0);
}

#[test]
fn after_a_reboot_an_earlier_time_is_ignored_until_the_clock_is_set() {
    let mut cluster = TestCluster::start(&[0]);
    cluster.boot_ms += DAY;
    cluster.errors[0] = -50 * YEAR;
    cluster.restart(0, false);
    cluster.run(SECOND);
    assert_eq!(cluster.times(), [Some(-DAY)], "it should continue from the saved time");
    cluster.set_clocks(&[0]);
    assert_eq!(cluster.times(), [Some(0)]);
}

#[test]
fn the_downtime_of_frequent_reboots_does_not_accumulate() {
    let mut cluster = TestCluster::start(&[0]);
    for _day in 0..100 {
        cluster.boot_ms += 16 * HOUR;
        cluster.restart(0, false);
        cluster.run(8 * HOUR);
    }
    assert_eq!(cluster.unverified_ms(0), 2 * 16 * HOUR);
}

#[test]
fn a_time_is_confirmed_only_with_enough_answers() {
    use PeerAnswer::{Down, OldRelease, Silent};
    let new = || TimeEstimate::new(ClockReading { boot_ms: 0, system_ms: EPOCH }, None);
    let agrees = PeerAnswer::Report(new().report());
    let is_confirmed = |peers: &[PeerAnswer], has_quorum| {
        let mut estimate = new();
        estimate.on_survey(&ClockSurvey { peers: peers.to_vec(), has_quorum });
        estimate.report().is_confirmed
    };
    assert!(is_confirmed(&[agrees, Down], false));
    assert!(is_confirmed(&[OldRelease, OldRelease], false));
    assert!(is_confirmed(&[OldRelease, Down], true));
    assert!(is_confirmed(&[agrees, Down, Down, Down], true));
    assert!(!is_confirmed(&[agrees, Down, Down, Down], false));
    assert!(!is_confirmed(&[OldRelease, Silent], true));
    assert!(!is_confirmed(&[Down, Down], true));
}

/// Lets time pass for a node that has a quorum although its peers are down.
fn run_alone(cluster: &mut TestCluster, elapsed_ms: i64) {
    cluster.boot_ms += elapsed_ms;
    let reading = cluster.reading(0);
    let peers = vec![PeerAnswer::Down; cluster.nodes.len() - 1];
    cluster.nodes[0].on_reading(reading);
    cluster.nodes[0].on_survey(&ClockSurvey { peers, has_quorum: true });
}

#[test]
fn a_node_that_starts_without_its_peers_confirms_its_own_time_after_a_while() {
    let mut cluster = TestCluster::start(&[0, 0]);
    cluster.restart(0, true);
    for (elapsed_ms, expected) in [(HOUR, None), (SECOND, None), (20 * SECOND, Some(0))] {
        run_alone(&mut cluster, elapsed_ms);
        assert_eq!(cluster.times()[0], expected);
    }
}

#[test]
fn an_outvoted_node_keeps_the_time_of_its_peers_when_they_go_down() {
    let mut cluster = TestCluster::start(&[YEAR, 0, 0]);
    for _ in 0..3 {
        run_alone(&mut cluster, HOUR);
        assert_eq!(cluster.times()[0], Some(0));
    }
}
