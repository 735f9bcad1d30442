//! Damage in the state: `/v1/shards/verify` and `/v1/shards/damage`.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::response::IntoResponse;
use faasm_api::damage::{
    DamageView, DamagedItemView, DamagedKind, VerificationView, VerifyProblemView,
};
use faasm_files::FileError;
use faasm_files::FileTrees;
use faasm_handles::NodeHandles;
use faasm_state::repair::ShardVerification;
use faasm_types::id::Name;
use faasm_wire::state::shards::{SHARDS, ShardId};
use futures_util::{FutureExt, stream};
use http::header::{CACHE_CONTROL, CONTENT_TYPE};
use tokio::task::JoinSet;

use crate::input::extract::EmptyQuery;
use crate::state::{self, Gateway, HandlerResult};

/// Verification competes with clients for the disks.
const CONCURRENT_SHARDS: usize = 4;
/// How often the progress is sent, which also shows the client that the node is alive.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);
/// Bounds the size of the result. A problem names the shards whose items are omitted.
const MAX_LISTED_ITEMS: usize = 10_000;
/// Timeout for other nodes to report their damage.
const DAMAGE_TIMEOUT: Duration = Duration::from_secs(1);

/// `GET /v1/shards/damage`: lists the damage that running nodes have failed to repair.
pub async fn list(gateway: Gateway, _: EmptyQuery) -> HandlerResult {
    let items = gateway.handles.state.damaged_items(Instant::now() + DAMAGE_TIMEOUT).await;
    let mut view = DamageView::default();
    for (item, nodes) in &items {
        view.damaged.push(DamagedItemView::new(item, nodes));
    }
    view.damaged.dedup();
    state::json_ok(&view)
}

/// `POST /v1/shards/verify`: verifies and repairs all replicas. Streams the progress and then the
/// result, each as a line of JSON. Closing the connection stops the verification.
pub async fn verify(gateway: Gateway, _: EmptyQuery) -> HandlerResult {
    let verification = Verification {
        handles: gateway.handles.clone(),
        running: JoinSet::new(),
        next_shard: 0,
        has_started_files: false,
        bytes: Arc::default(),
        view: VerificationView::default(),
    };
    let lines = stream::unfold(Some(verification), |verification| async move {
        let mut verification = verification?;
        let view = verification.advance().await;
        let mut line = serde_json::to_vec(&view).expect("the view is representable as JSON");
        line.push(b'\n');
        Some((Ok::<_, Infallible>(line), (!view.done).then_some(verification)))
    });
    let headers = [(CONTENT_TYPE, "application/x-ndjson"), (CACHE_CONTROL, "no-store")];
    Ok((headers, Body::from_stream(lines)).into_response())
}

enum Finding {
    Shard(ShardId, ShardVerification),
    /// The users whose files lack data, which the intact replicas of their trees cannot show.
    Files(Result<Vec<Name>, TreeSearchError>),
}

#[derive(Debug, thiserror::Error)]
enum TreeSearchError {
    #[error("failed to list the file trees: {0}")]
    List(faasm_backup::BackupError),
    #[error("failed to read the file tree of {0}: {1}")]
    Read(Name, FileError),
}

async fn users_with_lost_files(handles: NodeHandles) -> Result<Vec<Name>, TreeSearchError> {
    let owners = faasm_backup::tree_owners(&handles).await;
    let mut found = Vec::new();
    for user in owners.map_err(TreeSearchError::List)? {
        match handles.files.user_tree(&user).has_lost_data().await {
            Ok(true) => found.push(user),
            // The shards have reported such damage.
            Ok(false) | Err(FileError::Damaged | FileError::Irreparable) => {}
            Err(error) => return Err(TreeSearchError::Read(user, error)),
        }
    }
    Ok(found)
}

