//! Remembers what each user's actors have recently waited for on this node, for its log and for the
//! errors of its own messages. Other nodes learn of a cause only when a start gives up.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use faasm_types::errno::{CallError, Errno};
use faasm_types::id::Name;
use faasm_util::clock;
use parking_lot::Mutex;

/// Exceeds the pause between two attempts to start an actor.
const RECENT: Duration = Duration::from_secs(1);
/// The minimum time between two warnings about one user.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Why an actor cannot start, or cannot take a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum ActorShortage {
    #[error(
        "busy durable actors hold all file descriptors that the user can get; raise the node's \
         limit on open files"
    )]
    Descriptors,
    #[error("the node has its maximum of active actors; raise `function.instances`, or add nodes")]
    NodeInstances,
    #[error(
        "the user has its maximum of active actors; raise `actors.active_per_user`, \
         `function.instances` or the user's quota"
    )]
    UserInstances,
    #[error("the function has its maximum of instances; raise that limit of the function")]
    FunctionInstances,
    #[error(
        "the cores or the memory that an actor reserves are in use; reserve less, or add nodes"
    )]
    Reservation,
    #[error(
        "the user's actors have exhausted their share of the `actors` memory budget; give the node \
         more memory or more disk space for spill files, or add nodes"
    )]
    Memory,
}

impl From<ActorShortage> for CallError {
    fn from(shortage: ActorShortage) -> Self {
        Self::new(Errno::Again, format!("the node has no capacity for another actor: {shortage}"))
    }
}

struct LatestShortage {
    cause: ActorShortage,
    seen_at: Instant,
    logged_at: Option<Instant>,
}

#[derive(Default)]
pub(super) struct RecentShortages(Mutex<BTreeMap<Name, LatestShortage>>);

impl RecentShortages {
    /// Records a wait that may be brief.
    pub fn note(&self, user: &Name, cause: ActorShortage) {
        let mut users = self.0.lock();
        let logged_at = users.get(user).and_then(|latest| latest.logged_at);
        users.insert(user.clone(), LatestShortage { cause, seen_at: clock::now(), logged_at });
    }

    /// Records and logs a wait that evictions have not ended.
    pub fn report(&self, user: &Name, cause: ActorShortage) {
        let now = clock::now();
        let mut users = self.0.lock();
        let logged_at = users.get(user).and_then(|latest| latest.logged_at);
        let logged_at = logged_at.filter(|at| now.saturating_duration_since(*at) < LOG_INTERVAL);
        let latest = LatestShortage { cause, seen_at: now, logged_at: logged_at.or(Some(now)) };
        users.insert(user.clone(), latest);
        drop(users);
        if logged_at.is_none() {
            tracing::warn!(%user, "messages to actors are waiting: {cause}");
        }
    }

    pub fn recent(&self, user: &Name) -> Option<ActorShortage> {
        let users = self.0.lock();
        let latest = users.get(user)?;
        (clock::now().saturating_duration_since(latest.seen_at) < RECENT).then_some(latest.cause)
    }

    pub fn forget_old(&self) {
        let now = clock::now();
        self.0.lock().retain(|_, it| now.saturating_duration_since(it.seen_at) < LOG_INTERVAL);
    }
}
