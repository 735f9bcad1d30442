//! JSON types for the profiles of calls. Fields are only ever added.

use std::collections::{BTreeSet, HashMap};

use faasm_types::id::NodeId;
use faasm_wire::inspection::NodeProfile;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::stacks::{StackFrameView, silent_nodes};

/// Where some calls have spent their time, summed over their threads and nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ProfileView {
    /// The frames to which the stacks refer.
    pub frames: Vec<StackFrameView>,
    /// The sampled stacks, the one with the most time first.
    pub stacks: Vec<ProfileStackView>,
    /// The nodes that did not respond, or that run a release without profiles.
    pub silent: Vec<String>,
    /// Why nodes could not take samples.
    pub errors: Vec<String>,
}

/// The samples with one stack.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ProfileStackView {
    /// The function that was called, as `user/name`.
    pub function: String,
    /// Indices into `frames`, innermost first.
    pub frames: Vec<u32>,
    /// Whether the threads were blocked. Otherwise the time is CPU time.
    pub waiting: bool,
    /// The estimated time.
    pub microseconds: u64,
}

/// Merges the profiles of several nodes or periods.
#[derive(Default)]
pub struct ProfileMerger {
    frames: Vec<StackFrameView>,
    numbers: HashMap<StackFrameView, u32>,
    microseconds: HashMap<(String, bool, Vec<u32>), u64>,
    silent: BTreeSet<String>,
    errors: BTreeSet<String>,
}

impl ProfileMerger {
    /// Adds the samples of the functions that `is_visible` accepts.
    pub fn add_nodes(
        &mut self,
        responses: Vec<(NodeId, Option<NodeProfile>)>,
        is_visible: impl Fn(&str) -> bool,
    ) {
        self.silent.extend(silent_nodes(&responses));
        for (node, profile) in responses {
            let NodeProfile { frames, stacks, error } = profile.unwrap_or_default();
            let stacks = stacks.into_iter().filter(|it| is_visible(&it.function));
            let stacks = stacks.map(|it| ProfileStackView {
                function: it.function,
                frames: it.stack,
                waiting: it.is_wait,
                microseconds: it.microseconds,
            });
            self.add(ProfileView {
                frames: frames.into_iter().map(StackFrameView::from).collect(),
                stacks: stacks.collect(),
                silent: Vec::new(),
                errors: Vec::from_iter(error.map(|error| format!("{node}: {error}"))),
            });
        }
    }

    /// Only the frames that a stack uses are kept.
    pub fn add(&mut self, part: ProfileView) {
        self.silent.extend(part.silent);
        self.errors.extend(part.errors);
        for stack in part.stacks {
            let frames = stack.frames.iter().filter_map(|index| part.frames.get(*index as usize));
            let frames = frames.map(|frame| self.number(frame)).collect();
            let total =
                self.microseconds.entry((stack.function, stack.waiting, frames)).or_default();
            *total = total.saturating_add(stack.microseconds);
        }
    }

    pub fn finish(self) -> ProfileView {
        let mut sorted = Vec::from_iter(self.microseconds);
        sorted.sort_by(|a, b| b.1.cmp(&a.1).then_with(|| a.0.cmp(&b.0)));
        let stacks = sorted.into_iter().map(|((function, waiting, frames), microseconds)| {
            ProfileStackView { function, frames, waiting, microseconds }
        });
        ProfileView {
            frames: self.frames,
            stacks: stacks.collect(),
            silent: Vec::from_iter(self.silent),
            errors: Vec::from_iter(self.errors),
        }
    }

    fn number(&mut self, frame: &StackFrameView) -> u32 {
        if let Some(number) = self.numbers.get(frame) {
            return *number;
        }
        let number = self.frames.len() as u32;
        self.frames.push(frame.clone());
        self.numbers.insert(frame.clone(), number);
        number
    }
}

impl ProfileView {
    /// The frames of a stack, innermost first.
    pub fn frames_of<'a>(
        &'a self,
        stack: &'a ProfileStackView,
    ) -> impl DoubleEndedIterator<Item = &'a StackFrameView> + Clone {
        stack.frames.iter().filter_map(|index| self.frames.get(*index as usize))
    }
}
