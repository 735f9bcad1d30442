//! Simulated clients, and the hooks that report executions to the invariants.

use std::sync::Arc;
use std::time::Duration;

use faasm_calls::live::LiveCall;
use faasm_instance::{CallTask, TaskOutcome};
use faasm_records::InvokeRequest;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::{CallId, FunctionKey, NodeId};
use faasm_util::clock;
use faasm_wire::calls::cpus::Cpus;
use faasm_wire::calls::{CallPhase, CallRecord};
use faasm_wire::protocol::PROTOCOL_0_4;
use rand::Rng;

use super::guests::{FUNCTIONS, GuestProgram};
use super::invariants::{AcknowledgedCall, AttemptRun, OpenRequest};
use super::now;
use super::process::SimNodeProcess;
use super::world::{CallSimState, CallSimWorld, SimCallNode};

impl CallSimWorld {
    /// Records the start of an instance, and returns the number of its execution.
    pub fn on_instance_start(
        &self,
        process: &SimNodeProcess,
        task: &CallTask,
        live: Option<Arc<LiveCall>>,
    ) -> u64 {
        let mut state = self.state();
        let session = state.sessions.is_live(process);
        let Some(live) = live else {
            state.checks.fail(format!("{} begins, and is not known to live", task.call.call));
            return 0;
        };
        let program = GuestProgram::from_input(&task.call.input);
        // During an upgrade, the program does not tell whether its caller could reserve anything.
        let options = program.options(self.setup.finalize_after.is_none());
        let execution = AttemptRun {
            call: task.call.call,
            attempt: live.attempt,
            root: live.spec.tree.root,
            coordinator: live.spec.tree.coordinator,
            sent_by: live.caller.map(|peer| peer.node),
            fencing_token: live.spec.tree.fencing_token,
            session: state.sessions.opened(process.node),
            user: task.call.key.user.to_string(),
            quota: self.quota(&task.call.key.user),
            parent_lost: None,
            node: process.node,
            retries: super::functions::retries(task.call.key.name.as_str()),
            deadline: clock::at(live.spec.tree.deadline).into_std(),
            started: now(),
            works_until: now() + program.plan().work,
            reserved_cpus: options.cpus.map_or(0, Cpus::millis),
            reserved_memory: options.reserve_memory.unwrap_or(0),
            ended: None,
            killed: false,
        };
        let CallSimState { checks, sessions, .. } = &mut *state;
        let lasts = |other: &AttemptRun| sessions.opened(other.node) == other.session;
        let number = checks.on_start(execution, session, lasts);
        drop(state);
        self.note((task.call.call, live.attempt, process.node.0, 'b'));
        number
    }

    pub fn on_instance_exit(&self, execution: u64, outcome: &TaskOutcome) {
        let end = outcome.result.clone().map_err(|error| error.code);
        self.note((execution, end.as_ref().ok(), 'e'));
        self.state().checks.on_exit(execution, end);
    }

    /// Performs a random client operation.
    pub fn run_client_operation(self: &Arc<Self>) {
        let Some(node) = self.any_node() else { return };
        let choice = self.state().rng.random_range(0..100);
        match choice {
            0..45 => self.invoke(node, None),
            45..70 => self.submit(node, None),
            70..80 => {
                let key = format!("key{}", self.number());
                let seed = self.state().rng.random();
                self.invoke(node, Some((key.clone(), seed)));
                if let Some(other) = self.any_node() {
                    self.submit(other, Some((key.clone(), seed)));
                }
                if let Some(other) = self.any_node() {
                    self.invoke(other, Some((key, seed)));
                }
            }
            80..92 => self.look_up_random_call(node),
            _ => self.cancel_random_call(node),
        }
    }

