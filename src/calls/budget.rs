//! Limits the memory that calls hold outside their instances: inputs of running calls, outputs and
//! logs that parents have not released, and those that clients have not read. The limit applies to
//! the node, and a fraction of it to each user, so that a guest cannot exhaust the host's memory.

use std::sync::Arc;

use bytes::Bytes;
use faasm_types::errno::{CallError, Errno};
use faasm_util::budget::{ByteBudget, ByteShare};
use faasm_wire::actors::MessageKind;

use super::user_account::UserAccount;

/// One user may hold at most half of the budget, which leaves capacity for the others.
const USER_LIMIT_DIVISOR: u64 = 2;
/// Outputs are spilled once a quarter of a limit is used. The rest is for inputs, and for outputs
/// that are being written.
const SPILL_THRESHOLD_DIVISOR: u64 = 4;

/// Decides how much of the budget a user may fill with an input or an output.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PayloadClass {
    Ordinary,
    /// An export or an import. The user cannot make it smaller, so it may take seven eighths.
    ActorState,
}

impl From<MessageKind> for PayloadClass {
    fn from(kind: MessageKind) -> Self {
        if kind.carries_state() { Self::ActorState } else { Self::Ordinary }
    }
}

/// The memory that calls may hold on this node.
#[derive(Debug)]
pub struct OutputBudget {
    all: Arc<ByteBudget>,
}

/// A share of the node's budget that also counts against its user. Released when dropped.
#[derive(Debug)]
pub struct OutputShare {
    _node: ByteShare,
    _user: ByteShare,
}

impl OutputBudget {
    pub fn of(all: Arc<ByteBudget>) -> Arc<Self> {
        Arc::new(Self { all })
    }

    /// Reserves bytes for a user's call. Fails with `FAASM_ENOMEM` at the user's or the node's
    /// limit.
    pub fn reserve(&self, user: &UserAccount, bytes: usize) -> Result<OutputShare, CallError> {
        self.reserve_for(PayloadClass::Ordinary, user, bytes)
    }

    pub fn reserve_for(
        &self,
        class: PayloadClass,
        user: &UserAccount,
        bytes: usize,
    ) -> Result<OutputShare, CallError> {
        let (bytes, total) = (bytes as u64, self.all.capacity());
        let limit = match class {
            PayloadClass::Ordinary => total / USER_LIMIT_DIVISOR,
            PayloadClass::ActorState => total - total / 8,
        };
        if class == PayloadClass::ActorState && bytes > limit {
            let detail = format!(
                "the actor's state has {bytes} bytes, but this node can transfer only {limit}; \
                 use a node with more memory, or raise calls.held_bytes"
            );
            return Err(CallError::new(Errno::NoMem, detail));
        }
        let own = user.memory.share_within(bytes, limit);
        let own = own.ok_or_else(|| {
            self.all.note_rejection();
            limit_error("the user's calls", limit)
        })?;
        let all = self.all.share(bytes).ok_or_else(|| limit_error("all calls", total))?;
        Ok(OutputShare { _node: all, _user: own })
    }

    /// Whether `bytes` more would exceed the spill threshold of the user or the node.
    pub fn is_under_pressure(&self, user: &UserAccount, bytes: usize) -> bool {
        let (bytes, threshold) = (bytes as u64, self.all.capacity() / SPILL_THRESHOLD_DIVISOR);
        user.memory.used() + bytes > threshold / USER_LIMIT_DIVISOR
            || self.all.used() + bytes > threshold
    }

    pub fn held(&self) -> usize {
        self.all.used() as usize
    }
}

impl OutputShare {
    /// Attaches this share to `bytes`, so that it is held until their last reference is dropped.
    pub fn attach_to(self, bytes: Bytes) -> Bytes {
        Bytes::from_owner(BudgetedBytes { bytes, _share: self })
    }
}

struct BudgetedBytes {
    bytes: Bytes,
    _share: OutputShare,
}

impl AsRef<[u8]> for BudgetedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

fn limit_error(whose: &str, limit: u64) -> CallError {
    let detail = format!(
        "the inputs and outputs of {whose} on this node would exceed the limit of {limit} bytes; \
         await chained calls and return sooner, read outputs faster, or pass less data"
    );
    CallError::new(Errno::NoMem, detail)
}

#[cfg(test)]
mod tests {
    use faasm_types::id::Name;

    use super::*;

    impl OutputBudget {
        /// Creates a budget of `total` bytes that is independent of any node.
        pub fn new(total: usize) -> Arc<Self> {
            Self::of(ByteBudget::new(total as u64))
        }
    }

    fn user(name: &str) -> Arc<UserAccount> {
        UserAccount::new(Name::new(name).unwrap(), 1, 0)
    }

    #[test]
    fn bytes_hold_their_share_until_the_last_copy_is_gone() {
        let (budget, alice) = (OutputBudget::new(100), user("alice"));
        let bytes = budget.reserve(&alice, 5).unwrap().attach_to(Bytes::from_static(b"bytes"));
        let part = bytes.slice(1..3);
        assert_eq!((&bytes[..], &part[..]), (&b"bytes"[..], &b"yt"[..]));
        drop(bytes);
        assert_eq!(budget.held(), 5);
        drop(part);
        assert_eq!(budget.held(), 0);
    }

    #[test]
    fn a_user_gets_half_and_dropped_shares_are_released() {
        let (budget, alice, bob) = (OutputBudget::new(100), user("alice"), user("bob"));
        let share = budget.reserve(&alice, 50).unwrap();
        assert_eq!(budget.reserve(&alice, 1).unwrap_err().code, Errno::NoMem);
        let other = budget.reserve(&bob, 50).unwrap();
        assert_eq!(budget.reserve(&user("carol"), 1).unwrap_err().code, Errno::NoMem);
        drop(share);
        assert_eq!(budget.held(), 50);
        assert!(budget.reserve(&alice, 50).is_ok());
        drop(other);
        assert_eq!(budget.held(), 0);
        assert!(budget.reserve(&alice, usize::MAX).is_err(), "no overflow");
    }
}
