//! The errors of the actor store.

use faasm_consensus::ProposeError;
use faasm_consensus::secrets::SecretError;
use faasm_state::global::StateError;
use faasm_types::cause::ErrorCause;
use faasm_types::errno::{ACTOR_NOT_STORED_PREFIX, CallError, Errno};
use faasm_types::id::FunctionKey;
use faasm_wire::actors::ActorId;
use faasm_wire::state::OpRejection;

const NO_INTACT_COPY: &str = "no running node has an intact copy; start any nodes that are down, \
                              or delete the actor with `faasm actors rm`";

/// A write that fails has changed nothing, unless the error is [`Self::Indeterminate`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ActorStoreError {
    /// The revision is no longer the current one.
    #[error("the actor has been changed or deleted meanwhile")]
    Conflict,
    /// The write may have been applied, or may still be until another one succeeds.
    #[error("a write of the actor's state was not confirmed: {0}")]
    Indeterminate(String),
    #[error("the state of actors is unavailable: {0}")]
    Unavailable(String),
    #[error("{prefix}{0}", prefix = ACTOR_NOT_STORED_PREFIX)]
    Quota(String),
    #[error("{prefix}the disks of its replicas are full", prefix = ACTOR_NOT_STORED_PREFIX)]
    DiskFull,
    #[error("function {0} not found")]
    NoFunction(FunctionKey),
    #[error("the current version of {0} is not an actor; upload it with --actor")]
    NotAnActorFunction(FunctionKey),
    #[error(
        "actor {actor} needs version {number} of its function, which the cluster lacks, or has \
         without its snapshot; delete the actor with `faasm actors rm`"
    )]
    VersionLost { actor: ActorId, number: u64 },
    #[error("the stored state of actor {0} is damaged: {1}")]
    Damaged(ActorId, &'static str),
    /// The store has rejected a write that needs a damaged part of the state.
    #[error("the actor's stored state is damaged: {NO_INTACT_COPY}")]
    WriteOverDamage,
    #[error("the key of the actor's state is unavailable: {0}")]
    Key(#[from] SecretError),
}

impl ActorStoreError {
    /// The error of a failed read of an actor's value.
    pub(crate) fn of_read(actor: &ActorId, error: StateError) -> Self {
        match error {
            StateError::Rejected(OpRejection::Damaged { .. }) => {
                Self::Damaged(actor.clone(), NO_INTACT_COPY)
            }
            other => other.into(),
        }
    }

    pub fn code(&self) -> Errno {
        match self {
            Self::Conflict => Errno::Again,
            Self::Indeterminate(_) | Self::Unavailable(_) => Errno::Unavailable,
            Self::Quota(_) => Errno::Quota,
            Self::DiskFull
            | Self::VersionLost { .. }
            | Self::Damaged(..)
            | Self::WriteOverDamage => Errno::Io,
            Self::NoFunction(_) => Errno::NoEnt,
            Self::NotAnActorFunction(_) => Errno::Inval,
            Self::Key(error) => CallError::from(error.clone()).code,
        }
    }
}

impl From<StateError> for ActorStoreError {
    fn from(error: StateError) -> Self {
        match error {
            StateError::Rejected(OpRejection::Mismatch(_)) => Self::Conflict,
            StateError::Rejected(OpRejection::TooBig(reason)) => Self::Quota(reason),
            StateError::Rejected(OpRejection::NoSpace) => Self::DiskFull,
            StateError::Rejected(OpRejection::Damaged { .. }) => Self::WriteOverDamage,
            StateError::Indeterminate(reason) => Self::Indeterminate(reason),
            other => Self::Unavailable(other.to_string()),
        }
    }
}

impl From<ProposeError> for ActorStoreError {
    fn from(error: ProposeError) -> Self {
        Self::Unavailable(error.to_string())
    }
}

impl From<ActorStoreError> for CallError {
    fn from(error: ActorStoreError) -> Self {
        let lacks_space = matches!(error, ActorStoreError::Quota(_) | ActorStoreError::DiskFull);
        let cause = lacks_space.then_some(ErrorCause::ActorNotStored);
        Self { cause, ..Self::new(error.code(), error.to_string()) }
    }
}