    fn request(
        &self,
        node: NodeId,
        key: Option<&(String, u64)>,
    ) -> (InvokeRequest, GuestProgram, Duration) {
        let mut state = self.state();
        let nodes: Vec<NodeId> = state.processes.keys().copied().collect();
        let rng = &mut state.rng;
        let name = match key {
            Some((_, seed)) => FUNCTIONS[(*seed % 2) as usize],
            None => {
                FUNCTIONS[rng.random_range(0..if self.setup.impatient_clients { 4 } else { 3 })]
            }
        };
        let depth = if name == "narrow" { 0 } else { rng.random_range(0..=3) };
        let mut program = GuestProgram::random(rng, depth);
        if let Some((_, seed)) = key {
            program = GuestProgram { seed: *seed, depth: 1, padding: 0 };
        }
        let user = if rng.random() { "alice" } else { "bob" };
        let user = if key.is_some() { "alice" } else { user };
        let timeout = match self.setup.impatient_clients {
            true => Duration::from_millis(rng.random_range(200..8_000)),
            false => Duration::from_secs(60),
        };
        let pin = match self.setup.impatient_clients && rng.random_range(0..12) == 0 {
            true => vec![nodes[rng.random_range(0..nodes.len())]],
            false => Vec::new(),
        };
        let invoke = InvokeRequest {
            actor: None,
            key: FunctionKey::new(user, name).expect("they are names"),
            input: program.to_input(),
            args: Vec::new(),
            timeout: Some(timeout),
            policy: None,
            scheduling: program.options(self.version_of(node).allows(PROTOCOL_0_4)),
            pin,
            idempotency: key.map(|(key, _)| key.clone()),
            trace: 0,
            caller_span: 0,
            job: None,
        };
        (invoke, program, timeout)
    }

    fn open(&self, node: &SimCallNode, due: Duration, what: &str) -> u64 {
        let number = self.number();
        // Allow for the slowest clock.
        let due = now() + due * 100 / 90;
        let what = format!("{what} {number} at {}", node.process.node);
        self.state().checks.open.insert(number, OpenRequest { node: node.process.node, due, what });
        number
    }

    fn on_acknowledged(
        &self,
        (call, is_durable): (CallId, bool),
        program: GuestProgram,
        timeout: Duration,
        coordinator: NodeId,
    ) {
        let deadline = now() + timeout;
        let (cancelled, seen) = (None, None);
        let mut state = self.state();
        let coordinator_was_lost = false;
        let accepted = AcknowledgedCall {
            program,
            deadline,
            coordinator,
            cancelled,
            seen,
            coordinator_was_lost,
            is_durable,
        };
        state.checks.acknowledged.entry(call).or_insert(accepted);
    }

    fn on_rejected(&self, what: &str, error: &CallError) {
        let fine =
            [Errno::Full, Errno::Quota, Errno::Unavailable, Errno::TimedOut, Errno::HostLost];
        let mut state = self.state();
        let quiet = state.checks.last_fault.is_none() && !self.setup.impatient_clients;
        // A node that has just started has no session yet.
        let young = now() < self.zero + Duration::from_secs(1);
        let explained = fine.contains(&error.code) || error.code == Errno::NoEnt;
        if !explained || (quiet && !young) {
            state.checks.fail(format!("{what} was rejected: {error}"));
        }
    }

