//! A trace describes what each call does. Times are in microseconds.

pub const MS: u64 = 1_000;
pub const SECOND: u64 = 1_000 * MS;
/// The memory for calls on each node.
pub const NODE_MEMORY: u64 = 960 << 20;
/// The size of the value that a call with `data` reads, and the time to copy it to another node.
pub const VALUE_BYTES: u64 = 16 << 20;
pub const VALUE_COPY_TIME: u64 = 64 * MS;

#[derive(Debug, Clone, Copy)]
pub enum TraceStep {
    Compute(u64),
    Sleep(u64),
    /// Holds this many bytes from now on.
    Allocate(u64),
    /// Reads the call's `data`, and leaves a copy on its node.
    Read,
    Chain(usize),
    /// Waits for all children so far.
    Join,
    /// Spins until so many calls have reached this step.
    Barrier(usize),
}

#[derive(Debug, Clone, Default)]
pub struct TraceCall {
    pub steps: Vec<TraceStep>,
    pub cpus: Option<u32>,
    /// A value and the node that holds it.
    pub data: Option<(usize, usize)>,
}

#[derive(Debug, Clone, Copy, Default)]
pub struct TraceRoot {
    pub call: usize,
    pub node: usize,
    pub arrival: u64,
    pub user: usize,
    /// Whether it only loads the cluster, and does not count towards the makespan.
    pub is_background: bool,
}

#[derive(Debug, Clone, Default)]
pub struct CallTrace {
    pub nodes: usize,
    pub workers: usize,
    pub calls: Vec<TraceCall>,
    pub roots: Vec<TraceRoot>,
    /// Whether the measured calls cannot wait for free cores. Only the central scheduler is told.
    pub is_concurrent: bool,
}

impl TraceCall {
    pub fn memory(&self) -> u64 {
        let sizes = self
            .steps
            .iter()
            .map(|it| if let TraceStep::Allocate(bytes) = it { *bytes } else { 0 });
        sizes.max().unwrap_or(0)
    }
}

impl CallTrace {
    pub fn cores(&self) -> usize {
        self.nodes * self.workers
    }

    /// The largest of the critical path, work over cores, and byte-seconds over memory.
    pub fn lower_bound(&self) -> u64 {
        let mut totals = (0, 0);
        let roots = self.roots.iter().filter(|root| !root.is_background);
        let path = roots.map(|root| self.earliest_end(root.call, root.arrival, &mut totals)).max();
        let memory = totals.1 / (self.nodes as u64 * (NODE_MEMORY >> 20));
        path.unwrap_or(0).max(totals.0 / self.cores() as u64).max(memory)
    }

    /// Adds the CPU time and the memory-time of a call and its awaited descendants to `totals`.
    fn earliest_end(&self, call: usize, mut now: u64, totals: &mut (u64, u64)) -> u64 {
        let (mut children, mut mib) = (now, 0);
        let steps = &self.calls[call].steps;
        let joins = matches!(steps.last(), Some(TraceStep::Join));
        for step in steps {
            let before = now;
            match *step {
                TraceStep::Compute(time) => (now, totals.0) = (now + time, totals.0 + time),
                TraceStep::Sleep(time) => now += time,
                TraceStep::Allocate(bytes) => mib = bytes >> 20,
                TraceStep::Chain(child) if joins => {
                    children = children.max(self.earliest_end(child, now, totals))
                }
                TraceStep::Join => now = now.max(children),
                TraceStep::Chain(_) | TraceStep::Read | TraceStep::Barrier(_) => {}
            }
            totals.1 += mib * (now - before);
        }
        now
    }
}