/// A verification of all shards. Dropping it aborts its tasks.
struct Verification {
    handles: NodeHandles,
    running: JoinSet<Finding>,
    next_shard: u16,
    has_started_files: bool,
    /// Includes the shards that are in progress.
    bytes: Arc<AtomicU64>,
    view: VerificationView,
}

impl Verification {
    /// Returns the result, or the progress after [`PROGRESS_INTERVAL`].
    async fn advance(&mut self) -> VerificationView {
        let deadline = tokio::time::Instant::now() + PROGRESS_INTERVAL;
        loop {
            while self.running.len() < CONCURRENT_SHARDS && self.next_shard < SHARDS {
                self.start_next_shard();
            }
            let joined = tokio::time::timeout_at(deadline, self.running.join_next()).await;
            self.view.bytes = self.bytes.load(Ordering::Relaxed);
            match joined {
                Ok(Some(Ok(Finding::Shard(shard, result)))) => self.add(shard, &result),
                Ok(Some(Ok(Finding::Files(Ok(users))))) => self.add_lost_files(&users),
                Ok(Some(Ok(Finding::Files(Err(error))))) => {
                    self.add_problem(error.to_string(), None)
                }
                Ok(Some(Err(error))) => self.add_problem(format!("internal error: {error}"), None),
                // An unavailable shard would only delay the result, which is negative anyway.
                Ok(None) if !self.has_started_files && self.view.problems.is_empty() => {
                    self.has_started_files = true;
                    let search = users_with_lost_files(self.handles.clone()).map(Finding::Files);
                    self.running.spawn_on(search, self.handles.net.runtime());
                }
                Ok(None) => {
                    let view = std::mem::take(&mut self.view);
                    let intact = view.damaged.is_empty() && view.problems.is_empty();
                    return VerificationView { done: true, intact, ..view };
                }
                Err(_) => {
                    return VerificationView {
                        damaged: Vec::new(),
                        problems: Vec::new(),
                        ..self.view
                    };
                }
            }
        }
    }

    fn start_next_shard(&mut self) {
        let shard = ShardId(self.next_shard);
        self.next_shard += 1;
        let state = self.handles.state.clone();
        let bytes = self.bytes.clone();
        let verify = async move {
            let on_progress = |count: u64| _ = bytes.fetch_add(count, Ordering::Relaxed);
            Finding::Shard(shard, state.verify_shard(shard, &on_progress).await)
        };
        self.running.spawn_on(verify, self.handles.net.runtime());
    }

    fn add(&mut self, shard: ShardId, result: &ShardVerification) {
        self.view.shards += 1;
        self.view.replicas += result.replicas as u64;
        self.view.repaired += result.repaired;
        for problem in &result.problems {
            self.add_problem(problem.to_string(), Some(shard));
        }
        for (item, nodes) in &result.damaged {
            if self.view.damaged.len() == MAX_LISTED_ITEMS {
                let reason = "more items are damaged than can be listed".to_owned();
                return self.add_problem(reason, Some(shard));
            }
            // The files of a user, and a job, consist of many values.
            let item = DamagedItemView::new(item, nodes);
            if !self.view.damaged.contains(&item) {
                self.view.damaged.push(item);
            }
        }
    }

    fn add_lost_files(&mut self, users: &[Name]) {
        for user in users {
            let (kind, name) = (DamagedKind::FileData, user.to_string());
            if !self.view.damaged.iter().any(|it| it.kind == kind && it.name == name) {
                self.view.damaged.push(DamagedItemView { kind, name, nodes: Vec::new() });
            }
        }
    }

    fn add_problem(&mut self, reason: String, shard: Option<ShardId>) {
        let problems = &mut self.view.problems;
        let index = problems.iter().position(|known| known.reason == reason).unwrap_or_else(|| {
            problems.push(VerifyProblemView { reason, shards: Vec::new() });
            problems.len() - 1
        });
        let shards = &mut problems[index].shards;
        shards.extend(shard.map(|shard| shard.0));
        shards.sort_unstable();
        shards.dedup();
    }
}
