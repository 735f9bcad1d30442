//! The invariants of a history, as one pure function for each rule.

use std::collections::BTreeSet;
use std::time::Duration;

use super::history::{Call, CallKind, Fault, History, Observation, Outcome, Status};
use crate::injection::HostFault;

/// How long after its deadline a call's outcome may be observed without a fault. This allows for
/// polling and a busy machine.
const LATE: Duration = Duration::from_secs(3);
/// The same bound near a fault, which includes the time to detect a lost node.
const LATE_BY_FAULT: Duration = Duration::from_secs(9);
/// How long after its end a fault can still explain an error.
pub const AFTERMATH: Duration = Duration::from_secs(8);

/// The retries of the function that [`CallKind::Retried`] calls.
pub const RETRIES: u32 = 5;

/// The error codes that a fault can cause.
const FAULT_CODES: [&str; 3] = ["FAASM_EHOSTLOST", "FAASM_EUNAVAILABLE", "FAASM_ETIMEDOUT"];
/// A tree's own result when one of its children failed.
const CHILD_FAILED: u8 = 4;

/// All violations of all rules, each with the call or function that it is about.
pub fn violations(history: &History) -> Vec<String> {
    let by_call: [fn(&History, &Call) -> Option<String>; 6] =
        [conflicting_outcomes, lost, wrong, unexplained, late, ran_twice];
    let calls = history.calls.iter().flat_map(|call| {
        by_call.iter().filter_map(|rule| {
            let why = rule(history, call)?;
            let (name, id, call_kind) =
                (&call.name, call.id.as_deref().unwrap_or("-"), call.call_kind);
            let observations = observations(call);
            Some(format!(
                "{name} {id} ({call_kind:?}, begun at {:.3?}): {why}; {observations}",
                call.started
            ))
        })
    });
    calls.chain(lost_uploads(history)).collect()
}

/// The client's observations, for a failure message.
fn observations(call: &Call) -> String {
    let poll = |seen: &Observation| {
        format!("{:.1}s n{} {}", seen.at.as_secs_f64(), seen.through, seen.what)
    };
    let observations: Vec<String> = call.seen.iter().map(poll).collect();
    format!("asked of n{}, looks: {}", call.through, observations.join(", "))
}

/// The faults that can explain an event in this interval.
fn faults_near(history: &History, from: Duration, to: Duration) -> impl Iterator<Item = &Fault> {
    let aftermath = history.slack(AFTERMATH);
    history.faults.iter().filter(move |f| f.from <= to && f.until + aftermath >= from)
}

fn ends(call: &Call) -> impl Iterator<Item = (Duration, &Outcome)> {
    call.seen.iter().filter_map(|seen| match &seen.what {
        Status::Completed(end) => Some((seen.at, end)),
        _ => None,
    })
}

/// A call has one outcome, and is never seen running after it.
pub fn conflicting_outcomes(_: &History, call: &Call) -> Option<String> {
    let (first, rest) = first_end(call)?;
    rest.iter().find_map(|seen| match &seen.what {
        Status::Completed(end) if !same(&first.1, end) => {
            Some(format!("ended as {:?}, then as {end:?} at {:.3?}", first.1, seen.at))
        }
        Status::Pending => Some(format!("ended as {:?}, but lives at {:.3?}", first.1, seen.at)),
        _ => None,
    })
}

fn first_end(call: &Call) -> Option<((Duration, Outcome), &[Observation])> {
    call.seen.iter().enumerate().find_map(|(at, seen)| match &seen.what {
        Status::Completed(end) => Some(((seen.at, end.clone()), &call.seen[at + 1..])),
        _ => None,
    })
}

fn same(a: &Outcome, b: &Outcome) -> bool {
    let outputs = a.output.as_ref().zip(b.output.as_ref());
    a.result == b.result && outputs.is_none_or(|(a, b)| a == b)
}

/// Every durable call completes, and no node ever reports it as unknown, despite any faults.
pub fn lost(_: &History, call: &Call) -> Option<String> {
    let accepted = call.accepted?;
    if let Some(seen) = call.seen.iter().find(|seen| seen.what == Status::Unknown) {
        return Some(format!("accepted at {accepted:.3?}, and unknown at {:.3?}", seen.at));
    }
    ends(call).next().is_none().then(|| {
        let last = call.seen.last().map(|seen| format!("{:?} at {:.3?}", seen.what, seen.at));
        format!("accepted at {accepted:.3?}, and no end was ever seen; last: {last:?}")
    })
}

/// The output is correct.
pub fn wrong(_: &History, call: &Call) -> Option<String> {
    ends(call).find_map(|(_, end)| {
        let right = match (&end.result, call.call_kind) {
            (Err(_), _) => true,
            (Ok(0), CallKind::Endless) => false,
            (Ok(0), CallKind::Job) => end.output.as_ref().is_none_or(String::is_empty),
            (Ok(0), CallKind::Tree) => {
                end.output.as_ref().is_none_or(|output| *output == tree(call))
            }
            (Ok(0), _) => end.output.as_ref().is_none_or(|output| is_output_for(call, output)),
            (Ok(result), call_kind) => call_kind == CallKind::Tree && *result == CHILD_FAILED,
        };
        (!right).then(|| format!("a wrong answer: {end:?}"))
    })
}

/// `witness` outputs the call's name and a number with 16 digits.
fn is_output_for(call: &Call, output: &str) -> bool {
    let number = output.strip_prefix(&call.name).and_then(|rest| rest.strip_prefix(' '));
    number.is_some_and(|n| n.len() == 16 && n.bytes().all(|b| b.is_ascii_hexdigit()))
}

