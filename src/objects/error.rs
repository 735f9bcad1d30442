//! Why an operation on an object fails.

use faasm_config::units::format_size;
use faasm_net::RequestError;
use faasm_spill::SpillError;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::NodeId;

use super::{MAX_OBJECT_BYTES, MAX_RELEASED_OBJECTS};

#[derive(Debug, thiserror::Error)]
pub enum ObjectError {
    #[error("object not found: it was released, its owner has ended, or it is another user's")]
    NotFound,
    #[error("the object was lost with the nodes that held its replicas; create it again")]
    Lost,
    #[error("offset {offset} is beyond the end of the object, which has {len} bytes")]
    Offset { offset: u64, len: u64 },
    #[error("the data does not have the declared length of {0} bytes")]
    Length(u64),
    #[error("{0} bytes exceed the maximum size of an object, {max}", max = format_size(MAX_OBJECT_BYTES))]
    TooLarge(u64),
    #[error("at most {MAX_RELEASED_OBJECTS} objects can be released at once")]
    TooManyReleased,
    #[error(
        "an object of {len} bytes would exceed the user's quota of {} per node; release objects, \
         or raise `objects.user_bytes`",
        format_size(*.quota)
    )]
    Quota { len: u64, quota: u64 },
    #[error("a user may have at most {0} objects on a node; release some")]
    TooMany(u64),
    #[error("the object does not fit in memory, and spilling it failed: {0}")]
    NoCapacity(#[from] SpillError),
    #[error("failed to read the object from disk: {0}")]
    Disk(#[from] std::io::Error),
    #[error("objects are unavailable until the upgrade is complete; run `faasm upgrade finalize`")]
    NotFinalized,
    #[error("this node has no session with a majority of the cluster; use another node")]
    NoSession,
    #[error("{0}; try again")]
    Unreachable(#[from] RequestError),
    #[error("on node {node}: {}", .error.detail)]
    Remote { node: NodeId, error: CallError },
    #[error("the transfer of the object was interrupted: {0}")]
    Interrupted(#[from] tokio::task::JoinError),
}

impl ObjectError {
    pub fn errno(&self) -> Errno {
        match self {
            Self::NotFound => Errno::NoEnt,
            Self::Lost => Errno::HostLost,
            Self::Offset { .. } | Self::Length(_) | Self::TooManyReleased => Errno::Inval,
            Self::TooLarge(_) => Errno::TooBig,
            Self::Quota { .. } | Self::TooMany(_) => Errno::Quota,
            Self::NoCapacity(_) => Errno::NoMem,
            Self::Disk(_) => Errno::Io,
            Self::NotFinalized => Errno::NoSys,
            Self::NoSession | Self::Unreachable(_) => Errno::Unavailable,
            Self::Remote { error, .. } => error.code,
            Self::Interrupted(_) => Errno::Failed,
        }
    }

    pub(super) fn is_retryable(&self) -> bool {
        self.errno() == Errno::Unavailable
    }

    pub(super) fn unexpected_reply(node: NodeId) -> Self {
        RequestError::Failed(node, "unexpected reply".to_owned()).into()
    }
}

impl From<ObjectError> for CallError {
    fn from(error: ObjectError) -> Self {
        Self::new(error.errno(), error.to_string())
    }
}
