//! Formats the checkpoints and restarts of a job.

use faasm_api::calls::CallView;
use faasm_api::checkpoints::{CheckpointEventView, CheckpointView, CheckpointsView};

use super::table::{TextTable, micros, or_dash, size, utc_time};

/// `faasm status` lists this many of the latest events, and the restarts before them.
const LISTED_EVENTS: usize = 10;

fn millis(ms: u64) -> String {
    micros(ms.saturating_mul(1000))
}

fn age(checkpoint: &CheckpointView, now_ms: u64) -> String {
    millis(now_ms.saturating_sub(checkpoint.taken_ms))
}

/// The messages for the client of a job about the events after `seen_ms`. `repeats_output` is false if
/// the client has taken back what the job printed after its checkpoint.
pub fn notices(
    call: &str,
    history: &CheckpointsView,
    seen_ms: Option<u64>,
    repeats_output: bool,
) -> Vec<String> {
    let notice = |event: &CheckpointEventView| match event.kind.as_str() {
        "skipped" => {
            let last = match history.last {
                Some(last) if last.taken_ms > event.at_ms => "a later one succeeded".to_owned(),
                Some(last) => format!("the last checkpoint is {} old", age(&last, event.at_ms)),
                None => "the job has no checkpoint yet".to_owned(),
            };
            Some(format!("faasm: warning: checkpoint skipped: {}; {last}", event.reason))
        }
        "suspended" => Some(format!(
            "faasm: job suspended; waiting for `faasm resume {call}` (Ctrl-C leaves it suspended)"
        )),
        "restarted" => {
            let is_repeated = repeats_output && !event.planned;
            let repeats = if is_repeated { "; output since then is repeated" } else { "" };
            Some(format!("faasm: job restarted {}{repeats}", describe_restart(event)))
        }
        _ => None,
    };
    history.events.iter().filter(|event| Some(event.at_ms) > seen_ms).filter_map(notice).collect()
}

/// The message that says how a job continues, if it has failed after a checkpoint.
pub fn kept_notice(record: &CallView) -> Option<String> {
    let (history, call) = (record.checkpoints.as_ref()?, &record.call);
    if let Some(next) = &history.continued_by {
        return Some(format!(
            "faasm: job {next} continues this job; follow it with `faasm resume {next}`"
        ));
    }
    let is_timed_out = record.error.as_ref().is_some_and(|it| it.code == "FAASM_ETIMEDOUT");
    if history.last.is_none() && history.attempt.is_some() && is_timed_out {
        return Some(
            "faasm: the job has no checkpoint to continue from; --checkpoint-every takes them earlier, \
             and --checkpoint-anywhere lets ranks stop in more places"
                .to_owned(),
        );
    }
    let last = history.last.filter(|_| history.kept)?;
    Some(format!(
        "faasm: the job keeps checkpoint {} ({}); continue with `faasm resume {call} --from-checkpoint`, \
         with --save DIR to download its files, or discard it with `faasm cancel {call}`",
        last.number,
        utc_time(last.taken_ms)
    ))
}

fn describe_restart(event: &CheckpointEventView) -> String {
    let from = event.checkpoint.map_or("the beginning".to_owned(), |from| {
        let (time, age) = (utc_time(from.taken_ms), age(&from, event.at_ms));
        format!("checkpoint {} ({time}, {age} earlier)", from.number)
    });
    format!("from {from} on {}: {}", event.nodes.join(","), event.reason)
}

/// Adds a summary to `table`, and returns the formatted events.
pub fn add_rows(table: &mut TextTable, history: &CheckpointsView, now_ms: u64) -> String {
    let interval = match history.every_ms {
        0 => "on request".to_owned(),
        every => format!("every {}", millis(every)),
    };
    let (committed, skipped) = (history.last.map_or(0, |last| last.number), history.skipped);
    table.row(&[&"checkpoints", &format!("{committed} committed, {skipped} skipped ({interval})")]);
    let last = history.last.map(|last| format!("{} ago, {}", age(&last, now_ms), size(last.bytes)));
    table.row(&[&"last checkpoint", &or_dash(last)]);
    table.row(&[&"restarts", &history.restarts]);
    if history.kept {
        table.row(&[&"continue with", &"faasm resume --from-checkpoint"]);
    }
    if let Some(next) = &history.continued_by {
        table.row(&[&"continued by", next]);
    }
    if history.events.is_empty() {
        return String::new();
    }
    let (older, latest) =
        history.events.split_at(history.events.len().saturating_sub(LISTED_EVENTS));
    let mut events = TextTable::new(&["TIME", "EVENT", "DETAILS"]);
    for event in older.iter().filter(|event| event.kind == "restarted").chain(latest) {
        let details = match event.checkpoint {
            _ if event.kind == "restarted" => describe_restart(event),
            Some(CheckpointView { number, bytes, written_bytes, stop_ms, pause_ms, .. }) => {
                let (total, new, pause) = (size(bytes), size(written_bytes), millis(pause_ms));
                let stop = millis(stop_ms);
                format!(
                    "checkpoint {number}: {total}, {new} new, stopped in {stop}, paused {pause}"
                )
            }
            None => event.reason.clone(),
        };
        events.row(&[&utc_time(event.at_ms), &event.kind, &details]);
    }
    events.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_failures_and_restarts_are_reported_with_the_age_of_the_checkpoint() {
        let last = Some(CheckpointView { number: 7, taken_ms: 1_000, ..Default::default() });
        let event = |at_ms, kind: &str, reason: &str| CheckpointEventView {
            at_ms,
            kind: kind.into(),
            checkpoint: last,
            reason: reason.into(),
            planned: false,
            nodes: vec!["n1".into(), "n3".into()],
        };
        let events = vec![
            event(500, "skipped", "already seen"),
            event(2_000, "committed", ""),
            event(3_000, "skipped", "rank 3 holds a file lock"),
            event(9_000, "restarted", "n2 was lost"),
        ];
        let expected = [
            "faasm: warning: checkpoint skipped: rank 3 holds a file lock; the last checkpoint is \
             2.0s old",
            "faasm: job restarted from checkpoint 7 (1970-01-01T00:00:01Z, 8.0s earlier) on n1,n3: \
             n2 was lost; output since then is repeated",
        ];
        let history = CheckpointsView { last, events, ..Default::default() };
        assert_eq!(notices("ab", &history, Some(500), true), expected);
    }
}
