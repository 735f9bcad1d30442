//! The content cache: files uploaded with a user's jobs, stored by hash so that later jobs need not
//! upload them again. Each entry is a value of the user, in a directory that is named after the
//! period in which it was written, so the name alone shows when it expires.

use std::str::FromStr;
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_files::FileError;
use faasm_files::log::{ContentCache, StorageFuture};
use faasm_types::id::BlobHash;
use faasm_util::clock::now_ms;
use faasm_wire::state::shards::{FILE_KEY_PREFIX, StateKey};
use faasm_wire::state::{ByteExtent, ListValues, OpRejection, WriteCondition};
use tokio::sync::Mutex;

use super::log::{StoredTreeLog, to_file_error};
use crate::global::StateError;
use crate::setup::State;
use crate::stream::GlobalValue;

/// An entry is kept until the end of the next period, which is 12 to 24 hours.
const PERIOD_MS: u64 = 12 * 3_600_000;
const DIRECTORY_PREFIX: &str = "given-";
/// The limits of each user's cache. It may also use at most `1 / QUOTA_DIVISOR` of the quota.
const MAX_BYTES: u64 = 4 << 30;
const MAX_ENTRIES: usize = 4_000;
const QUOTA_DIVISOR: u64 = 8;
/// How long a measurement of the cache is reused. This node adds its own writes to it.
const USAGE_TTL: Duration = Duration::from_secs(60);
const PAGE_SIZE: u32 = 1_000;
const LIST_TIMEOUT: Duration = Duration::from_secs(15);

/// The content cache of one user.
pub struct StoredContentCache {
    state: State,
    user: String,
    usage: Mutex<Option<ContentCacheUsage>>,
}

#[derive(Clone, Copy)]
struct ContentCacheUsage {
    measured_at: Instant,
    entries: usize,
    bytes: u64,
}

fn current_period() -> u64 {
    now_ms() / PERIOD_MS
}

/// Whether a directory's entries are still retained, or `None` if it is not a cache directory.
pub fn is_retained(directory: &str) -> Option<bool> {
    let written_in = directory.strip_prefix(DIRECTORY_PREFIX)?.parse::<u64>().ok()?;
    Some(written_in.saturating_add(1) >= current_period())
}

impl StoredContentCache {
    pub fn new(state: State, user: String) -> Self {
        Self { state, user, usage: Mutex::default() }
    }

    fn value(&self, name: &str) -> GlobalValue {
        let key = StateKey { user: self.user.clone(), key: format!("{FILE_KEY_PREFIX}{name}") };
        GlobalValue::new(self.state.global(), key)
    }

    /// Reserves capacity for an entry. Returns `false` if the cache is full.
    async fn try_reserve(&self, bytes: u64) -> bool {
        let mut usage = self.usage.lock().await;
        let known = usage.filter(|usage| usage.measured_at.elapsed() < USAGE_TTL);
        let mut current = match known {
            Some(known) => known,
            None => self.measure_and_expire().await,
        };
        let limit = MAX_BYTES.min(self.state.user_bytes() / QUOTA_DIVISOR);
        let fits = current.entries < MAX_ENTRIES && current.bytes.saturating_add(bytes) <= limit;
        if fits {
            (current.entries, current.bytes) = (current.entries + 1, current.bytes + bytes);
        }
        *usage = Some(current);
        fits
    }

    /// Measures the cache and deletes its expired entries.
    async fn measure_and_expire(&self) -> ContentCacheUsage {
        let mut usage = ContentCacheUsage { measured_at: Instant::now(), entries: 0, bytes: 0 };
        let (prefix, mut after) = (format!("{FILE_KEY_PREFIX}{DIRECTORY_PREFIX}"), None);
        while usage.entries < MAX_ENTRIES {
            let (user, prefix) = (self.user.clone(), prefix.clone());
            let page = ListValues { user, prefix, after: after.take(), limit: PAGE_SIZE };
            let (page, _) = self.state.list(page, Instant::now() + LIST_TIMEOUT).await;
            let Some(last) = page.last() else { break };
            after = Some(last.key.clone());
            for value in page {
                let name = value.key.key.strip_prefix(FILE_KEY_PREFIX).unwrap_or_default();
                let directory = name.split_once('/').map_or("", |(directory, _)| directory);
                if is_retained(directory) == Some(false) {
                    // If this fails, the sweep deletes the entry.
                    let _ = self.value(name).delete(WriteCondition::Any).await;
                } else {
                    usage.entries += 1;
                    usage.bytes = usage.bytes.saturating_add(value.stat.len);
                }
            }
        }
        usage
    }
}

fn entry_name(period: u64, hash: BlobHash) -> String {
    format!("{DIRECTORY_PREFIX}{period}/{hash}")
}

/// Validates an entry name, which is untrusted because it was read from a value.
fn is_entry_name(name: &str) -> bool {
    let parts = name.split_once('/');
    parts.is_some_and(|(directory, hash)| {
        is_retained(directory).is_some() && BlobHash::from_str(hash).is_ok()
    })
}

impl ContentCache for StoredContentCache {
    fn insert(&self, hash: BlobHash, bytes: Bytes) -> StorageFuture<'_, Option<String>> {
        Box::pin(async move {
            if !self.try_reserve(bytes.len() as u64).await {
                return Ok(None);
            }
            let name = entry_name(current_period(), hash);
            let written =
                StoredTreeLog::write_value(self.value(&name), vec![bytes], WriteCondition::Missing);
            match written.await {
                Ok(())
                | Err(StateError::Rejected(OpRejection::Mismatch(_) | OpRejection::Exists)) => {
                    Ok(Some(name))
                }
                Err(StateError::Rejected(OpRejection::TooBig(_) | OpRejection::NoSpace)) => {
                    Ok(None)
                }
                Err(error) => Err(to_file_error(&error)),
            }
        })
    }

    fn find(&self, hash: BlobHash) -> StorageFuture<'_, Option<String>> {
        Box::pin(async move {
            let now = current_period();
            for period in [now, now.saturating_sub(1)] {
                let name = entry_name(period, hash);
                let found =
                    self.value(&name).stat().await.map_err(|error| to_file_error(&error))?;
                if found.is_some() {
                    return Ok(Some(name));
                }
            }
            Ok(None)
        })
    }

    fn read<'a>(&'a self, name: &'a str, off: u64, max: u64) -> StorageFuture<'a, Bytes> {
        Box::pin(async move {
            if !is_entry_name(name) {
                return Err(FileError::NotFound);
            }
            let read = self.value(name).read_first(ByteExtent { off, len: max }).await;
            read.map(|fragment| fragment.bytes).map_err(|error| to_file_error(&error))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contents_are_kept_until_the_end_of_the_next_period() {
        let (now, hash) = (current_period(), BlobHash::of(b"x"));
        let directory = |period: u64| format!("{DIRECTORY_PREFIX}{period}");
        assert_eq!(is_retained(&directory(now)), Some(true));
        assert_eq!(is_retained(&directory(now - 1)), Some(true));
        assert_eq!(is_retained(&directory(now - 2)), Some(false));
        assert_eq!(is_retained("home"), None);
        assert!(is_entry_name(&entry_name(now, hash)));
        for other in ["home/log-0", "given-1/x", "given-1", ""] {
            assert!(!is_entry_name(other), "{other}");
        }
    }
}
