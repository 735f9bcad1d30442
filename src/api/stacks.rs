//! JSON types for the stacks of calls. Fields are only ever added.

use std::collections::{BTreeMap, HashMap};

use faasm_types::id::NodeId;
use faasm_wire::inspection::{
    FAILED, InspectedThread, NodeStacks, StackFrame, StackFrameKind, resolve_frames,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Where the threads of some calls are.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StacksView {
    /// The distinct stacks. Failures come first, then those that the fewest threads share.
    pub groups: Vec<StackGroupView>,
    /// The number of threads that are not listed, because there are too many.
    pub omitted: u64,
    /// The nodes that did not respond, or that run a release without stacks.
    pub silent: Vec<String>,
}

/// The threads that have the same stack.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StackGroupView {
    /// The function that they run, as `user/name`.
    pub function: String,
    /// What they are doing, such as `running`, `queued` or `blocked in MPI_Recv`.
    pub activity: String,
    /// Whether their calls have failed or were aborted here.
    pub ended: bool,
    /// The frames, innermost first. There are none if no guest code is on the stack.
    pub frames: Vec<StackFrameView>,
    /// The threads.
    pub threads: Vec<StackThreadView>,
}

/// One thread of a call.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct StackThreadView {
    /// The call's rank, if it is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rank: Option<u32>,
    /// The call id.
    pub call: String,
    /// The thread's id, if the call has several. The main thread is 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub thread: Option<u32>,
    /// The node that runs the call.
    pub node: String,
    /// What this thread waits for, such as the peer and the tag of a message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
}

/// A frame of a stack. Its names come from the module, so they are untrusted text.
#[derive(
    Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
pub struct StackFrameView {
    /// The demangled name of the function.
    pub function: String,
    /// The source file, if the module has debug information.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
    /// The line in that file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub line: Option<u32>,
    /// `compiled`, `inlined` (into the next frame), `python`, or `host` for a function of the node.
    pub kind: String,
}

impl StackFrameView {
    pub fn is_inlined(&self) -> bool {
        self.kind == "inlined"
    }

    pub fn is_python(&self) -> bool {
        self.kind == "python"
    }

    pub fn is_host(&self) -> bool {
        self.kind == "host"
    }

    /// `file:line`, as far as they are known.
    pub fn location(&self) -> Option<String> {
        let file = self.file.as_ref()?;
        Some(self.line.map_or_else(|| file.clone(), |line| format!("{file}:{line}")))
    }
}

impl From<StackFrame> for StackFrameView {
    fn from(StackFrame { function, file, line, kind }: StackFrame) -> Self {
        let kind = match kind {
            StackFrameKind::Compiled => "compiled",
            StackFrameKind::Inlined => "inlined",
            StackFrameKind::Python => "python",
            StackFrameKind::Host => "host",
        };
        let file = Some(file).filter(|file| !file.is_empty());
        Self { function, file, line: (line > 0).then_some(line), kind: kind.to_owned() }
    }
}

impl StacksView {
    /// Groups the threads of the functions that `is_visible` accepts. Calls that have ended are left
    /// out while the requested call runs, and so are the ranks of a job's earlier attempts.
    pub fn new(
        responses: &[(NodeId, Option<NodeStacks>)],
        is_visible: impl Fn(&str) -> bool,
    ) -> Self {
        let nodes = responses.iter().filter_map(|(_, stacks)| stacks.as_ref());
        let is_live = nodes.clone().any(|node| node.is_subject_live);
        let threads = nodes.clone().flat_map(|node| node.threads.iter().map(move |it| (node, it)));
        let threads =
            threads.filter(|(_, it)| is_visible(&it.function) && !(is_live && it.is_final));
        let mut attempts: HashMap<&str, u32> = HashMap::new();
        for (_, thread) in threads.clone() {
            let latest = attempts.entry(&thread.function).or_default();
            *latest = thread.attempt.max(*latest);
        }
        let is_current = |it: &InspectedThread| {
            !it.is_final || it.rank.is_none() || it.attempt == attempts[&*it.function]
        };
        let mut grouped: BTreeMap<_, Vec<StackThreadView>> = BTreeMap::new();
        for (node, thread) in threads.filter(|(_, it)| is_current(it)) {
            let frames = resolve_frames(&node.frames, &thread.stack);
            let key = (&thread.function, &thread.activity, thread.is_final, frames);
            grouped.entry(key).or_default().push(StackThreadView::from(thread));
        }
        let mut groups = Vec::new();
        for ((function, activity, ended, frames), mut threads) in grouped {
            threads.sort();
            let frames = frames.into_iter().map(StackFrameView::from).collect();
            groups.push(StackGroupView {
                function: function.clone(),
                activity: activity.clone(),
                ended,
                frames,
                threads,
            });
        }
        groups.sort_by_key(|it| (it.activity != FAILED, it.threads.len(), it.threads[0].clone()));
        Self {
            groups,
            omitted: nodes.map(|node| node.omitted).fold(0, u64::saturating_add),
            silent: silent_nodes(responses),
        }
    }
}

impl From<&InspectedThread> for StackThreadView {
    fn from(thread: &InspectedThread) -> Self {
        Self {
            rank: thread.rank,
            call: thread.call.to_string(),
            thread: thread.thread,
            node: thread.node.to_string(),
            detail: Some(thread.detail.clone()).filter(|detail| !detail.is_empty()),
        }
    }
}

pub(crate) fn silent_nodes<T>(responses: &[(NodeId, Option<T>)]) -> Vec<String> {
    responses
        .iter()
        .filter(|(_, response)| response.is_none())
        .map(|(node, _)| node.to_string())
        .collect()
}
