//! Busy-polling of the executors by a thread that waits for a message.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use super::{DataPlaneExecutor, ExecutorParts, TIME_SLICE};

/// Lets a thread that waits for a message from another node busy-poll the sockets itself.
#[derive(Clone)]
pub struct PacketReceiver(Arc<[Arc<ExecutorParts>]>);

impl PacketReceiver {
    pub(crate) fn new(executors: &[Arc<DataPlaneExecutor>]) -> Self {
        Self(executors.iter().map(|executor| executor.parts.clone()).collect())
    }

    /// Busy-polls until `done` returns true or `until` passes, and returns whether `done` did. The
    /// deadline must be short, because the dedicated threads do not read their sockets meanwhile.
    /// Each socket adds to the latency, so only executors with recent messages are polled.
    ///
    /// The receivers of all services may run on this thread, so it must not hold any lock that they
    /// take.
    pub fn receive_until(&self, until: Instant, mut done: impl FnMut() -> bool) -> bool {
        let active = self.0.iter().filter(|parts| parts.activity.load(Ordering::Relaxed) > 0);
        let mut polled: Vec<_> = active
            .filter_map(|parts| Some((parts.socket()?.start_polling(), parts.tasks.enter())))
            .collect();
        let mut next = 0;
        loop {
            let is_saturated = polled.get(next).is_some_and(|(reader, driver)| {
                reader.mark_readable();
                driver.try_run(TIME_SLICE)
            });
            if is_saturated && polled.len() > 1 {
                // Its own thread takes over, so that its work does not delay the other executors.
                polled.remove(next);
            }
            next = (next + 1) % polled.len().max(1);
            if done() {
                // Transmit anything that `done` has queued.
                for (_, driver) in &polled {
                    driver.try_run(TIME_SLICE);
                }
                return true;
            }
            if Instant::now() >= until {
                return false;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::net::UdpSocket;
    use std::sync::atomic::AtomicBool;
    use std::task::Poll;
    use std::thread;
    use std::time::Duration;

    use quinn::Runtime;

    use super::*;

    #[test]
    fn a_saturated_executor_returns_to_its_own_thread() {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let executors = [(); 2].map(|()| DataPlaneExecutor::start(runtime.handle()).unwrap());
        let bind = || UdpSocket::bind("127.0.0.1:0").unwrap();
        let _sockets = executors.each_ref().map(|it| it.wrap_udp_socket(bind()).unwrap());
        let (waiter, has_returned) = (thread::current().id(), Arc::new(AtomicBool::new(false)));
        let flag = Arc::clone(&has_returned);
        let mut endless_work = Some(poll_fn(move |cx| {
            if thread::current().id() != waiter {
                flag.store(true, Ordering::Relaxed);
                return Poll::Ready(());
            }
            cx.waker().wake_by_ref();
            Poll::Pending
        }));
        let start = Instant::now();
        let done = || {
            // By then, the dedicated threads have started and are asleep.
            if let Some(work) = endless_work.take_if(|_| start.elapsed().as_millis() > 100) {
                executors[0].spawn_service(work);
            }
            has_returned.load(Ordering::Relaxed)
        };
        let deadline = start + Duration::from_secs(20);
        assert!(PacketReceiver::new(&executors).receive_until(deadline, done));
    }
}
