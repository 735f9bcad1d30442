//! A hook that runs before this node changes a tree for the first time.

use std::sync::{Arc, OnceLock};

use futures_util::future::BoxFuture;
use tokio::sync::OnceCell;

use crate::error::FileError;

/// The change waits until the hook has succeeded.
pub type FirstChangeHook = Arc<dyn Fn() -> BoxFuture<'static, Result<(), FileError>> + Send + Sync>;

#[derive(Default)]
pub struct FirstChangeNotifier {
    hook: OnceLock<FirstChangeHook>,
    notified: OnceCell<()>,
}

impl FirstChangeNotifier {
    /// Installs the hook, unless there already is one.
    pub fn set_hook(&self, hook: FirstChangeHook) {
        // An existing hook is equivalent.
        let _ = self.hook.set(hook);
    }

    /// Call before every change. Runs the hook until it has succeeded once.
    pub async fn notify(&self) -> Result<(), FileError> {
        let Some(hook) = self.hook.get() else { return Ok(()) };
        self.notified.get_or_try_init(|| hook()).await.copied()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    #[tokio::test]
    async fn the_hook_is_retried_until_it_succeeds_once() {
        let (first, sent) = (FirstChangeNotifier::default(), Arc::new(AtomicU32::new(0)));
        assert_eq!(first.notify().await, Ok(()));
        let count = sent.clone();
        first.set_hook(Arc::new(move || {
            let is_first = count.fetch_add(1, Ordering::SeqCst) == 0;
            Box::pin(async move { if is_first { Err(FileError::Unavailable) } else { Ok(()) } })
        }));
        assert_eq!(first.notify().await, Err(FileError::Unavailable));
        assert_eq!((first.notify().await, first.notify().await), (Ok(()), Ok(())));
        assert_eq!(sent.load(Ordering::SeqCst), 2);
    }
}
