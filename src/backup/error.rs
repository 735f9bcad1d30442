//! The errors of backups and restores.

use std::fmt::Display;

use faasm_blobs::BlobError;
use faasm_files::{FileError, PinnedReadError};
use faasm_handles::ComponentError;
use faasm_state::global::StateError;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::Name;
use faasm_wire::state::OpRejection;

use crate::format::BackupFormatError;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BackupError {
    #[error(transparent)]
    Component(ComponentError),
    #[error("{0}: {1}")]
    About(String, Box<BackupError>),
    #[error("{}", state_reason(.0))]
    State(StateError),
    #[error(transparent)]
    File(FileError),
    #[error("{}; raise the setting state.user_bytes", FileError::Quota)]
    FileQuota,
    #[error("{what}: {error}; {remedy}")]
    UnreadableFile { what: String, error: PinnedReadError, remedy: &'static str },
    #[error("the client has disconnected")]
    Disconnected,
    /// The stream with the backup has failed.
    #[error("{}", .0.detail)]
    Input(CallError),
    #[error(transparent)]
    Format(#[from] BackupFormatError),
    /// A record with a valid checksum makes no sense where it is.
    #[error("the backup has a record that is out of place")]
    MisplacedRecord,
    /// A record with a valid checksum has a field that cannot be restored.
    #[error("{0}")]
    InvalidRecord(String),
    #[error("the backup needs the key with id {0}")]
    WrongKey(String),
    #[error("{0}")]
    NotEmpty(String),
    #[error("another restore has begun in this cluster")]
    Superseded,
    #[error("the restore was abandoned or started again")]
    TakenOver,
    #[error("the cluster has no incomplete restore")]
    NotRestoring,
    #[error(
        "the restore of backup {0} into this cluster has not completed; run `faasm restore` \
         again, or keep what is there with `faasm restore --abandon`"
    )]
    Restoring(String),
}

impl BackupError {
    pub fn code(&self) -> Errno {
        match self {
            Self::Component(cause) => cause.code(),
            Self::About(_, cause) => cause.code(),
            Self::State(cause) => cause.errno(),
            Self::Input(cause) => cause.code,
            Self::File(FileError::Unavailable) | Self::UnreadableFile { .. } => Errno::Unavailable,
            Self::File(_) => Errno::Io,
            Self::FileQuota => Errno::Quota,
            Self::Disconnected => Errno::Failed,
            Self::Format(_)
            | Self::MisplacedRecord
            | Self::InvalidRecord(_)
            | Self::WrongKey(_) => Errno::Inval,
            Self::NotEmpty(_) | Self::Superseded | Self::TakenOver | Self::Restoring(_) => {
                Errno::Exist
            }
            Self::NotRestoring => Errno::NoEnt,
        }
    }

    /// The message, truncated so that it can be stored.
    pub(crate) fn detail(&self) -> String {
        CallError::new(self.code(), self.to_string()).detail
    }

    /// Whether the cluster is temporarily unavailable. Full disks and slow clients do not count.
    pub(crate) fn is_outage(&self) -> bool {
        use Errno::{Again, Full, NoMem, TimedOut, Unavailable};
        match (self, self.code()) {
            (Self::About(_, cause), _) => cause.is_outage(),
            (Self::Component(ComponentError::Blob(BlobError::Full(_))), _)
            | (Self::Input(_), TimedOut) => false,
            (_, code) => matches!(code, Again | Full | NoMem | TimedOut | Unavailable),
        }
    }
}

impl<E: Into<ComponentError>> From<E> for BackupError {
    fn from(error: E) -> Self {
        Self::Component(error.into())
    }
}

/// Names the object that an error is about.
pub fn about(what: impl Display, error: impl Into<BackupError>) -> BackupError {
    BackupError::About(what.to_string(), Box::new(error.into()))
}

pub fn invalid_record(reason: impl Into<String>) -> BackupError {
    BackupError::InvalidRecord(reason.into())
}

pub fn state_error(what: impl Display, error: &StateError) -> BackupError {
    about(what, BackupError::State(error.clone()))
}

pub fn file_error(user: &Name, error: FileError) -> BackupError {
    let cause =
        if error == FileError::Quota { BackupError::FileQuota } else { BackupError::File(error) };
    about(format!("the files of {user}"), cause)
}

fn state_reason(error: &StateError) -> String {
    match error {
        StateError::Rejected(OpRejection::TooBig(reason)) => reason.clone(),
        StateError::Rejected(OpRejection::NoSpace) => "the disks of the nodes are full".to_owned(),
        other => other.to_string(),
    }
}