    fn invoke(self: &Arc<Self>, node: SimCallNode, key: Option<(String, u64)>) {
        let (request, program, timeout) = self.request(node.process.node, key.as_ref());
        let keyed = key.is_some();
        let disconnects = {
            let mut state = self.state();
            let disconnects = self.setup.impatient_clients && state.rng.random_range(0..8) == 0;
            let after = Duration::from_millis(state.rng.random_range(1..1_500));
            disconnects.then_some(after)
        };
        // A repeated request also looks up the first call's record and fetches its output, and may
        // have to wait for unresponsive nodes to time out.
        let (what, longer) = match key {
            Some(_) => ("keyed invoke", Duration::from_millis(18_500)),
            None => ("invoke", Duration::ZERO),
        };
        let open = self.open(&node, timeout + longer, what);
        let world = self.clone();
        let process = node.process.clone();
        process.spawn(Box::pin(async move {
            let invoked = node.service.invoker.invoke(request);
            let result = match disconnects {
                None => Some(invoked.await),
                Some(after) => tokio::time::timeout(after, invoked).await.ok(),
            };
            world.state().checks.open.remove(&open);
            match result {
                None => {}
                Some(Err(failure)) => world.on_rejected("an invocation", &failure.error),
                Some(Ok(finished)) => {
                    let call = finished.call;
                    world.on_acknowledged((call, keyed), program, timeout, node.process.node);
                    let end = finished.result.clone().map_err(|error| error.code);
                    let by = format!("to its client at {}", node.process.node);
                    {
                        let mut state = world.state();
                        state.checks.seen(call, end, by);
                        if end.is_ok() {
                            state.checks.output(call, end, None, &finished.output);
                        }
                    }
                    // The record says which attempt produced the output.
                    if let Ok(record) = node.service.records.record(call).await {
                        world.check_record(&node, record).await;
                    }
                }
            }
        }));
    }

    fn submit(self: &Arc<Self>, node: SimCallNode, key: Option<(String, u64)>) {
        let (request, program, timeout) = self.request(node.process.node, key.as_ref());
        let open = self.open(&node, timeout, "submit");
        let world = self.clone();
        let process = node.process.clone();
        process.spawn(Box::pin(async move {
            let submitted = node.service.invoker.submit(request).await;
            world.state().checks.open.remove(&open);
            match submitted {
                Ok(call) => {
                    world.on_acknowledged((call, true), program, timeout, node.process.node)
                }
                Err(failure) => world.on_rejected("a submission", &failure.error),
            }
        }));
    }

    fn any_call(&self) -> Option<CallId> {
        let mut state = self.state();
        let calls: Vec<_> = state.checks.acknowledged.keys().copied().collect();
        let newest = calls.len().saturating_sub(1);
        let at = state.rng.random_range(0..=newest);
        calls.get(at).copied()
    }

    fn look_up_random_call(self: &Arc<Self>, node: SimCallNode) {
        let Some(call) = self.any_call() else { return };
        let open = self.open(&node, Duration::from_secs(4), "look");
        let before = self.state().checks.acknowledged[&call].clone();
        let world = self.clone();
        let process = node.process.clone();
        process.spawn(Box::pin(async move {
            let record = node.service.records.record(call).await;
            world.state().checks.open.remove(&open);
            world.state().checks.check_lookup(call, &before, &record);
            if let Ok(record) = record {
                world.check_record(&node, record).await;
            }
        }));
    }

    /// Checks a record that a client has read.
    pub async fn check_record(&self, node: &SimCallNode, record: CallRecord) {
        let Some(result) = record.result.clone() else {
            if record.phase == CallPhase::Done {
                self.state().checks.fail(format!("{} is done without a result", record.call));
            }
            return;
        };
        let end = result.map_err(|error| error.code);
        let by = format!("in a record read at {}", node.process.node);
        self.state().checks.seen(record.call, end, by);
        self.state().checks.final_attempt(record.call, record.attempt);
        if end.is_ok()
            && let Ok(output) = node.service.records.output(record.call).await
        {
            self.state().checks.output(record.call, end, Some(record.attempt), &output);
        }
    }

    fn cancel_random_call(self: &Arc<Self>, node: SimCallNode) {
        if !self.setup.impatient_clients {
            return;
        }
        let Some(call) = self.any_call() else { return };
        let open = self.open(&node, Duration::from_secs(8), "cancel");
        let world = self.clone();
        let process = node.process.clone();
        process.spawn(Box::pin(async move {
            let cancelled = node.service.records.cancel(call).await;
            let mut state = world.state();
            state.checks.open.remove(&open);
            let now = now();
            if cancelled.is_ok()
                && state.checks.is_fault_free_for(now, Duration::from_secs(5))
                && let Some(accepted) = state.checks.acknowledged.get_mut(&call)
            {
                accepted.cancelled.get_or_insert(now);
            }
        }));
    }
}
