//! The requests to inspect one call, and the answers of its threads.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::sync::{Arc, OnceLock, Weak};

use faasm_wire::inspection::StackFrame;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::profile::ProfileSamples;
use super::stack::memory_bytes;

/// Once the stacks of a call's threads take this much memory, further ones keep only a few frames.
const MAX_ANSWER_BYTES: usize = 4 << 20;
const FRAMES_BEYOND_LIMIT: usize = 8;

/// Where one thread is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ThreadStack {
    pub thread: u32,
    /// Such as `running` or `blocked in MPI_Recv`.
    pub activity: String,
    /// What the thread waits for, if the host knows more than its kind.
    pub detail: String,
    /// Innermost first.
    pub frames: Vec<StackFrame>,
}

#[derive(Debug, Default)]
pub struct CallInspection {
    /// Whether a stack is requested or a profile is attached.
    is_active: AtomicBool,
    /// Whether the blocked threads of a call with threads must be woken.
    wakes_threads: AtomicBool,
    /// Counts the requests for stacks. Each thread answers each number once.
    request: AtomicU32,
    /// Allocated on first use, to keep calls small.
    details: OnceLock<Box<InspectionDetails>>,
}

#[derive(Debug, Default)]
struct InspectionDetails {
    state: Mutex<InspectionState>,
    answered: Notify,
}

#[derive(Debug, Default)]
struct InspectionState {
    requesters: u32,
    answers: BTreeMap<u32, ThreadStack>,
    answer_bytes: usize,
    /// Once the call is ending, its answers are its final stacks.
    is_ending: bool,
    has_ended: bool,
    /// The stack of the failure that ends the call, as text for its log.
    failure_report: Option<String>,
    profiles: Vec<Weak<ProfileSamples>>,
}

/// A request for stacks, which is withdrawn on drop.
pub struct StackRequest<'a>(&'a CallInspection);

impl CallInspection {
    pub fn is_active(&self) -> bool {
        self.is_active.load(Relaxed)
    }

    /// The caller must then wake the call.
    pub fn request_stacks(&self) -> StackRequest<'_> {
        self.update(|state| {
            state.requesters += 1;
            self.ask_again(state);
        });
        StackRequest(self)
    }

    /// Makes each thread record its stack before it is dropped. Dropping a fiber resumes it, so
    /// this needs no wait.
    pub fn request_final_stacks(&self) {
        self.update(|state| {
            self.ask_again(state);
            state.is_ending = true;
        });
    }

    /// Records the stack of a thread whose failure ends the call.
    pub fn record_failure(&self, stack: ThreadStack, report: Option<String>) {
        self.request_final_stacks();
        self.update(|state| {
            state.answers.insert(stack.thread, stack);
            state.failure_report = state.failure_report.take().or(report);
        });
    }

    /// Returns whether a thread that has answered up to the request `answered` must answer now.
    pub fn take_request(&self, answered: &mut u32) -> bool {
        let request = self.request.load(Acquire);
        if std::mem::replace(answered, request) == request {
            return false;
        }
        let state = self.details().state.lock();
        state.requesters > 0 || state.is_ending
    }

    pub fn answer(&self, mut stack: ThreadStack) {
        let mut state = self.details().state.lock();
        if state.answer_bytes > MAX_ANSWER_BYTES {
            stack.frames.truncate(FRAMES_BEYOND_LIMIT);
            stack.frames.shrink_to_fit();
        }
        state.answer_bytes += memory_bytes(&stack.frames);
        state.answers.entry(stack.thread).or_insert(stack);
        drop(state);
        self.details().answered.notify_waiters();
    }

    /// Called when the instances have been dropped. Returns the report of a failure, if there is one.
    pub fn end(&self) -> Option<String> {
        let details = self.details.get()?;
        let mut state = details.state.lock();
        state.has_ended = true;
        details.answered.notify_waiters();
        state.failure_report.take()
    }

    pub fn has_ended(&self) -> bool {
        self.details.get().is_some_and(|details| details.state.lock().has_ended)
    }

    /// The stacks of a call that has failed or was aborted.
    pub fn final_stacks(&self) -> Vec<ThreadStack> {
        let Some(details) = self.details.get() else { return Vec::new() };
        let state = details.state.lock();
        state.answers.values().filter(|_| state.is_ending).cloned().collect()
    }

    /// The profile is detached when it is dropped.
    pub fn attach_profile(&self, profile: &Arc<ProfileSamples>) {
        let profile = Arc::downgrade(profile);
        self.update(|state| {
            if !state.profiles.iter().any(|it| it.ptr_eq(&profile)) {
                state.profiles.push(profile);
            }
        });
    }

    /// The profiles that still take samples.
    pub fn profiles(&self) -> Vec<Arc<ProfileSamples>> {
        self.update(|state| state.profiles.iter().filter_map(Weak::upgrade).collect())
    }

    pub fn wake_threads(&self) {
        self.wakes_threads.store(true, Release);
    }

    pub fn take_wakeup(&self) -> bool {
        self.wakes_threads.load(Relaxed) && self.wakes_threads.swap(false, AcqRel)
    }

    fn ask_again(&self, state: &mut InspectionState) {
        if !state.is_ending {
            state.answers.clear();
            state.answer_bytes = 0;
            self.request.fetch_add(1, Release);
        }
    }

    fn update<T>(&self, change: impl FnOnce(&mut InspectionState) -> T) -> T {
        let mut state = self.details().state.lock();
        let result = change(&mut state);
        state.profiles.retain(|profile| profile.strong_count() > 0);
        let is_active = state.requesters > 0 || state.is_ending || !state.profiles.is_empty();
        self.is_active.store(is_active, Release);
        result
    }

    fn details(&self) -> &InspectionDetails {
        self.details.get_or_init(Box::default)
    }
}

impl StackRequest<'_> {
    /// Waits until as many threads have answered as `expected` returns, or the call has ended.
    pub async fn answered(&self, expected: impl Fn() -> usize) {
        let details = self.0.details();
        loop {
            let changed = details.answered.notified();
            let is_complete = {
                let state = details.state.lock();
                state.has_ended || state.answers.len() >= expected()
            };
            if is_complete {
                return;
            }
            changed.await;
        }
    }

    pub fn answers(&self) -> Vec<ThreadStack> {
        self.0.details().state.lock().answers.values().cloned().collect()
    }
}

impl Drop for StackRequest<'_> {
    fn drop(&mut self) {
        self.0.update(|state| state.requesters -= 1);
    }
}
