//! Tells the readiness probe whether the cluster has an incomplete restore.

use std::time::{Duration, Instant};

use faasm_handles::NodeHandles;
use parking_lot::Mutex;

use crate::marker::is_restoring;

/// Shorter than the usual timeouts of probes.
const READ_TIMEOUT: Duration = Duration::from_millis(300);
/// How long a node that has never read the marker is not ready. The outage of the marker's shard
/// must not take the rest of the cluster out of service.
const FIRST_READ_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Default)]
pub struct RestoreWatch {
    /// Held during a read, because the probe needs no token.
    reading: tokio::sync::Mutex<()>,
    known: Mutex<KnownRestore>,
}

#[derive(Default, Clone, Copy)]
enum KnownRestore {
    #[default]
    Unread,
    UnreadableSince(Instant),
    Incomplete,
    NoneOrComplete,
}

impl RestoreWatch {
    /// Reads the marker. If that fails, the previous result stands.
    pub async fn refresh(&self, handles: &NodeHandles) {
        let read = async {
            let _reading = self.reading.lock().await;
            is_restoring(handles).await
        };
        let restoring = tokio::time::timeout(READ_TIMEOUT, read).await;
        let mut known = self.known.lock();
        *known = match (restoring, *known) {
            (Ok(Ok(true)), _) => KnownRestore::Incomplete,
            (Ok(Ok(false)), _) => KnownRestore::NoneOrComplete,
            (_, KnownRestore::Unread) => KnownRestore::UnreadableSince(Instant::now()),
            (_, previous) => previous,
        };
    }

    pub fn is_incomplete(&self) -> bool {
        matches!(*self.known.lock(), KnownRestore::Incomplete)
    }

    /// The reason why the node is not ready, as of the last refresh.
    pub fn obstacle(&self) -> Option<&'static str> {
        match *self.known.lock() {
            KnownRestore::Incomplete => Some(
                "a restore is incomplete; if it was interrupted, run `faasm restore` again, or \
                 `faasm restore --abandon`",
            ),
            KnownRestore::UnreadableSince(at) if at.elapsed() < FIRST_READ_TIMEOUT => {
                Some("the state is not readable yet")
            }
            _ => None,
        }
    }
}
