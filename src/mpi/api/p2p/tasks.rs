//! Background tasks that advance requests while the program computes.

use tokio::task::AbortHandle;

use crate::api::context::CallContext;

/// The tasks of one rank, which are aborted when it terminates.
#[derive(Debug, Default)]
pub struct RankTasks {
    handles: Vec<AbortHandle>,
    /// Finished tasks are removed when the list reaches this length.
    prune_at: usize,
}

impl RankTasks {
    pub fn spawn(cx: &mut CallContext<'_>, task: impl Future<Output = ()> + Send + 'static) {
        let task = cx.rank().endpoint.spawn_operation(task);
        let tasks = &mut cx.rank().p2p.tasks;
        if tasks.handles.len() >= tasks.prune_at {
            tasks.handles.retain(|task| !task.is_finished());
            tasks.prune_at = (tasks.handles.len() * 2).max(64);
        }
        tasks.handles.push(task);
    }
}

impl Drop for RankTasks {
    fn drop(&mut self) {
        self.handles.iter().for_each(AbortHandle::abort);
    }
}
