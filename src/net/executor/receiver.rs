//! Busy-polling of the executors by a thread that waits for a message.

use std::sync::Arc;
use std::time::Instant;

use super::{DataPlaneExecutor, ExecutorParts, TIME_SLICE};

/// An executor is not polled while another has this many times its activity. Otherwise, the heartbeats
/// of replicas would keep all executors polled.
const MAX_ACTIVITY_RATIO: u32 = 16;

/// Lets a thread that waits for a message from another node busy-poll the sockets itself.
#[derive(Clone)]
pub struct PacketReceiver(Arc<[Arc<ExecutorParts>]>);

impl PacketReceiver {
    pub(crate) fn new(executors: &[Arc<DataPlaneExecutor>]) -> Self {
        Self(executors.iter().map(|executor| executor.parts.clone()).collect())
    }

    /// Each socket adds to the latency, so only executors with many of the recent messages are polled.
    fn active(&self) -> impl Iterator<Item = &Arc<ExecutorParts>> {
        let highest = self.0.iter().map(|parts| parts.activity()).max().unwrap_or(0);
        self.0.iter().filter(move |parts| parts.activity() > highest / MAX_ACTIVITY_RATIO)
    }

    /// Busy-polls until `done` returns true or `until` passes, and returns whether `done` did. The
    /// deadline must be short, because the dedicated threads do not read their sockets meanwhile.
    ///
    /// The receivers of all services may run on this thread, so it must not hold any lock that they
    /// take.
    pub fn receive_until(&self, until: Instant, mut done: impl FnMut() -> bool) -> bool {
        let mut polled: Vec<_> = self
            .active()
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
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::task::Poll;
    use std::thread;
    use std::time::Duration;

    use quinn::Runtime;

    use super::*;

    #[test]
    fn only_executors_with_many_of_the_recent_messages_are_polled() {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let executors = [(); 3].map(|()| DataPlaneExecutor::start(runtime.handle()).unwrap());
        let receiver = PacketReceiver::new(&executors);
        let polled_after = |decays, messages: [u32; 3]| {
            for (executor, count) in executors.iter().zip(messages) {
                (0..decays).for_each(|_| executor.decay_activity());
                (0..count).for_each(|_| executor.mark_active());
            }
            executors.each_ref().map(|it| receiver.active().any(|on| Arc::ptr_eq(on, &it.parts)))
        };
        assert_eq!(polled_after(2, [0, 1, 0]), [false, true, false]);
        assert_eq!(polled_after(1, [0, 0, 0]), [false, true, false]);
        assert_eq!(polled_after(1, [5000, 40, 1000]), [true, false, true]);
        assert_eq!(polled_after(6, [0, 0, 0]), [false; 3]);
    }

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