/// The output of every tree here: 3 wide, 2 deep.
fn tree(_: &Call) -> String {
    "1:13".to_owned()
}

/// An error has a documented code and a cause: a nearby fault, a cancellation, or the deadline of
/// an endless call.
pub fn unexplained(history: &History, call: &Call) -> Option<String> {
    let fault_near = |at| faults_near(history, call.started, at).next().is_some();
    let rejected = call.seen.iter().filter_map(|seen| match &seen.what {
        Status::Rejected(code) => Some((seen.at, Err(code.clone()))),
        // A node that does not respond must have had a fault itself.
        Status::NoResponse if !silenced(history, seen.through, call.started, seen.at) => {
            Some((seen.at, Err(format!("silence of n{}", seen.through))))
        }
        _ => None,
    });
    let ended = ends(call).map(|(at, end)| (at, end.result.clone()));
    rejected.chain(ended).find_map(|(at, result)| {
        let fine = match &result {
            Ok(CHILD_FAILED) => fault_near(at),
            Ok(_) => true,
            Err(code) if code == "FAASM_ECANCELLED" => call.call_kind == CallKind::Endless,
            Err(code) if code == "FAASM_ETIMEDOUT" && call.call_kind == CallKind::Endless => true,
            Err(code) => FAULT_CODES.contains(&code.as_str()) && fault_near(at),
        };
        (!fine).then(|| format!("{result:?} at {at:.3?} without a reason"))
    })
}

/// Whether a node was killed or paused in this time.
fn silenced(history: &History, node: usize, from: Duration, to: Duration) -> bool {
    let own =
        |f: &Fault| matches!(f.kind, HostFault::Kill | HostFault::Pause) && f.hosts.contains(&node);
    faults_near(history, from, to).any(own)
}

/// A call terminates within a bounded time after its deadline or cancellation.
pub fn late(history: &History, call: &Call) -> Option<String> {
    let from = call.accepted?;
    let due = from + call.limit;
    let due = call.cancelled.map_or(due, |at| due.min(at));
    let alive = |seen: &&Observation| seen.what == Status::Pending;
    let (seen, what) = match call.call_kind {
        CallKind::Sync | CallKind::Tree => {
            ends(call).map(|(at, end)| (at, format!("{end:?}"))).next()?
        }
        // A client that could not poll, or polled a node without the record, cannot tell when the
        // call completed.
        _ => call.seen.iter().rfind(alive).map(|seen| (seen.at, "alive".to_owned()))?,
    };
    let near = faults_near(history, from, seen).next().is_some();
    let bound = history.slack(if near { LATE_BY_FAULT } else { LATE });
    // Without a majority of voters, no node can be declared lost.
    let due = due.max(majority_back(history, from, seen).unwrap_or_default());
    (seen > due + bound).then(|| format!("due at {due:.3?}, at {seen:.3?} it was {what}"))
}

/// The end of the last overlap of two faults in this interval. They may have affected two of three
/// voters.
fn majority_back(history: &History, from: Duration, to: Duration) -> Option<Duration> {
    let in_it = |f: &&Fault| f.from <= to && f.until >= from;
    let faults: Vec<&Fault> = history.faults.iter().filter(in_it).collect();
    let pairs = faults.iter().enumerate().flat_map(|(at, a)| {
        faults[at + 1..].iter().filter(|b| a.from < b.until && b.from < a.until).map(|b| (*a, *b))
    });
    pairs.map(|(a, b)| a.until.min(b.until)).max()
}

/// A durable call runs at most once, plus once for each retry.
pub fn ran_twice(_: &History, call: &Call) -> Option<String> {
    ends(call).find_map(|(_, end)| {
        let retries = if call.call_kind == CallKind::Retried { RETRIES } else { 0 };
        let again = end.attempt.is_some_and(|attempt| attempt > retries);
        let twice = end.runs.is_some_and(|runs| runs > 1);
        (again || twice).then(|| format!("ran too often: {end:?}"))
    })
}

/// A read that starts after an upload was acknowledged sees that version or a later one, on any
/// node. Every node is read at the end.
pub fn lost_uploads(history: &History) -> Vec<String> {
    let mut found = Vec::new();
    for read in &history.reads {
        let of_it = history.uploads.iter().filter(|u| u.function == read.function);
        let confirmed = of_it.clone().filter(|u| u.confirmed.is_some_and(|at| at < read.started));
        let least = confirmed.map(|u| u.version).max().unwrap_or(0);
        let most = of_it.map(|u| u.version).max().unwrap_or(0);
        if !(least..=most).contains(&read.version) {
            let (function, started, through) = (&read.function, read.started, read.through);
            let version = read.version;
            found.push(format!(
                "{function}: version {version} at {started:.3?} through n{through}, \
                 where {least} to {most} can be"
            ));
        }
    }
    let confirmed = history.uploads.iter().filter(|u| u.confirmed.is_some());
    let functions: BTreeSet<&String> = confirmed.map(|u| &u.function).collect();
    for function in functions {
        for node in 1..=history.nodes {
            let last = |r: &&super::history::Read| {
                r.function == *function && r.through == node && r.started >= history.healed
            };
            if history.reads.iter().find(last).is_none() {
                found.push(format!("{function} cannot be read through n{node} after healing"));
            }
        }
    }
    found
}
