//! A hook that runs before this node changes a tree for the first time.

use std::sync::{Arc, OnceLock};

use futures_util::future::BoxFuture;
use tokio::sync::OnceCell;

use super::error::FileError;

/// The change waits until the hook has succeeded.
pub type ChangeNotice = Arc<dyn Fn() -> BoxFuture<'static, Result<(), FileError>> + Send + Sync>;

#[derive(Default)]
pub struct FirstChange {
    notice: OnceLock<ChangeNotice>,
    told: OnceCell<()>,
}

impl FirstChange {
    /// Installs the hook, unless there already is one.
    pub fn is_told_by(&self, notice: ChangeNotice) {
        // An existing hook is equivalent.
        let _ = self.notice.set(notice);
    }

    /// Call before every change. Runs the hook until it has succeeded once.
    pub async fn comes(&self) -> Result<(), FileError> {
        let Some(notice) = self.notice.get() else { return Ok(()) };
        self.told.get_or_try_init(|| notice()).await.copied()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    #[tokio::test]
    async fn no_change_comes_before_its_notice_and_one_that_failed_is_sent_again() {
        let (first, sent) = (FirstChange::default(), Arc::new(AtomicU32::new(0)));
        assert_eq!(first.comes().await, Ok(()));
        let count = sent.clone();
        first.is_told_by(Arc::new(move || {
            let is_first = count.fetch_add(1, Ordering::SeqCst) == 0;
            Box::pin(async move { if is_first { Err(FileError::Unavailable) } else { Ok(()) } })
        }));
        assert_eq!(first.comes().await, Err(FileError::Unavailable));
        assert_eq!((first.comes().await, first.comes().await), (Ok(()), Ok(())));
        assert_eq!(sent.load(Ordering::SeqCst), 2);
    }
}
