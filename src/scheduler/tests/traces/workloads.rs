//! Generates the traces, in proportion to the size of the cluster.

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::trace::TraceStep::{Allocate, Barrier, Chain, Compute, Join, Read, Sleep};
use super::trace::{CallTrace, MS, SECOND, TraceCall, TraceRoot, TraceStep};

/// Traces in which a greedy scheduler keeps all cores busy.
pub const THROUGHPUT: [&str; 20] = [
    "one-per-core",
    "uniform",
    "heavy-tailed",
    "multi-origin",
    "recursive",
    "recursive-cpus",
    "recursive-short",
    "nested",
    "busy-parent",
    "short",
    "short-then-long",
    "long-then-short",
    "sleep-then-compute",
    "sequential",
    "memory",
    "data",
    "sparse-data",
    "hot-data",
    "read-then-compute",
    "arrivals",
];
/// Traces that finish late or never if calls only wait for free cores.
pub const PROGRESS: [&str; 8] = [
    "sleepers",
    "barrier",
    "nested-barrier",
    "beside-loops",
    "two-users",
    "wide-call",
    "race",
    "io-bound",
];

/// The CPU time of starting a call.
const START: TraceStep = Compute(16);
const FOREVER: TraceStep = Compute(1_000 * SECOND);

pub fn generate(name: &str, nodes: usize, workers: usize) -> CallTrace {
    let mut trace = CallTrace { nodes, workers, ..CallTrace::default() };
    let rng = &mut StdRng::seed_from_u64(nodes as u64);
    match name {
        "multi-origin" => {
            for node in (0..nodes).step_by(4) {
                let count = workers * rng.random_range(4..160);
                let call = trace.fan_out(count, |it, _| it.work(rng.random_range(20..120) * MS));
                trace.roots.push(TraceRoot { call, node, ..TraceRoot::default() });
            }
        }
        "arrivals" => {
            for _ in 0..trace.cores() * 4 {
                let call = trace.fan_out(4, |it, _| it.work(50 * MS));
                let (node, arrival) = (rng.random_range(0..nodes), rng.random_range(0..SECOND));
                trace.roots.push(TraceRoot { call, node, arrival, ..TraceRoot::default() });
            }
        }
        _ => {
            let call = if PROGRESS.contains(&name) {
                trace.progress(name)
            } else {
                trace.throughput(name, rng)
            };
            let arrival = if trace.roots.is_empty() { 0 } else { 300 * MS };
            trace.roots.push(TraceRoot { call, arrival, ..TraceRoot::default() });
        }
    }
    trace
}

impl CallTrace {
    fn throughput(&mut self, name: &str, rng: &mut StdRng) -> usize {
        let (nodes, cores) = (self.nodes, self.cores());
        match name {
            "one-per-core" => self.fan_out(cores, |it, _| it.work(SECOND)),
            "uniform" => self.fan_out(4 * cores, |it, _| it.work(SECOND)),
            "heavy-tailed" => self.fan_out(4 * cores, |it, _| {
                let pareto = rng.random_range(0.03..1.0_f64).powf(-1.0 / 1.5);
                it.work((pareto * 200.0) as u64 * MS)
            }),
            "recursive" => self.tree(cores.ilog2().max(5) + 5, 50 * MS),
            "recursive-short" => self.tree(12, MS / 4),
            "recursive-cpus" => {
                let root = self.throughput("recursive", rng);
                self.calls.iter_mut().for_each(|call| call.cpus = Some(1_000));
                root
            }
            "read-then-compute" => {
                let root = self.throughput("heavy-tailed", rng);
                for (value, call) in self.calls[..root].iter_mut().enumerate() {
                    call.steps.insert(0, Read);
                    // The holder runs no calls.
                    call.data = Some((value, nodes));
                }
                root
            }
            "nested" => self.fan_out(nodes, |it, at| {
                it.fan_out(it.workers * (2 + at % 2 * 8), |it, _| it.work(300 * MS))
            }),
            "busy-parent" => {
                let parent = self.fan_out(cores - 1, |it, _| it.work(SECOND));
                self.calls[parent].steps.insert(cores, Compute(SECOND));
                parent
            }
            "short" => self.fan_out(1_000, |it, _| it.work(MS)),
            "short-then-long" => self
                .fan_out(500 + 2 * cores, |it, at| it.work(if at < 500 { MS } else { 500 * MS })),
            "long-then-short" => self
                .fan_out(500 + cores, |it, at| it.work(if at < cores - 1 { SECOND } else { MS })),
            "sleep-then-compute" => {
                self.fan_out(3 * cores, |it, _| it.add(&[START, Sleep(2 * MS), Compute(500 * MS)]))
            }
            "sequential" => {
                let steps: Vec<_> =
                    (0..1_000).flat_map(|_| [Chain(self.add(&[START])), Join]).collect();
                self.add(&steps)
            }
            "memory" => self.fan_out(20 * nodes, |it, _| {
                it.add(&[START, Allocate(100 << 20), Compute(20 * MS), Sleep(SECOND)])
            }),
            "data" => self.fan_out(4 * cores, |it, at| it.reader((at, rng.random_range(0..nodes)))),
            "sparse-data" => self.fan_out(cores, |it, at| it.reader((at, at / 2 / it.workers))),
            "hot-data" => self.fan_out(8 * cores, |it, _| it.reader((0, nodes - 1))),
            _ => panic!("unknown trace {name}"),
        }
    }

