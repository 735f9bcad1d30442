//! Deletes the actors of a client that has died.

use std::time::Duration;

use faasm_actor_store::ActorScope;
use faasm_handles::NodeHandles;
use faasm_types::errno::CallError;
use faasm_types::id::{FunctionKey, Name};
use faasm_wire::actors::ActorId;
use futures_util::{StreamExt, TryStreamExt, stream};

/// Actors may create others meanwhile, and the state may be unavailable for a while.
const MAX_ROUNDS: usize = 60;
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
const PAGE_SIZE: u32 = 1000;
const CONCURRENT_DELETIONS: usize = 32;

/// Some actors of one user.
pub struct SelectedActors {
    pub user: Name,
    /// The names of their functions begin with this.
    pub function_prefix: String,
    /// Their keys do not end with this.
    pub kept_suffix: Option<String>,
}

impl SelectedActors {
    /// Deletes them until none is left. A failure is logged, since no client is waiting.
    pub async fn delete(&self, handles: &NodeHandles) {
        let (user, functions) = (&self.user, &self.function_prefix);
        let mut last_error = None;
        for _ in 0..MAX_ROUNDS {
            match self.delete_listed(handles).await {
                Ok(0) => return,
                Ok(actors) => {
                    tracing::info!(%user, ?functions, actors, "deleted the actors of a client that has exited")
                }
                Err(error) => {
                    last_error = Some(error);
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
            }
        }
        tracing::warn!(%user, ?functions, ?last_error, "failed to delete all actors of a client that has exited");
    }

    /// Returns the number that it has found.
    async fn delete_listed(&self, handles: &NodeHandles) -> Result<usize, CallError> {
        let mut count = 0;
        for function in self.functions(handles) {
            let scope = ActorScope::Function(function);
            let mut after = None;
            loop {
                let page = handles.actors.store().list(&scope, after.as_ref(), PAGE_SIZE).await?;
                let ids = page.actors.iter().map(|actor| actor.id().clone());
                let ids: Vec<ActorId> = ids.filter(|id| !self.is_kept(id)).collect();
                count += ids.len();
                let delete =
                    |id: ActorId| async move { handles.actors.delete(&id).await.map(drop) };
                stream::iter(ids)
                    .map(Ok)
                    .try_for_each_concurrent(CONCURRENT_DELETIONS, delete)
                    .await?;
                after = page.next;
                if after.is_none() {
                    break;
                }
            }
        }
        Ok(count)
    }

    fn functions(&self, handles: &NodeHandles) -> Vec<FunctionKey> {
        let keys =
            handles.consensus.functions(Some(self.user.as_str())).into_iter().map(|(key, _)| key);
        keys.filter(|key| key.name.as_str().starts_with(&self.function_prefix)).collect()
    }

    fn is_kept(&self, id: &ActorId) -> bool {
        self.kept_suffix.as_ref().is_some_and(|suffix| id.key.as_str().ends_with(suffix))
    }
}
