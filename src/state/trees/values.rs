//! The names of the values that store a file tree.

use std::sync::Arc;

use faasm_files::change::PieceId;
use faasm_wire::state::shards::{FILE_KEY_PREFIX, StateKey};
use faasm_wire::state::{OpRejection, WriteCondition};
use futures_util::{StreamExt, stream};

use crate::global::{GlobalTier, StateError};
use crate::stream::GlobalValue;

/// The name of the tree that holds a user's own files.
pub(super) const HOME: &str = "home";

const MAX_CONCURRENT_DELETES: usize = 8;

/// The role of a value in its tree.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TreeValue {
    /// Points to the newest log.
    Pointer,
    /// The log that starts at this position.
    Log(u64),
    Piece(PieceId),
}

impl TreeValue {
    /// Parses a value's name within its tree.
    pub fn parse(name: &str) -> Option<Self> {
        if name == "newest" {
            return Some(Self::Pointer);
        }
        if let Some(at) = name.strip_prefix("log-") {
            return u64::from_str_radix(at, 16).ok().map(Self::Log);
        }
        let mut numbers = name.strip_prefix("piece-")?.split('-');
        let mut next = || u64::from_str_radix(numbers.next()?, 16).ok();
        let (created_ms, random, pack_len) = (next()?, next()?, u32::try_from(next()?).ok()?);
        Some(Self::Piece(PieceId { created_ms, random, pack_len }))
    }

    pub fn piece(self) -> Option<PieceId> {
        match self {
            Self::Piece(piece) => Some(piece),
            Self::Pointer | Self::Log(_) => None,
        }
    }

    pub fn name(self) -> String {
        match self {
            Self::Pointer => "newest".to_owned(),
            Self::Log(at) => format!("log-{at:016x}"),
            Self::Piece(PieceId { created_ms, random, pack_len }) => {
                format!("piece-{created_ms:012x}-{random:016x}-{pack_len:x}")
            }
        }
    }
}

/// The values of one tree.
#[derive(Clone)]
pub struct TreeValues {
    global: Arc<dyn GlobalTier>,
    user: String,
    prefix: String,
    /// The prefix of the logs and of the pointer to them.
    log_prefix: String,
}

impl TreeValues {
    pub fn new(global: Arc<dyn GlobalTier>, user: &str, tree: &str) -> Self {
        let prefix = format!("{FILE_KEY_PREFIX}{tree}/");
        Self { global, user: user.to_owned(), log_prefix: prefix.clone(), prefix }
    }

    /// The values of another tree, which shares this one's pieces and pins.
    pub fn with_logs_in(self, tree: &str) -> Self {
        Self { log_prefix: format!("{FILE_KEY_PREFIX}{tree}/"), ..self }
    }

    pub fn shares_pieces(&self) -> bool {
        self.prefix != self.log_prefix
    }

    pub fn global(&self) -> &Arc<dyn GlobalTier> {
        &self.global
    }

    pub fn named(&self, name: &str) -> GlobalValue {
        self.at(&self.prefix, name)
    }

    pub fn get(&self, value: TreeValue) -> GlobalValue {
        let prefix = if value.piece().is_some() { &self.prefix } else { &self.log_prefix };
        self.at(prefix, &value.name())
    }

    fn at(&self, prefix: &str, name: &str) -> GlobalValue {
        let key = StateKey { user: self.user.clone(), key: format!("{prefix}{name}") };
        GlobalValue::new(self.global.clone(), key)
    }

    /// Deletes values, and returns those that may still exist.
    pub async fn delete(&self, values: Vec<TreeValue>) -> Vec<TreeValue> {
        let values = values.into_iter().map(|value| self.get(value)).collect();
        let remaining = delete_all(values).await;
        let parse = |value: &GlobalValue| TreeValue::parse(value.key().key.rsplit_once('/')?.1);
        remaining.iter().filter_map(parse).collect()
    }
}

/// Deletes values, and returns those that may still exist.
pub async fn delete_all(values: Vec<GlobalValue>) -> Vec<GlobalValue> {
    let delete = |value: GlobalValue| async move {
        match value.delete(WriteCondition::Any).await {
            Ok(_) | Err(StateError::Rejected(OpRejection::Missing)) => None,
            Err(_) => Some(value),
        }
    };
    let remaining: Vec<_> =
        stream::iter(values).map(delete).buffer_unordered(MAX_CONCURRENT_DELETES).collect().await;
    remaining.into_iter().flatten().collect()
}