    fn progress(&mut self, name: &str) -> usize {
        let (cores, workers) = (self.cores(), self.workers);
        let members = (4 * cores).max(64);
        let member = [Barrier(members), Compute(10 * MS)];
        self.is_concurrent = !matches!(name, "sleepers" | "io-bound");
        match name {
            "sleepers" => self.fan_out(10_000, |it, _| it.add(&[START, Sleep(SECOND)])),
            "io-bound" => self.fan_out(2_000, |it, _| it.add(&[Compute(MS / 4), Sleep(2 * MS)])),
            "barrier" => self.fan_out(members, |it, _| it.add(&member)),
            "nested-barrier" => {
                self.fan_out(members / 4, |it, _| it.fan_out(4, |it, _| it.add(&member)))
            }
            "beside-loops" => {
                for at in 0..4 * cores {
                    let (call, node) = (self.add(&[FOREVER]), at % self.nodes);
                    self.roots.push(TraceRoot {
                        call,
                        node,
                        is_background: true,
                        ..TraceRoot::default()
                    });
                }
                self.fan_out(8, |it, _| it.fan_out(20, |it, _| it.add(&[START, Sleep(SECOND)])))
            }
            "two-users" => {
                let call = self.fan_out(2 * cores, |it, _| it.add(&[FOREVER]));
                self.roots.push(TraceRoot {
                    call,
                    user: 1,
                    is_background: true,
                    ..TraceRoot::default()
                });
                self.fan_out(workers.div_ceil(2), |it, _| it.work(SECOND))
            }
            "wide-call" => {
                let call = self.fan_out(100 * cores, |it, at| {
                    it.reserving(500, (150 + at as u64 * 37 % 100) * MS)
                });
                self.roots.push(TraceRoot { call, is_background: true, ..TraceRoot::default() });
                self.reserving(1_000 * workers as u32, SECOND)
            }
            // The parent needs only the last child, which is queued behind endless ones.
            _ => {
                let mut steps: Vec<_> = (0..cores).map(|_| Chain(self.add(&[FOREVER]))).collect();
                steps.extend([Chain(self.add(&[Barrier(2)])), Sleep(SECOND), Barrier(2)]);
                self.add(&steps)
            }
        }
    }

    fn add(&mut self, steps: &[TraceStep]) -> usize {
        self.calls.push(TraceCall { steps: steps.to_vec(), ..TraceCall::default() });
        self.calls.len() - 1
    }

    fn work(&mut self, time: u64) -> usize {
        self.add(&[Compute(time)])
    }

    fn reserving(&mut self, cpus: u32, time: u64) -> usize {
        let call = self.add(&[Sleep(time)]);
        self.calls[call].cpus = Some(cpus);
        call
    }

    fn reader(&mut self, data: (usize, usize)) -> usize {
        let call = self.add(&[Read, Compute(20 * MS)]);
        self.calls[call].data = Some(data);
        call
    }

    /// Adds a parent that chains `count` children and waits for them.
    fn fan_out(&mut self, count: usize, mut child: impl FnMut(&mut Self, usize) -> usize) -> usize {
        let children = (0..count).map(|at| Chain(child(self, at)));
        let steps: Vec<_> = [START].into_iter().chain(children).chain([Join]).collect();
        self.add(&steps)
    }

    fn tree(&mut self, depth: u32, leaf_time: u64) -> usize {
        if depth == 0 {
            self.work(leaf_time)
        } else {
            self.fan_out(2, |it, _| it.tree(depth - 1, leaf_time))
        }
    }
}
