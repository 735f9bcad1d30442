//! The state transitions of a durable call's row, as pure functions.
//!
//! A transition is idempotent: when it has already happened, the request succeeds without a change.
//! A request with a stale fencing token is answered with the current row.

use crate::wire::records::{CallRow, RowAnswer, RowBytes, RowChange, RowOp, RowPhase, RowWriter};

/// If a schedule fires this long after the staging of its replacement began, the writer is presumed
/// to have failed and the staged bytes are discarded.
const STAGING_MS: u64 = 600_000;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RowDecision {
    Answer(RowAnswer),
    /// Make this change durable, and then decide again.
    Change(Box<RowChange>),
}

/// Decides a request whose payload has `bytes` bytes.
pub fn decide(row: Option<&CallRow>, op: &RowOp, bytes: u64) -> RowDecision {
    if let RowOp::Accept(new) = op {
        return match row {
            Some(row) if is_same_request(row, new) => done(row),
            Some(row) => other(row),
            None => {
                let new = CallRow { order: bytes, end: 0, ..CallRow::clone(new) };
                put(new, RowBytes::Order)
            }
        };
    }
    let Some(row) = row else { return RowDecision::Answer(RowAnswer::Missing) };
    match *op {
        RowOp::Accept(_) | RowOp::Get | RowOp::Read { .. } => done(row),
        RowOp::More { term, from } => more(row, term, from, bytes),
        RowOp::Prepared { term } => match row.phase {
            RowPhase::Preparing if row.term == term => {
                let phase = if row.session == 0 { RowPhase::Waiting } else { RowPhase::Running };
                put(CallRow { phase, ..row.clone() }, RowBytes::Keep)
            }
            _ => told(row, row.term == term),
        },
        RowOp::End { term, from, ended_ms, code, node } => {
            if row.is_over() || row.term != term {
                // The shard's primary uses the same fencing token when it fails a call whose
                // coordinator it considers lost, so the token alone does not identify a retry.
                let is_repeat =
                    (row.term, row.ended_ms, row.code, row.node) == (term, ended_ms, code, node);
                return told(row, row.is_over() && is_repeat);
            }
            let failed = code != 0;
            let phase = if failed { RowPhase::Failed } else { RowPhase::Ended };
            let (order, end, bytes_are) = match (row.end == from, failed) {
                (true, false) => (0, from + bytes, RowBytes::LastEnd),
                (true, true) => (row.order, from + bytes, RowBytes::End),
                // The coordinator reports a different outcome than the one that is partly stored.
                (false, _) if from == 0 => (row.order, bytes, RowBytes::NewEnd),
                (false, _) => return other(row),
            };
            let ended = CallRow { phase, ended_ms, code, node, order, end, ..row.clone() };
            put(ended, bytes_are)
        }
        RowOp::Take { term, home, session, tries } => {
            if row.is_over() || row.term != term {
                return told(row, row.term == term + 1 && row.is_of(home, session));
            }
            let (phase, term) = (RowPhase::Running, term + 1);
            put(
                CallRow { phase, term, home, session, tries, end: 0, ..row.clone() },
                RowBytes::NoEnd,
            )
        }
        RowOp::Again { term, due_ms, tries } => {
            if row.is_over() || row.term != term {
                return told(row, row.term == term + 1 && row.session == 0);
            }
            let (phase, term, session) = (RowPhase::Waiting, term + 1, 0);
            let is_staging = !row.schedule.is_empty()
                && row.due_ms < row.writer().requested_us / 1000 + STAGING_MS;
            let (end, bytes_are) =
                if is_staging { (row.end, RowBytes::Keep) } else { (0, RowBytes::NoEnd) };
            put(CallRow { phase, term, session, due_ms, tries, end, ..row.clone() }, bytes_are)
        }
        RowOp::Retry { term, tries } => match row.is_over() || row.term != term {
            true => other(row),
            false if row.tries >= tries => done(row),
            false => put(CallRow { tries, ..row.clone() }, RowBytes::Keep),
        },
        RowOp::Stage { .. } | RowOp::Replace { .. } if row.schedule.is_empty() => other(row),
        RowOp::Stage { writer, from } => stage(row, writer, from, bytes),
        RowOp::Replace { term, staged, ref new } => replace(row, term, new, (staged, bytes)),
        RowOp::Withdraw { term } => match row.is_over() || row.term != term {
            true => other(row),
            false => RowDecision::Change(Box::new(RowChange::Forget(vec![row.call]))),
        },
    }
}

fn more(row: &CallRow, term: u32, from: u64, bytes: u64) -> RowDecision {
    if row.is_over() || row.term != term {
        return other(row);
    }
    let prepares = row.phase == RowPhase::Preparing;
    let there = if prepares { row.order } else { row.end };
    if from + bytes <= there {
        return done(row);
    }
    if there != from {
        return other(row);
    }
    let mut row = row.clone();
    match prepares {
        true => row.order += bytes,
        false => row.end += bytes,
    }
    put(row, if prepares { RowBytes::Order } else { RowBytes::End })
}

fn stage(row: &CallRow, writer: RowWriter, from: u64, bytes: u64) -> RowDecision {
    let staged = if row.writer() == writer { row.end } else { 0 };
    let end = from.saturating_add(bytes);
    if end <= staged {
        return done(row);
    }
    if from != staged {
        return other(row);
    }
    let bytes_are = if from == 0 { RowBytes::NewEnd } else { RowBytes::End };
    put(CallRow { end, ..row.clone() }.written_by(writer), bytes_are)
}

/// A replaced schedule keeps its creation time, which determines its position in listings and is
/// part of the ids of its calls. So a listing cannot miss it, and no occurrence fires twice.
fn replace(row: &CallRow, term: u32, new: &CallRow, (staged, bytes): (u64, u64)) -> RowDecision {
    let is_writer = row.writer() == new.writer();
    if row.term != term {
        return told(row, is_writer && row.end == 0 && row.term > term);
    }
    if staged > 0 && !(is_writer && row.end == staged) {
        return other(row);
    }
    let replaced = CallRow {
        call: row.call,
        requested_us: row.requested_us,
        term: term + 1,
        order: staged + bytes,
        end: 0,
        ..new.clone()
    };
    put(replaced, if staged == 0 { RowBytes::NewOrder } else { RowBytes::StagedOrder })
}

/// Whether `new` is a retry of the request that created the row.
fn is_same_request(row: &CallRow, new: &CallRow) -> bool {
    row.term == new.term && row.is_of(new.home, new.session) && row.requested_us == new.requested_us
}

fn put(row: CallRow, bytes: RowBytes) -> RowDecision {
    RowDecision::Change(Box::new(RowChange::Put(row, bytes)))
}

fn told(row: &CallRow, is_so: bool) -> RowDecision {
    if is_so { done(row) } else { other(row) }
}

fn done(row: &CallRow) -> RowDecision {
    RowDecision::Answer(RowAnswer::Done(row.clone()))
}

fn other(row: &CallRow) -> RowDecision {
    RowDecision::Answer(RowAnswer::Other(row.clone()))
}
