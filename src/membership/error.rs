//! Why a change of the nodes or users failed.

use faasm_handles::ComponentError;
use faasm_net::IdentityError;
use faasm_state::global::StateError;
use faasm_types::errno::Errno;
use faasm_types::id::{Name, NodeId};
use faasm_wire::protocol::UnsupportedVersion;

#[derive(Debug, thiserror::Error)]
pub enum MembershipError {
    #[error(transparent)]
    Component(ComponentError),
    #[error(transparent)]
    SigningRequest(IdentityError),
    #[error("{field}: `{text}` {reason}")]
    Address { field: &'static str, text: String, reason: &'static str },
    #[error("the node cannot join: {0}")]
    Version(UnsupportedVersion),
    #[error(
        "nodes cannot join because the cluster has no CA signing key; the first node needs \
         `ca-key.pem` next to its certificate when the cluster is created"
    )]
    NoSigningKey,
    #[error("expires_s must be between 1 and {0} seconds")]
    TokenLifetime(u64),
    #[error("no such node or join token")]
    NotFound,
    #[error("cannot drain node {0}: no other node that stores data is up and accepting calls")]
    LastActiveNode(NodeId),
    #[error("worker nodes cannot join during an upgrade; run `faasm upgrade finalize`")]
    NotFinalized,
    #[error("node {node} is up; drain it first (`faasm nodes drain {node}`), {alternative}")]
    NotDrained { node: NodeId, alternative: &'static str },
    #[error(
        "node {node} is still draining ({obstacles}); start any nodes that are down, and wait for \
         `faasm nodes drain {node}`"
    )]
    StillDraining { node: NodeId, obstacles: String },
    #[error(
        "node {node} may have the only replica of some data ({obstacles}); start the nodes that \
         are down, or give up its data with `faasm nodes remove {node} --force`"
    )]
    OnlyReplica { node: NodeId, obstacles: String },
    #[error("user {0} or the given token was not found; list users with `faasm user ls`")]
    UserNotFound(Name),
    #[error(
        "after this change, no admin would have an unexpired token without a scope; create \
         another admin token first with `faasm user token NAME`"
    )]
    AdminLockout,
    /// Raft's state machine rejected a change of the user table.
    #[error("{0}")]
    UserConflict(String),
    #[error(
        "user {0} was removed, but some of its values, files or actors remain ({1}); run \
         `faasm user rm {0}` again"
    )]
    ValuesRemain(Name, StateError),
    #[error(
        "user {0} was removed, but its values, files and actors are still being deleted; run \
         `faasm user rm {0}` again to wait for that"
    )]
    StillDeleting(Name),
    #[error("data of an earlier user {0} remains; first delete it with `faasm user rm {0}`")]
    RemovalIncomplete(Name),
    #[error("failed to check for data of an earlier user {0}: {1}")]
    RemovalUnknown(Name, StateError),
    #[error(
        "user {0} was removed, but some of its schedules or delayed calls may remain ({1}); run \
         `faasm user rm {0}` again"
    )]
    CallsRemain(Name, String),
}

impl MembershipError {
    pub fn code(&self) -> Errno {
        match self {
            Self::Component(error) => error.code(),
            Self::SigningRequest(_)
            | Self::Address { .. }
            | Self::Version(_)
            | Self::TokenLifetime(_)
            | Self::LastActiveNode(_) => Errno::Inval,
            Self::NotFinalized => Errno::NoSys,
            Self::NotFound | Self::UserNotFound(_) => Errno::NoEnt,
            Self::NotDrained { .. } | Self::StillDraining { .. } | Self::OnlyReplica { .. } => {
                Errno::Again
            }
            Self::AdminLockout | Self::UserConflict(_) | Self::RemovalIncomplete(_) => Errno::Exist,
            Self::NoSigningKey | Self::StillDeleting(_) | Self::CallsRemain(..) => {
                Errno::Unavailable
            }
            Self::ValuesRemain(_, error) | Self::RemovalUnknown(_, error) => error.errno(),
        }
    }
}

impl<E: Into<ComponentError>> From<E> for MembershipError {
    fn from(error: E) -> Self {
        Self::Component(error.into())
    }
}
