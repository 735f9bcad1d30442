//! QUIC's timers. A connection resets its timer for nearly every packet, and nearly always to a
//! later time. A timer therefore keeps its earliest alarm registered, and registers the next one
//! only after that has fired.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quinn::AsyncTimer;

use super::poller::ExecutorPoller;

/// An alarm's deadline, and a sequence number that makes the key unique.
type AlarmKey = (Instant, u64);

#[derive(Debug)]
pub(super) struct ExecutorTimers {
    poller: Arc<ExecutorPoller>,
    alarms: Mutex<ExecutorAlarms>,
}

#[derive(Debug, Default)]
struct ExecutorAlarms {
    wakers: BTreeMap<AlarmKey, Waker>,
    count: u64,
    /// Whether the executor's thread is sleeping until the first alarm.
    is_sleeping: bool,
}

/// A timer, which must always be polled by the same task.
#[derive(Debug)]
pub(super) struct ExecutorTimer {
    timers: Arc<ExecutorTimers>,
    at: Instant,
    alarm: Option<AlarmKey>,
}

impl ExecutorTimers {
    pub fn new(poller: Arc<ExecutorPoller>) -> Arc<Self> {
        Arc::new(Self { poller, alarms: Mutex::default() })
    }

    /// Creates a timer that expires at `at`.
    pub fn timer(self: &Arc<Self>, at: Instant) -> ExecutorTimer {
        ExecutorTimer { timers: self.clone(), at, alarm: None }
    }

    /// Marks the thread as sleeping, and returns the time until the first alarm.
    pub fn prepare_sleep(&self) -> Option<Duration> {
        let mut alarms = self.alarms.lock();
        alarms.is_sleeping = true;
        let ((at, _), _) = alarms.wakers.first_key_value()?;
        Some(at.saturating_duration_since(Instant::now()))
    }

    /// Marks the thread as awake, and wakes the tasks whose alarms are due.
    pub fn fire(&self, now: Instant) {
        loop {
            let mut alarms = self.alarms.lock();
            alarms.is_sleeping = false;
            let due = alarms.wakers.first_entry().filter(|first| first.key().0 <= now);
            let Some(waker) = due.map(|first| first.remove()) else { return };
            drop(alarms);
            waker.wake();
        }
    }

    fn set_alarm(&self, replaced: Option<AlarmKey>, at: Instant, waker: &Waker) -> AlarmKey {
        let mut alarms = self.alarms.lock();
        let is_first = alarms.wakers.first_key_value().is_none_or(|((first, _), _)| at < *first);
        let must_wake = is_first && std::mem::take(&mut alarms.is_sleeping);
        let _before = replaced.and_then(|key| alarms.wakers.remove(&key));
        alarms.count += 1;
        let key = (at, alarms.count);
        alarms.wakers.insert(key, waker.clone());
        drop(alarms);
        if must_wake {
            self.poller.wake();
        }
        key
    }
}

impl AsyncTimer for ExecutorTimer {
    fn reset(mut self: Pin<&mut Self>, at: Instant) {
        self.at = at;
    }

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let now = Instant::now();
        if now >= self.at {
            return Poll::Ready(());
        }
        if !self.alarm.is_some_and(|(alarm, _)| now < alarm && alarm <= self.at) {
            self.alarm = Some(self.timers.set_alarm(self.alarm, self.at, cx.waker()));
        }
        Poll::Pending
    }
}

impl Drop for ExecutorTimer {
    fn drop(&mut self) {
        let _waker = self.alarm.and_then(|key| self.timers.alarms.lock().wakers.remove(&key));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    #[test]
    fn a_timer_keeps_its_earliest_alarm_and_an_earlier_one_wakes_the_thread() {
        let timers = ExecutorTimers::new(Arc::new(ExecutorPoller::new().unwrap()));
        let now = Instant::now();
        let mut timer = timers.timer(now);
        let mut has_expired = |at: Instant| {
            Pin::new(&mut timer).reset(at);
            AsyncTimer::poll(Pin::new(&mut timer), &mut Context::from_waker(Waker::noop()))
                .is_ready()
        };
        assert!(has_expired(now) && timers.prepare_sleep().is_none());
        for (hours, sleeps) in [(2, 2), (3, 2), (1, 1)] {
            assert!(!has_expired(now + HOUR * hours));
            assert_eq!(timers.prepare_sleep().unwrap().as_secs().div_ceil(3600), sleeps);
        }
        timers.poller.wait(Some(Duration::from_secs(60)));
        assert!(now.elapsed() < Duration::from_secs(60), "the thread slept on");
        drop(timer);
        assert_eq!(timers.prepare_sleep(), None);
    }
}
