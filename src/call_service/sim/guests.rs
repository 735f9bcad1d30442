//! Simulated guests. A program is generated from the seed in its input, so that every attempt
//! behaves the same and the expected result is known.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use faasm_instance::{CallControl, CallHost, ChainTarget, TaskOutcome, WaitKind};
use faasm_types::errno::{CallError, Errno};
use faasm_util::clock::now_us;
use faasm_wire::calls::CallTimes;
use faasm_wire::calls::cpus::Cpus;
use faasm_wire::calls::scheduling::{Near, SchedulingOptions};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

/// What a call returns when a child that it needs failed.
pub const CHILD_FAILED: u8 = 255;
/// The functions, by name.
pub const FUNCTIONS: [&str; 4] = ["once", "again", "narrow", "short"];

/// The seed of [`GuestProgram::chain`].
const CHAIN: u64 = u64::MAX;
/// The seeds of [`GuestProgram::fan_out`] and of its children.
const FAN_OUT: u64 = u64::MAX - 1;
const FAN_OUT_CHILD: u64 = u64::MAX - 2;
/// The seed of [`GuestProgram::awaiting_last`].
const AWAITING_LAST: u64 = u64::MAX - 4;

/// What a call does with its children.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChildHandling {
    AwaitAll,
    AwaitAny,
    AwaitLast,
    Detach,
    CancelFirst,
    Output,
}

/// One call's program.
#[derive(Debug, Clone)]
pub struct GuestPlan {
    own: u8,
    pub work: Duration,
    sleeps: bool,
    mode: ChildHandling,
    /// Function and program of each child.
    children: Vec<(Option<&'static str>, GuestProgram)>,
    padding: usize,
}

/// A program as it is encoded in the input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GuestProgram {
    pub seed: u64,
    pub depth: u8,
    pub padding: u32,
}

impl GuestProgram {
    pub fn random(rng: &mut StdRng, depth: u8) -> Self {
        let padding = if rng.random_range(0..20) == 0 { 70_000 } else { 0 };
        Self { seed: rng.random(), depth, padding }
    }

    pub fn to_input(self) -> Bytes {
        let mut input = self.seed.to_le_bytes().to_vec();
        input.push(self.depth);
        input.resize(input.len() + self.padding as usize, 0);
        input.into()
    }

    pub fn from_input(input: &[u8]) -> Self {
        let seed = u64::from_le_bytes(input[..8].try_into().expect("8 bytes"));
        Self { seed, depth: input[8], padding: (input.len() - 9) as u32 }
    }

    /// A chain of `depth` calls below this one. Each chains the next and returns at once, except
    /// the last, which runs for a long time.
    pub fn chain(depth: u8) -> Self {
        Self { seed: CHAIN, depth, padding: 0 }
    }

    fn chain_plan(self) -> GuestPlan {
        let is_last = self.depth == 0;
        let below = (!is_last).then(|| (None, Self::chain(self.depth - 1)));
        GuestPlan {
            own: 0,
            work: if is_last { Duration::from_secs(20) } else { Duration::from_millis(1) },
            sleeps: false,
            mode: ChildHandling::Detach,
            children: below.into_iter().collect(),
            padding: 0,
        }
    }

    /// A parent that awaits `children` calls, which compute for 0.7 s and have its padding.
    pub fn fan_out(children: u8) -> Self {
        Self { seed: FAN_OUT, depth: children, padding: 0 }
    }

    /// Like [`Self::fan_out`], but the parent awaits only its last child.
    pub fn awaiting_last(children: u8) -> Self {
        Self { seed: AWAITING_LAST, ..Self::fan_out(children) }
    }

    fn fan_out_plan(self) -> GuestPlan {
        let child = Self { seed: FAN_OUT_CHILD, depth: 0, ..self };
        GuestPlan {
            own: 0,
            work: Duration::from_millis(if self.seed == FAN_OUT_CHILD { 700 } else { 1 }),
            sleeps: false,
            mode: ChildHandling::AwaitAll,
            children: vec![(None, child); self.depth.into()],
            padding: 0,
        }
    }

    pub fn takes_lock(self) -> bool {
        self.seed.is_multiple_of(4)
    }

    /// Selects its options and memory. Small seeds and those above have none. Nor does a program
    /// that takes a lock, because it could keep what the children of the lock's holder wait for.
    fn resource_class(self) -> u64 {
        if self.takes_lock() { 0 } else { (self.seed >> 32) % 32 }
    }

    /// The options with which it is called. Only a finalized cluster accepts reservations.
    pub fn options(self, may_reserve: bool) -> SchedulingOptions {
        let mut options = SchedulingOptions::default();
        match self.resource_class() {
            1 if may_reserve => options.cpus = Cpus::from_millis(0).ok(),
            2 if may_reserve => options.cpus = Cpus::from_millis(500).ok(),
            3 | 4 if may_reserve => options.cpus = Cpus::from_millis(1_000).ok(),
            5 | 6 if may_reserve => options.reserve_memory = Some(500 << 20),
            7 => options.memory_estimate = Some(400 << 20),
            8 | 9 => options.near = Some(Near::Value(self.seed.to_string())),
            10..16 => options.batch = Some("label".to_owned()),
            _ => {}
        }
        options
    }

    /// The bytes that it uses without declaring them.
    pub fn memory(self) -> u64 {
        if (15..18).contains(&self.resource_class()) { 200 << 20 } else { 0 }
    }

