//! Cooperative scheduling: long operations on a guest worker yield between their steps.

/// Returns `Pending` once and wakes itself, so that the worker runs its other tasks first.
pub async fn yield_now() {
    let mut yielded = false;
    std::future::poll_fn(|cx| {
        if std::mem::replace(&mut yielded, true) {
            return std::task::Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        std::task::Poll::Pending
    })
    .await;
}
