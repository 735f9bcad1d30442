//! Limits the libraries that one user has in the compiler's queue. Functions can generate any number
//! of libraries, and a compilation outlives a cancelled call, so the modules of other users could
//! otherwise wait indefinitely.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use faasm_types::id::Name;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::task::JoinError;

/// Each compilation uses all cores, so more would only help small libraries to pass large ones.
const LOADS_PER_USER: usize = 4;

#[derive(Default)]
pub struct LibraryLoadTurns {
    users: Mutex<HashMap<Name, Weak<Semaphore>>>,
}

impl LibraryLoadTurns {
    /// Waits for the user's turn, and then runs `load` to its end, even if this future is dropped.
    pub async fn run<T: Send + 'static>(
        &self,
        user: &Name,
        runtime: &Handle,
        load: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, JoinError> {
        let turn = self.turns_of(user).acquire_owned().await.expect("it is never closed");
        let task = runtime.spawn(async move {
            let _turn = turn;
            load.await
        });
        task.await
    }

    fn turns_of(&self, user: &Name) -> Arc<Semaphore> {
        let mut users = self.users.lock();
        if let Some(turns) = users.get(user).and_then(Weak::upgrade) {
            return turns;
        }
        users.retain(|_, turns| turns.strong_count() > 0);
        let turns = Arc::new(Semaphore::new(LOADS_PER_USER));
        users.insert(user.clone(), Arc::downgrade(&turns));
        turns
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::FutureExt;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn abandoned_loads_delay_only_their_own_user() {
        const LOAD_TIME: Duration = Duration::from_secs(10);
        let turns = LibraryLoadTurns::default();
        let runtime = Handle::current();
        let [alice, bob] = ["alice", "bob"].map(|name| Name::new(name).unwrap());
        let start = tokio::time::Instant::now();
        for _ in 0..3 * LOADS_PER_USER {
            let load = turns.run(&alice, &runtime, tokio::time::sleep(LOAD_TIME));
            assert!(load.now_or_never().is_none());
        }
        turns.run(&bob, &runtime, async {}).await.unwrap();
        assert!(start.elapsed() < LOAD_TIME);
        turns.run(&alice, &runtime, async {}).await.unwrap();
        assert!((LOAD_TIME..2 * LOAD_TIME).contains(&start.elapsed()));
    }
}
