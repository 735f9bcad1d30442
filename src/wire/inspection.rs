//! The stacks and profiles of running calls. Since protocol version 14.

use std::collections::{HashMap, HashSet};

use faasm_types::id::{CallId, NodeId};
use rkyv::{Archive, Deserialize, Serialize};

use crate::MAX_ARCHIVE_BYTES;

/// The activity of a thread that has trapped or failed its call.
pub const FAILED: &str = "failed";

/// The calls to inspect.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum InspectionSubject {
    /// A call and its descendants.
    Call(CallId),
    /// The calls of a function, as `user/name`.
    Function(String),
    /// The activation of an actor.
    Actor { function: String, key: String },
    /// A user's calls with this W3C trace id.
    Trace { user: String, trace: u128 },
}

/// One frame of a stack. Its texts come from a module, and have no control characters.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct StackFrame {
    pub function: String,
    /// Empty without debug information.
    pub file: String,
    /// 0 if it is unknown.
    pub line: u32,
    pub kind: StackFrameKind,
}

#[derive(
    Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug,
)]
pub enum StackFrameKind {
    Compiled,
    /// Compiled into the next frame.
    Inlined,
    Python,
    /// A function of the host, such as one of MPI.
    Host,
}

impl StackFrame {
    pub fn host(function: &str) -> Self {
        Self {
            function: function.to_owned(),
            file: String::new(),
            line: 0,
            kind: StackFrameKind::Host,
        }
    }

    /// `file:line`, as far as they are known.
    pub fn location(&self) -> Option<String> {
        match (self.file.as_str(), self.line) {
            ("", _) => None,
            (file, 0) => Some(file.to_owned()),
            (file, line) => Some(format!("{file}:{line}")),
        }
    }
}

/// The stacks of one node's calls.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
pub struct NodeStacks {
    pub frames: Vec<StackFrame>,
    pub threads: Vec<InspectedThread>,
    /// The threads that did not fit into the message.
    pub omitted: u64,
    /// Whether the call that is the subject is queued or running on this node.
    pub is_subject_live: bool,
}

/// A thread, or a call that has none, such as a job or a queued call.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct InspectedThread {
    pub call: CallId,
    /// As `user/name`.
    pub function: String,
    pub node: NodeId,
    pub rank: Option<u32>,
    /// The attempt of the rank's job.
    pub attempt: u32,
    /// Set if the call has several threads. The main thread is 0.
    pub thread: Option<u32>,
    /// Whether the call has failed or was aborted here.
    pub is_final: bool,
    /// Such as `running` or `blocked in MPI_Recv`.
    pub activity: String,
    /// What only this thread waits for, such as a peer and a tag.
    pub detail: String,
    /// Indices of frames, innermost first.
    pub stack: Vec<u32>,
}

/// Starts or continues a profile, and takes its samples so far.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct ProfileRequest {
    /// Distinguishes profiles of the same subject.
    pub id: u128,
    pub subject: InspectionSubject,
    /// The user whose limit the profile counts towards.
    pub owner: String,
    /// Whether sampling ends with this request.
    pub is_last: bool,
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
pub struct NodeProfile {
    pub frames: Vec<StackFrame>,
    pub stacks: Vec<SampledStack>,
    /// Why the node cannot sample, if it cannot.
    pub error: Option<String>,
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct SampledStack {
    /// As `user/name`.
    pub function: String,
    /// Indices of frames, innermost first. It is empty for the stacks that exceeded a limit.
    pub stack: Vec<u32>,
    pub is_wait: bool,
    pub microseconds: u64,
}

/// Numbers the frames of a response, and keeps that response within one message.
#[derive(Default)]
pub struct FrameNumbering {
    numbers: HashMap<StackFrame, u32>,
    frames: Vec<StackFrame>,
    bytes: usize,
}

impl FrameNumbering {
    /// Leaves a margin for the summaries of what does not fit.
    const MAX_BYTES: usize = MAX_ARCHIVE_BYTES * 3 / 4;
    /// More than the fixed size of a frame, a thread or a sample.
    const ITEM_BYTES: usize = 96;

    /// Adds a stack whose item has `text_bytes` of other text. Returns `None` if it does not fit.
    pub fn add(&mut self, stack: &[StackFrame], text_bytes: usize) -> Option<Vec<u32>> {
        let new = stack.iter().filter(|frame| !self.numbers.contains_key(frame));
        let new = new.collect::<HashSet<_>>().into_iter();
        let frame_bytes = new.map(|it| it.function.len() + it.file.len() + Self::ITEM_BYTES / 4);
        let bytes = frame_bytes.sum::<usize>() + 4 * stack.len() + text_bytes + Self::ITEM_BYTES;
        if self.bytes + bytes > Self::MAX_BYTES {
            return None;
        }
        self.bytes += bytes;
        Some(stack.iter().map(|frame| self.number(frame)).collect())
    }

    pub fn into_frames(self) -> Vec<StackFrame> {
        self.frames
    }

    fn number(&mut self, frame: &StackFrame) -> u32 {
        if let Some(number) = self.numbers.get(frame) {
            return *number;
        }
        let number = self.frames.len() as u32;
        self.frames.push(frame.clone());
        self.numbers.insert(frame.clone(), number);
        number
    }
}

/// The frames of a stack. Invalid indices, which only a faulty peer sends, are skipped.
pub fn resolve_frames(frames: &[StackFrame], stack: &[u32]) -> Vec<StackFrame> {
    stack.iter().filter_map(|index| frames.get(*index as usize)).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_at_its_limit_fits_into_a_message() {
        for name_bytes in [1, 9, 1000] {
            let mut numbering = FrameNumbering::default();
            let threads = (0..).map_while(|n: u32| {
                let frame = StackFrame::host(&format!("{n:0name_bytes$}"));
                Some(InspectedThread {
                    call: CallId(0),
                    function: String::new(),
                    node: NodeId(1),
                    rank: Some(n),
                    attempt: 0,
                    thread: Some(n),
                    is_final: false,
                    activity: String::new(),
                    detail: String::new(),
                    stack: numbering.add(&[frame, StackFrame::host("main")], 0)?,
                })
            });
            let threads = threads.collect();
            let stacks =
                NodeStacks { frames: numbering.into_frames(), threads, ..NodeStacks::default() };
            let size = crate::encode(&stacks).len();
            assert!((MAX_ARCHIVE_BYTES / 2..MAX_ARCHIVE_BYTES).contains(&size), "{size}");
        }
    }
}
