//! The content cache: files uploaded with a user's jobs, stored by hash so that later jobs need not
//! upload them again. Each entry is a value of the user, in a directory that is named after the
//! period in which it was written, so the name alone shows when it expires.

use std::str::FromStr;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio::sync::Mutex;

use super::global::StateError;
use super::setup::State;
use super::stream::ValueDoor;
use super::tree_log::{StoredTreeLog, told};
use crate::clock::now_ms;
use crate::files::FileError;
use crate::files::log::GivenContents;
use crate::id::BlobHash;
use crate::wire::shards::{FILES, StateKey};
use crate::wire::state::{ByteExtent, ListValues, OpRefusal, WriteCondition};

/// An entry is kept until the end of the next period, which is 12 to 24 hours.
const PERIOD_MS: u64 = 12 * 3_600_000;
const FOLDER: &str = "given-";
/// The limits of each user's cache. It may also use at most `1 / QUOTA_DIVISOR` of the quota.
const MAX_BYTES: u64 = 4 << 30;
const MAX_CONTENTS: usize = 4_000;
const SHARE: u64 = 8;
/// How long a measurement of the cache is reused. This node adds its own writes to it.
const COUNTED: Duration = Duration::from_secs(60);
const PAGE: u32 = 1_000;
const LIST: Duration = Duration::from_secs(15);

/// The content cache of one user.
pub struct KeptContents {
    state: State,
    user: String,
    count: Mutex<Option<ContentCount>>,
}

#[derive(Clone, Copy)]
struct ContentCount {
    at: Instant,
    contents: usize,
    bytes: u64,
}

fn period() -> u64 {
    now_ms() / PERIOD_MS
}

/// Whether a directory's entries are still retained, or `None` if it is not a cache directory.
pub fn is_kept(folder: &str) -> Option<bool> {
    let came = folder.strip_prefix(FOLDER)?.parse::<u64>().ok()?;
    Some(came.saturating_add(1) >= period())
}

impl KeptContents {
    pub fn new(state: State, user: String) -> Self {
        Self { state, user, count: Mutex::default() }
    }

    fn value(&self, name: &str) -> ValueDoor {
        let key = StateKey { user: self.user.clone(), key: format!("{FILES}{name}") };
        ValueDoor::new(self.state.global(), key)
    }

    /// Reserves capacity for an entry. Returns `false` if the cache is full.
    async fn takes(&self, bytes: u64) -> bool {
        let mut count = self.count.lock().await;
        let known = count.filter(|count| count.at.elapsed() < COUNTED);
        let mut now = match known {
            Some(known) => known,
            None => self.counted().await,
        };
        let most = MAX_BYTES.min(self.state.user_bytes() / SHARE);
        let fits = now.contents < MAX_CONTENTS && now.bytes.saturating_add(bytes) <= most;
        if fits {
            (now.contents, now.bytes) = (now.contents + 1, now.bytes + bytes);
        }
        *count = Some(now);
        fits
    }

    /// Measures the cache and deletes its expired entries.
    async fn counted(&self) -> ContentCount {
        let mut count = ContentCount { at: Instant::now(), contents: 0, bytes: 0 };
        let (prefix, mut after) = (format!("{FILES}{FOLDER}"), None);
        while count.contents < MAX_CONTENTS {
            let (user, prefix) = (self.user.clone(), prefix.clone());
            let page = ListValues { user, prefix, after: after.take(), most: PAGE };
            let (page, _) = self.state.list(page, Instant::now() + LIST).await;
            let Some(last) = page.last() else { break };
            after = Some(last.key.clone());
            for value in page {
                let name = value.key.key.strip_prefix(FILES).unwrap_or_default();
                let folder = name.split_once('/').map_or("", |(folder, _)| folder);
                if is_kept(folder) == Some(false) {
                    // If this fails, the sweep deletes the entry.
                    let _ = self.value(name).delete(WriteCondition::Any).await;
                } else {
                    count.contents += 1;
                    count.bytes = count.bytes.saturating_add(value.stat.len);
                }
            }
        }
        count
    }
}

fn name(period: u64, hash: BlobHash) -> String {
    format!("{FOLDER}{period}/{hash}")
}

/// Validates an entry name, which is untrusted because it was read from a value.
fn is_name(name: &str) -> bool {
    let parts = name.split_once('/');
    parts
        .is_some_and(|(folder, hash)| is_kept(folder).is_some() && BlobHash::from_str(hash).is_ok())
}

impl GivenContents for KeptContents {
    fn keep(
        &self,
        hash: BlobHash,
        bytes: Bytes,
    ) -> BoxFuture<'_, Result<Option<String>, FileError>> {
        Box::pin(async move {
            if !self.takes(bytes.len() as u64).await {
                return Ok(None);
            }
            let name = name(period(), hash);
            let kept =
                StoredTreeLog::write_value(self.value(&name), vec![bytes], WriteCondition::Missing);
            match kept.await {
                Ok(()) | Err(StateError::Refused(OpRefusal::Mismatch(_) | OpRefusal::Exists)) => {
                    Ok(Some(name))
                }
                Err(StateError::Refused(OpRefusal::TooBig(_) | OpRefusal::NoSpace)) => Ok(None),
                Err(error) => Err(told(&error)),
            }
        })
    }

    fn find(&self, hash: BlobHash) -> BoxFuture<'_, Result<Option<String>, FileError>> {
        Box::pin(async move {
            let now = period();
            for period in [now, now.saturating_sub(1)] {
                let name = name(period, hash);
                let found = self.value(&name).stat().await.map_err(|error| told(&error))?;
                if found.is_some() {
                    return Ok(Some(name));
                }
            }
            Ok(None)
        })
    }

    fn read<'a>(
        &'a self,
        name: &'a str,
        off: u64,
        most: u64,
    ) -> BoxFuture<'a, Result<Bytes, FileError>> {
        Box::pin(async move {
            if !is_name(name) {
                return Err(FileError::Missing);
            }
            let read = self.value(name).first(ByteExtent { off, len: most }).await;
            read.map(|piece| piece.bytes).map_err(|error| told(&error))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contents_are_kept_until_the_end_of_the_next_period() {
        let (now, hash) = (period(), BlobHash::of(b"x"));
        let folder = |period: u64| format!("{FOLDER}{period}");
        assert_eq!(is_kept(&folder(now)), Some(true));
        assert_eq!(is_kept(&folder(now - 1)), Some(true));
        assert_eq!(is_kept(&folder(now - 2)), Some(false));
        assert_eq!(is_kept("home"), None);
        assert!(is_name(&name(now, hash)));
        for other in ["home/log-0", "given-1/x", "given-1", ""] {
            assert!(!is_name(other), "{other}");
        }
    }
}
