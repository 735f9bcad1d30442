//! The checker finds the planted violation in each history, and none in a valid one.

use std::time::Duration;

use super::checker::{
    conflicting_outcomes, late, lost, lost_uploads, ran_twice, unexplained, violations, wrong,
};
use super::history::{Call, CallKind, Fault, History, Observation, Outcome, Read, Status, Upload};
use crate::injection::HostFault;

const fn at(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn seen(seconds: u64, what: Status) -> Observation {
    Observation { at: at(seconds), through: 2, what }
}

fn end(result: Result<u8, &str>) -> Outcome {
    let output = result.ok().map(|_| "c1 0123456789abcdef".to_owned());
    Outcome { result: result.map_err(str::to_owned), output, attempt: Some(0), runs: Some(1) }
}

fn ended(seconds: u64, result: Result<u8, &str>) -> Observation {
    seen(seconds, Status::Completed(end(result)))
}

/// A call accepted at 20 s with a limit of 5 s.
fn call(call_kind: CallKind, observations: Vec<Observation>) -> Call {
    Call {
        name: "c1".to_owned(),
        id: None,
        call_kind,
        through: 1,
        started: at(20),
        accepted: Some(at(20)),
        limit: at(5),
        cancelled: None,
        seen: observations,
    }
}

fn fault(kind: HostFault, host: usize, from: u64) -> Fault {
    Fault { kind, hosts: vec![host], from: at(from), until: at(from + 1) }
}

fn history(faults: Vec<Fault>) -> History {
    History { faults, healed: at(60), nodes: 1, ..History::default() }
}

#[test]
fn a_good_history_has_no_violations() {
    let mut good = history(vec![fault(HostFault::Kill, 2, 21)]);
    good.calls = vec![
        call(CallKind::Keyed, vec![seen(20, Status::Pending), ended(21, Ok(0)), ended(30, Ok(0))]),
        call(CallKind::Sync, vec![ended(24, Err("FAASM_EHOSTLOST"))]),
        call(CallKind::Keyed, vec![seen(21, Status::NoResponse), ended(22, Ok(0))]),
        call(CallKind::Endless, vec![ended(25, Err("FAASM_ETIMEDOUT"))]),
        // It was never accepted, so it need not complete.
        Call { accepted: None, ..call(CallKind::Keyed, vec![seen(22, Status::NoResponse)]) },
    ];
    let upload = |version, confirmed| Upload { function: "f".to_owned(), version, confirmed };
    good.uploads = vec![upload(1, Some(at(1))), upload(2, None), upload(3, Some(at(30)))];
    let read = |started, version| Read { function: "f".to_owned(), started, through: 1, version };
    good.reads = vec![read(at(10), 1), read(at(20), 2), read(at(61), 3)];
    assert_eq!(violations(&good), Vec::<String>::new());
}

#[test]
fn conflicting_outcomes_are_found() {
    let quiet = history(vec![]);
    for observations in [
        vec![ended(21, Ok(0)), ended(22, Err("FAASM_ETIMEDOUT"))],
        vec![ended(21, Err("FAASM_EHOSTLOST")), ended(22, Ok(0))],
        vec![ended(21, Ok(0)), seen(22, Status::Pending)],
        vec![ended(21, Ok(0)), {
            let other = Some("c1 ffffffffffffffff".to_owned());
            seen(22, Status::Completed(Outcome { output: other, ..end(Ok(0)) }))
        }],
    ] {
        assert!(
            conflicting_outcomes(&quiet, &call(CallKind::Keyed, observations.clone())).is_some(),
            "{observations:?}"
        );
    }
    let faults = history(vec![fault(HostFault::Kill, 2, 20), fault(HostFault::Kill, 1, 20)]);
    for observations in [
        vec![ended(21, Err("FAASM_EHOSTLOST")), ended(22, Ok(0))],
        vec![ended(21, Ok(0)), ended(22, Err("FAASM_EHOSTLOST"))],
        vec![ended(21, Ok(0)), seen(22, Status::Pending)],
    ] {
        assert!(
            conflicting_outcomes(&faults, &call(CallKind::Keyed, observations.clone())).is_some(),
            "{observations:?}"
        );
    }
}

#[test]
fn a_lost_call_is_found_whatever_nodes_were_killed() {
    let kills = history(vec![fault(HostFault::Kill, 1, 22), fault(HostFault::Kill, 2, 23)]);
    for observations in [
        vec![seen(21, Status::Pending), seen(58, Status::Pending)],
        vec![seen(21, Status::Pending), seen(58, Status::Unknown)],
        vec![ended(21, Ok(0)), seen(58, Status::Unknown)],
        vec![seen(24, Status::Unknown), ended(58, Ok(0))],
    ] {
        assert!(
            lost(&kills, &call(CallKind::Keyed, observations.clone())).is_some(),
            "{observations:?}"
        );
    }
}

#[test]
fn a_wrong_output_is_found() {
    let quiet = history(vec![]);
    for output in ["c2 0123456789abcdef", "c1", "c1 ", "c1 0123456789abcdef0", ""] {
        let poll = Status::Completed(Outcome { output: Some(output.to_owned()), ..end(Ok(0)) });
        let call = call(CallKind::Sync, vec![seen(21, poll)]);
        assert!(wrong(&quiet, &call).is_some(), "{output:?}");
    }
    assert!(wrong(&quiet, &call(CallKind::Keyed, vec![ended(21, Ok(3))])).is_some());
    assert!(wrong(&quiet, &call(CallKind::Endless, vec![ended(21, Ok(0))])).is_some());
    assert!(wrong(&quiet, &call(CallKind::Tree, vec![ended(21, Ok(0))])).is_some());
}

#[test]
fn a_late_outcome_is_found() {
    let quiet = history(vec![]);
    let lives = |at| vec![seen(at, Status::Pending), ended(at + 1, Ok(0))];
    assert!(late(&quiet, &call(CallKind::Keyed, lives(27))).is_none());
    assert!(late(&quiet, &call(CallKind::Keyed, lives(29))).is_some());
    // A synchronous client knows the completion time, but one that paused its polling does not.
    let far = vec![ended(29, Ok(0))];
    assert!(late(&quiet, &call(CallKind::Sync, vec![ended(27, Ok(0))])).is_none());
    assert!(late(&quiet, &call(CallKind::Sync, far.clone())).is_some());
    assert!(late(&quiet, &call(CallKind::Keyed, far.clone())).is_none());
    // On a busy machine there is more time.
    let busy = History { slack: 3, ..history(vec![]) };
    assert!(late(&busy, &call(CallKind::Sync, far.clone())).is_none());
    assert!(late(&busy, &call(CallKind::Keyed, lives(35))).is_some());
    // A nearby fault extends the bound, but does not remove it.
    let near = history(vec![fault(HostFault::Kill, 2, 22)]);
    assert!(late(&near, &call(CallKind::Sync, far)).is_none());
    assert!(late(&near, &call(CallKind::Keyed, lives(40))).is_some());
    // Two faults at once may be two of three voters: nothing can be decided until one is over.
    let mut both = vec![fault(HostFault::Isolate, 1, 25), fault(HostFault::Isolate, 2, 25)];
    both.iter_mut().for_each(|fault| fault.until = at(32));
    let (in_time, too_late) = (lives(40), lives(42));
    assert!(late(&history(both.clone()), &call(CallKind::Keyed, in_time)).is_none());
    assert!(late(&history(both), &call(CallKind::Keyed, too_late)).is_some());
    let cancelled =
        Call { cancelled: Some(at(20)), limit: at(60), ..call(CallKind::Endless, vec![]) };
    let observations = lives(30);
    assert!(late(&quiet, &Call { seen: observations, ..cancelled }).is_some());
}

#[test]
fn an_unexplained_error_is_found() {
    let quiet = history(vec![fault(HostFault::Kill, 2, 2)]);
    let near = history(vec![fault(HostFault::Kill, 2, 19)]);
    let cut = history(vec![fault(HostFault::Isolate, 2, 19)]);
    let found =
        |history: &History, call_kind, poll| unexplained(history, &call(call_kind, vec![poll]));
    for poll in [
        ended(21, Err("FAASM_EHOSTLOST")),
        seen(21, Status::Rejected("FAASM_EUNAVAILABLE".to_owned())),
        seen(21, Status::NoResponse),
    ] {
        assert!(found(&quiet, CallKind::Keyed, poll.clone()).is_some(), "{poll:?}");
        assert!(found(&near, CallKind::Keyed, poll.clone()).is_none(), "{poll:?}");
    }
    // A partitioned node still responds, and no fault explains these.
    assert!(found(&cut, CallKind::Keyed, seen(21, Status::NoResponse)).is_some());
    assert!(found(&near, CallKind::Keyed, ended(21, Err("FAASM_EFAILED"))).is_some());
    assert!(found(&near, CallKind::Keyed, ended(21, Err("FAASM_ECANCELLED"))).is_some());
    assert!(found(&quiet, CallKind::Tree, ended(21, Ok(4))).is_some());
    assert!(found(&near, CallKind::Tree, ended(21, Ok(4))).is_none());
}

#[test]
fn a_second_run_is_found() {
    let quiet = history(vec![]);
    let poll = |attempt, runs| {
        vec![seen(
            21,
            Status::Completed(Outcome { attempt: Some(attempt), runs: Some(runs), ..end(Ok(0)) }),
        )]
    };
    assert!(ran_twice(&quiet, &call(CallKind::Keyed, poll(0, 1))).is_none());
    assert!(ran_twice(&quiet, &call(CallKind::Keyed, poll(1, 1))).is_some());
    assert!(ran_twice(&quiet, &call(CallKind::Keyed, poll(0, 2))).is_some());
    assert!(ran_twice(&quiet, &call(CallKind::Retried, poll(2, 1))).is_none());
    assert!(ran_twice(&quiet, &call(CallKind::Retried, poll(6, 1))).is_some());
}

#[test]
fn a_lost_upload_is_found() {
    let upload = |version, confirmed| Upload { function: "f".to_owned(), version, confirmed };
    let read = |started, version| Read { function: "f".to_owned(), started, through: 1, version };
    let mut bad = history(vec![]);
    bad.uploads = vec![upload(1, Some(at(1))), upload(2, Some(at(20)))];
    bad.reads = vec![read(at(61), 2)];
    assert_eq!(lost_uploads(&bad).len(), 0);
    // An older version after a newer one was confirmed, at once or at the end.
    for started in [21, 61] {
        bad.reads = vec![read(at(62), 2), read(at(started), 1)];
        assert_eq!(lost_uploads(&bad).len(), 1);
    }
    // A version that was never uploaded.
    bad.reads = vec![read(at(61), 3)];
    assert_eq!(lost_uploads(&bad).len(), 1);
    // A node on which it is unavailable.
    bad.reads = vec![read(at(30), 2)];
    assert_eq!(lost_uploads(&bad).len(), 1);
}
