//! A simulated process, whose tasks are suspended while it is paused and dropped when it is killed.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};

use faasm_scheduler::MemoryStatus;
use faasm_types::id::{Incarnation, NodeId};
use faasm_util::clock::skew::{self, ClockSkew};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;

/// The memory that each node has for calls, in bytes.
pub const NODE_MEMORY: u64 = 800 << 20;

/// One incarnation of a node.
pub struct SimNodeProcess {
    pub node: NodeId,
    pub incarnation: Incarnation,
    /// The bytes that its guests hold.
    pub memory_used: AtomicU64,
    clock: ClockSkew,
    alive: AtomicBool,
    paused: AtomicBool,
    waiting: Mutex<Vec<Waker>>,
    tasks: Mutex<Vec<tokio::task::AbortHandle>>,
}

impl SimNodeProcess {
    pub fn new(node: NodeId, incarnation: u64, clock: ClockSkew) -> Arc<Self> {
        Arc::new(Self {
            node,
            incarnation: Incarnation(incarnation),
            memory_used: AtomicU64::new(0),
            clock,
            alive: AtomicBool::new(true),
            paused: AtomicBool::new(false),
            waiting: Mutex::default(),
            tasks: Mutex::default(),
        })
    }

    /// Runs a task of the process.
    pub fn spawn(self: &Arc<Self>, task: BoxFuture<'static, ()>) {
        if !self.is_alive() {
            return;
        }
        let handle = tokio::spawn(SimProcessTask { process: self.clone(), task: Some(task) });
        let mut tasks = self.tasks.lock();
        tasks.retain(|task| !task.is_finished());
        tasks.push(handle.abort_handle());
    }

    /// Runs a closure with this process's clock.
    pub fn with_clock<T>(&self, action: impl FnOnce() -> T) -> T {
        skew::with(self.clock, action)
    }

    /// How fast its clock runs, in percent.
    pub fn rate(&self) -> u32 {
        self.clock.1
    }

    pub fn memory_status(&self) -> MemoryStatus {
        let used = self.memory_used.load(Ordering::SeqCst);
        let available = NODE_MEMORY.saturating_sub(used);
        MemoryStatus { limit: NODE_MEMORY, available, used, waiters: 0 }
    }

    pub fn is_alive(&self) -> bool {
        self.alive.load(Ordering::SeqCst)
    }

    pub fn is_paused(&self) -> bool {
        self.paused.load(Ordering::SeqCst)
    }

    /// Whether it is alive and not paused.
    pub fn is_running(&self) -> bool {
        self.is_alive() && !self.is_paused()
    }

    /// As by SIGSTOP and SIGCONT.
    pub fn set_paused(&self, paused: bool) {
        self.paused.store(paused, Ordering::SeqCst);
        self.waiting.lock().drain(..).for_each(Waker::wake);
    }

    /// As by SIGKILL.
    pub fn kill(&self) {
        self.alive.store(false, Ordering::SeqCst);
        self.tasks.lock().drain(..).for_each(|task| task.abort());
    }
}

struct SimProcessTask {
    process: Arc<SimNodeProcess>,
    task: Option<BoxFuture<'static, ()>>,
}

impl Future for SimProcessTask {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if !self.process.is_alive() {
            self.task = None;
            return Poll::Ready(());
        }
        if self.process.is_paused() {
            self.process.waiting.lock().push(cx.waker().clone());
            return Poll::Pending;
        }
        let clock = self.process.clock;
        match &mut self.task {
            Some(task) => skew::with(clock, || task.as_mut().poll(cx)),
            None => Poll::Ready(()),
        }
    }
}
