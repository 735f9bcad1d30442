//! Asks the threads of running calls where they are.

use std::sync::Arc;
use std::time::Duration;

use faasm_instance::ThreadStack;
use faasm_types::id::{CallId, NodeId};
use faasm_wire::calls::CallPhase;
use faasm_wire::inspection::{FrameNumbering, InspectedThread, InspectionSubject, NodeStacks};
use futures_util::future::join_all;
use tokio::time::Instant;

use crate::Calls;
use crate::live::LiveCall;
use crate::role::CallRole;

/// A thread that has not answered by then is listed without a stack.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// The most calls that one request wakes. More would not fit into its response.
const MAX_CALLS: usize = 4096;

/// The stacks of one call's threads.
#[derive(Debug, Clone)]
pub struct CallStacks {
    pub call: CallId,
    pub function: String,
    /// Its rank, and the attempt of its job.
    pub rank: Option<(u32, u32)>,
    pub threads: Vec<ThreadStack>,
}

impl CallStacks {
    pub fn new(live: &LiveCall, threads: Vec<ThreadStack>) -> Self {
        let rank = match &live.spec.role {
            CallRole::Rank(assignment, _) => Some((assignment.job_rank(), assignment.attempt)),
            _ => None,
        };
        Self { call: live.spec.call, function: live.spec.key.to_string(), rank, threads }
    }
}

pub async fn collect(calls: &Calls, subject: &InspectionSubject) -> NodeStacks {
    let mut found = calls.inspected_calls(subject);
    found.sort_by_key(|live| (live.spec.tree.depth, live.is_queued()));
    let omitted = found.split_off(MAX_CALLS.min(found.len())).len();
    let deadline = Instant::now() + ANSWER_TIMEOUT;
    let answers = join_all(found.iter().map(|live| ask(calls, live, deadline))).await;

    let mut response = StacksResponse {
        node: calls.node.me,
        numbering: FrameNumbering::default(),
        stacks: NodeStacks::default(),
    };
    response.stacks.omitted = omitted as u64;
    let mut answered = Vec::new();
    for (live, threads) in found.iter().zip(answers) {
        // It may have ended meanwhile.
        let is_final = !live.control.final_stacks().is_empty();
        response.stacks.is_subject_live |=
            !is_final && *subject == InspectionSubject::Call(live.spec.call);
        response.add(&CallStacks::new(live, threads), is_final);
        answered.push(live.spec.call);
    }
    if let InspectionSubject::Call(top) = subject {
        answered.sort_unstable();
        for stacks in calls.final_stacks.within(*top) {
            if answered.binary_search(&stacks.call).is_err() {
                response.add(&stacks, true);
            }
        }
    }
    NodeStacks { frames: response.numbering.into_frames(), ..response.stacks }
}

async fn ask(calls: &Calls, live: &Arc<LiveCall>, deadline: Instant) -> Vec<ThreadStack> {
    let without_stack = |activity: &str, detail: String| ThreadStack {
        thread: 0,
        activity: activity.to_owned(),
        detail,
        frames: Vec::new(),
    };
    let reason = || live.wait_reason(&calls.node).unwrap_or_default();
    match (&live.spec.role, live.phase()) {
        (CallRole::Message(message), _) => {
            let detail = format!("to the actor {:?}", message.target.key.as_str());
            return vec![without_stack("a pending message", detail)];
        }
        (_, CallPhase::Queued) => return vec![without_stack("queued", reason())],
        // Its ranks are calls of their own.
        (CallRole::Job(_), _) => return Vec::new(),
        _ if live.control.started_us() == 0 => {
            return vec![without_stack("loading or compiling its module", String::new())];
        }
        _ => {}
    }
    let (mut threads, missing) = live.control.stacks(deadline).await;
    if missing > 0 {
        let detail = match missing {
            1 => "one thread waits for a core or for another thread's host call".to_owned(),
            _ => format!("{missing} threads wait for a core or for another thread's host call"),
        };
        threads.push(without_stack("not answering", detail));
    }
    threads
}

struct StacksResponse {
    node: NodeId,
    numbering: FrameNumbering,
    stacks: NodeStacks,
}

impl StacksResponse {
    fn add(&mut self, call: &CallStacks, is_final: bool) {
        for thread in &call.threads {
            let text_bytes = call.function.len() + thread.activity.len() + thread.detail.len();
            let Some(stack) = self.numbering.add(&thread.frames, text_bytes) else {
                self.stacks.omitted += 1;
                continue;
            };
            let is_one_of_several =
                (call.threads.len() > 1 || thread.thread > 0) && !stack.is_empty();
            self.stacks.threads.push(InspectedThread {
                call: call.call,
                function: call.function.clone(),
                node: self.node,
                rank: call.rank.map(|(rank, _)| rank),
                attempt: call.rank.map_or(0, |(_, attempt)| attempt),
                thread: is_one_of_several.then_some(thread.thread),
                is_final,
                activity: thread.activity.clone(),
                detail: thread.detail.clone(),
                stack,
            });
        }
    }
}