    pub fn plan(self) -> GuestPlan {
        match self.seed {
            CHAIN => return self.chain_plan(),
            FAN_OUT | FAN_OUT_CHILD => return self.fan_out_plan(),
            AWAITING_LAST => {
                return GuestPlan { mode: ChildHandling::AwaitLast, ..self.fan_out_plan() };
            }
            _ => {}
        }
        let mut rng = StdRng::seed_from_u64(self.seed);
        let max = if self.depth == 0 { 0 } else { 3 };
        let count = rng.random_range(0..=max);
        let modes = [
            ChildHandling::AwaitAll,
            ChildHandling::AwaitAny,
            ChildHandling::Detach,
            ChildHandling::CancelFirst,
            ChildHandling::Output,
        ];
        let child = |rng: &mut StdRng| {
            let function = rng.random_range(0..8);
            let name = FUNCTIONS.get(function).copied().filter(|name| *name != "short");
            // Calls of a function with few instances could deadlock by waiting for each other.
            let depth = if name == Some("narrow") { 0 } else { self.depth - 1 };
            (name, GuestProgram::random(rng, depth))
        };
        let work = match rng.random_range(0..30) {
            0 => rng.random_range(4_000_000..7_000_000),
            1..3 => rng.random_range(200_000..1_500_000),
            3..12 => rng.random_range(10_000..100_000),
            _ => rng.random_range(100..5_000),
        };
        GuestPlan {
            own: rng.random_range(0..50),
            work: Duration::from_micros(work),
            sleeps: rng.random(),
            mode: modes[rng.random_range(0..modes.len())],
            children: (0..count).map(|_| child(&mut rng)).collect(),
            padding: if rng.random_range(0..20) == 0 { 70_000 } else { 0 },
        }
    }

    /// What it returns when nothing goes wrong.
    pub fn expected(self) -> u8 {
        let plan = self.plan();
        let mut sum = u32::from(plan.own);
        if matches!(plan.mode, ChildHandling::AwaitAll | ChildHandling::Output) {
            sum += plan.children.iter().map(|(_, child)| u32::from(child.expected())).sum::<u32>();
        }
        (sum % 200) as u8
    }
}

/// Runs a guest. Its output identifies the execution.
pub async fn run(
    program: GuestProgram,
    control: Arc<CallControl>,
    host: Arc<dyn CallHost>,
    execution: u64,
    lock: Option<impl Future<Output = ()>>,
) -> TaskOutcome {
    let (plan, started_us) = (program.plan(), now_us().max(1));
    let mut guest = Box::pin(async {
        host.on_started();
        if let Some(lock) = lock {
            host.on_blocked_for(WaitKind::Lock);
            lock.await;
            host.on_resumed();
        }
        guest(&*host, &plan).await
    });
    let result = poll_fn(|cx| match control.poll_terminated(cx) {
        Some(reason) => Poll::Ready(Err(reason.error())),
        None => guest.as_mut().poll(cx),
    })
    .await;
    drop(guest);
    let mut output = execution.to_le_bytes().to_vec();
    output.resize(output.len() + plan.padding, 1);
    let times = CallTimes { accepted_us: 0, started_us, ended_us: now_us().max(started_us) };
    TaskOutcome { result, output: output.into(), log: Bytes::new(), times }
}

async fn guest(host: &dyn CallHost, plan: &GuestPlan) -> Result<u8, CallError> {
    if plan.sleeps {
        host.on_blocked();
    } else if plan.work > Duration::from_millis(20) {
        host.on_slice_end();
        host.on_long_running();
    }
    tokio::time::sleep(plan.work).await;
    if plan.sleeps {
        host.on_resumed();
    }
    let mut handles = Vec::new();
    for (name, child) in &plan.children {
        let target = name.map_or(ChainTarget::Table(1), ChainTarget::Name);
        let options = child.options(host.cluster_protocol().is_some());
        match host.chain_with(target, child.to_input(), options).await {
            Ok(handle) => handles.push(handle),
            Err(_) => return Ok(CHILD_FAILED),
        }
    }
    let mut sum = u32::from(plan.own);
    match plan.mode {
        ChildHandling::Detach => {}
        ChildHandling::CancelFirst => {
            if let Some(first) = handles.first() {
                let _ = host.cancel(*first);
                let _ = host.wait(*first, Some(Duration::from_secs(60))).await;
            }
        }
        ChildHandling::AwaitLast => {
            let last = *handles.last().expect("the program has children");
            return Ok(host.wait(last, None).await.unwrap_or(CHILD_FAILED));
        }
        ChildHandling::AwaitAny if handles.is_empty() => {}
        ChildHandling::AwaitAny => {
            if host.wait_any(handles, None).await.is_err() {
                return Ok(CHILD_FAILED);
            }
        }
        ChildHandling::AwaitAll | ChildHandling::Output => {
            for handle in handles {
                let ended = host.wait(handle, None).await;
                let Ok(code) = ended else { return Ok(CHILD_FAILED) };
                if code == CHILD_FAILED {
                    return Ok(CHILD_FAILED);
                }
                sum += u32::from(code);
                if plan.mode == ChildHandling::Output {
                    match host.output(handle).await {
                        Ok(_) => {}
                        Err(Errno::HostLost | Errno::TimedOut) => return Ok(CHILD_FAILED),
                        Err(other) => {
                            let detail = format!("an output that is there: {other:?}");
                            return Err(CallError::new(Errno::Io, detail));
                        }
                    }
                }
            }
        }
    }
    Ok((sum % 200) as u8)
}
