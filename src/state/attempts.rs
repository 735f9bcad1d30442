//! Decides what a failed request can claim about its effect. A rejection describes only the attempt
//! that it answers: an earlier attempt may have applied, or may still wait at the primary.

use faasm_types::id::NodeId;
use faasm_wire::state::{OpRejection, PushOp, ValueOp, WriteCondition, WriteOp};

use super::global::StateError;

/// A primary in one of its sessions. A node that has restarted or lost the shard holds no attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PrimarySession {
    pub node: NodeId,
    /// The log index that opened the session, as far as this node knows.
    pub opened: Option<u64>,
}

/// The attempts of one request whose outcome is unknown.
#[derive(Debug)]
pub struct UnsettledAttempts<'a> {
    op: &'a ValueOp,
    may_have_applied: bool,
    unanswered_by: Vec<PrimarySession>,
}

impl<'a> UnsettledAttempts<'a> {
    pub fn new(op: &'a ValueOp) -> Self {
        Self { op, may_have_applied: false, unanswered_by: Vec::new() }
    }

    /// Records an attempt that ended without an outcome.
    pub fn record_failure(&mut self) {
        self.may_have_applied |= is_write(self.op);
    }

    /// Records an attempt that was sent and got no reply. A later one can overtake it.
    pub fn record_unanswered(&mut self, primary: PrimarySession) {
        self.record_failure();
        if !self.unanswered_by.contains(&primary) {
            self.unanswered_by.push(primary);
        }
    }

    /// The error of a request whose deadline has passed.
    pub fn expired(&self, reason: String) -> StateError {
        match self.may_have_applied {
            true => StateError::Indeterminate(reason),
            false => StateError::Unavailable(reason),
        }
    }

    /// The error of a request whose last attempt `primary` has rejected.
    pub fn rejected(&self, primary: PrimarySession, rejection: OpRejection) -> StateError {
        let cause = match &rejection {
            _ if !self.may_have_applied => return StateError::Rejected(rejection),
            // A primary that has stopped serving does not look for an earlier attempt. Nor does a
            // primary of version 0.3 for a locked value.
            OpRejection::NoSpace => "the disks of the shard's replicas are full",
            OpRejection::Locked => "a call now holds the value's global write lock",
            _ if !self.unanswered_by.contains(&primary) => return StateError::Rejected(rejection),
            // The cause may be gone when the primary processes the earlier attempt.
            OpRejection::TooBig(reason) | OpRejection::Damaged { reason, .. } => reason,
            OpRejection::Missing => "the value does not exist now",
            OpRejection::Exists => "the value exists now",
            OpRejection::Mismatch(_) if !requires_version(self.op) => {
                "the write's precondition does not hold now"
            }
            _ => return StateError::Rejected(rejection),
        };
        StateError::Indeterminate(format!("an attempt got no reply, and {cause}"))
    }
}

/// Whether an operation may append to the log.
pub fn is_write(op: &ValueOp) -> bool {
    match op {
        ValueOp::Write { .. } => true,
        ValueOp::Row(request) => !request.op.is_read_only(),
        _ => false,
    }
}

/// Whether a write needs one particular version, which never returns once it is replaced.
fn requires_version(op: &ValueOp) -> bool {
    let ValueOp::Write { write, .. } = op else { return false };
    matches!(
        write,
        WriteOp::Push(PushOp { condition: WriteCondition::Version(_), .. })
            | WriteOp::Delete { condition: WriteCondition::Version(_) }
    )
}

#[cfg(test)]
pub(crate) mod tests {
    use faasm_types::id::Incarnation;
    use faasm_wire::consensus::SessionId;
    use faasm_wire::state::{ValueVersion, WriteId};

    use super::*;

    const PRIMARY: PrimarySession = PrimarySession { node: NodeId(1), opened: Some(7) };

    pub(crate) fn write(write: WriteOp) -> ValueOp {
        let session = SessionId { node: NodeId(2), incarnation: Incarnation(1), opened: 1 };
        ValueOp::Write { id: WriteId { session, number: 1, acknowledged_below: 0 }, write }
    }

    fn temporary_rejections() -> [OpRejection; 4] {
        let over_quota = OpRejection::TooBig("the quota is exhausted".into());
        [over_quota, OpRejection::Missing, OpRejection::Exists, OpRejection::Mismatch(None)]
    }

    fn is_final(attempts: &UnsettledAttempts<'_>, rejection: OpRejection) -> bool {
        attempts.rejected(PRIMARY, rejection.clone()) == StateError::Rejected(rejection)
    }

    #[test]
    fn a_rejection_is_not_final_while_its_primary_may_hold_an_earlier_attempt() {
        let op = write(WriteOp::Delete { condition: WriteCondition::Exists });
        let mut attempts = UnsettledAttempts::new(&op);
        attempts.record_unanswered(PRIMARY);
        for rejection in temporary_rejections() {
            let error = attempts.rejected(PRIMARY, rejection);
            assert!(matches!(error, StateError::Indeterminate(_)), "{error:?}");
        }
        assert!(is_final(&attempts, OpRejection::Stale));
    }

    #[test]
    fn a_rejection_after_a_failover_is_final_if_the_primary_has_looked_for_the_write() {
        let op = write(WriteOp::Create { len: 1 });
        let mut attempts = UnsettledAttempts::new(&op);
        assert!(
            is_final(&attempts, OpRejection::NoSpace) && is_final(&attempts, OpRejection::Locked)
        );
        attempts.record_unanswered(PrimarySession { node: NodeId(3), ..PRIMARY });
        attempts.record_unanswered(PrimarySession { opened: Some(6), ..PRIMARY });
        attempts.record_failure();
        assert!(temporary_rejections().into_iter().all(|it| is_final(&attempts, it)));
        assert!(!is_final(&attempts, OpRejection::NoSpace));
        assert!(!is_final(&attempts, OpRejection::Locked));
    }

    #[test]
    fn a_rejection_for_a_replaced_version_is_always_final() {
        let condition = WriteCondition::Version(ValueVersion { generation: 1, seq: 1 });
        let op = write(WriteOp::Delete { condition });
        let mut attempts = UnsettledAttempts::new(&op);
        attempts.record_unanswered(PRIMARY);
        assert!(is_final(&attempts, OpRejection::Mismatch(None)));
    }

    #[test]
    fn a_read_is_never_indeterminate() {
        let mut attempts = UnsettledAttempts::new(&ValueOp::Stat);
        attempts.record_unanswered(PRIMARY);
        assert!(is_final(&attempts, OpRejection::Missing));
        assert_eq!(attempts.expired("late".into()), StateError::Unavailable("late".into()));
    }
}
