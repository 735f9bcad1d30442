//! Checks that the operations on one value are linearizable, and that a rejected one has no effect.
//!
//! This is Lowe's just-in-time algorithm. It keeps every state that the value may be in, each with
//! the pending operations that have already taken effect. An operation takes effect as late as
//! possible: when it returns, or when another one can only be explained by it.

use std::collections::{BTreeMap, BTreeSet};

use super::model::{ModelOp, ModelOutput, ModelState};

pub type OpId = u64;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OpOutcome {
    Returned(ModelOutput),
    NoEffect,
    /// A write has either taken effect by now, or never will.
    Fenced,
    /// A write may take effect at any later time.
    Indeterminate,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Configuration {
    linearized: BTreeMap<OpId, ModelOutput>,
    state: ModelState,
}

#[derive(Debug)]
pub struct ValueHistory {
    pending: BTreeMap<OpId, ModelOp>,
    indeterminate: BTreeSet<OpId>,
    possible: BTreeSet<Configuration>,
}

impl Default for ValueHistory {
    fn default() -> Self {
        let possible = BTreeSet::from([Configuration::default()]);
        Self { pending: BTreeMap::new(), indeterminate: BTreeSet::new(), possible }
    }
}

impl ValueHistory {
    /// The operations that are in flight or indeterminate. The cost grows with their factorial.
    pub fn pending(&self) -> usize {
        self.pending.len()
    }

    pub fn indeterminate(&self) -> usize {
        self.indeterminate.len()
    }

    pub fn invoke(&mut self, id: OpId, op: ModelOp) {
        self.pending.insert(id, op);
    }

    /// Fails with the outputs that the operation could have had.
    pub fn complete(&mut self, id: OpId, outcome: OpOutcome) -> Result<(), BTreeSet<ModelOutput>> {
        let is_write = self.pending[&id].is_write();
        if outcome == OpOutcome::Indeterminate && is_write {
            self.indeterminate.insert(id);
            return Ok(());
        }
        let candidates = match outcome {
            OpOutcome::Returned(_) => self.linearize(id),
            OpOutcome::Fenced => &self.linearize(id) | &self.possible,
            OpOutcome::NoEffect | OpOutcome::Indeterminate => std::mem::take(&mut self.possible),
        };
        self.pending.remove(&id);
        self.possible.clear();
        let mut others = BTreeSet::new();
        for mut candidate in candidates {
            match (candidate.linearized.remove(&id), outcome) {
                (Some(output), OpOutcome::Returned(returned)) if output != returned => {
                    others.insert(output)
                }
                (Some(output), OpOutcome::NoEffect) if is_write => others.insert(output),
                _ => self.possible.insert(candidate),
            };
        }
        self.close_observed_writes();
        if self.possible.is_empty() { Err(others) } else { Ok(()) }
    }

    /// All configurations in which `id` has taken effect, after any of the other pending operations.
    fn linearize(&self, id: OpId) -> BTreeSet<Configuration> {
        let mut seen = self.possible.clone();
        let mut stack: Vec<Configuration> = seen.iter().cloned().collect();
        while let Some(before) = stack.pop() {
            if before.linearized.contains_key(&id) {
                continue;
            }
            for (next, op) in
                self.pending.iter().filter(|(it, _)| !before.linearized.contains_key(it))
            {
                let (state, output) = op.apply(&before.state);
                let mut after = Configuration { linearized: before.linearized.clone(), state };
                after.linearized.insert(*next, output);
                if seen.insert(after.clone()) {
                    stack.push(after);
                }
            }
        }
        seen.retain(|configuration| configuration.linearized.contains_key(&id));
        seen
    }

    /// Forgets the indeterminate writes that have certainly taken effect.
    fn close_observed_writes(&mut self) {
        let is_observed = |id: &OpId| self.possible.iter().all(|it| it.linearized.contains_key(id));
        for id in self.indeterminate.extract_if(.., is_observed).collect::<Vec<_>>() {
            self.pending.remove(&id);
            let without = |mut configuration: Configuration| {
                configuration.linearized.remove(&id);
                configuration
            };
            self.possible = std::mem::take(&mut self.possible).into_iter().map(without).collect();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Completes a creation of 7 bytes with `outcome`, and returns which of two stats are accepted.
    fn stats_after(outcome: OpOutcome, stats: [ModelOutput; 2]) -> bool {
        let mut history = ValueHistory::default();
        history.invoke(0, ModelOp::Create { len: 7 });
        history.complete(0, outcome).unwrap();
        stats.into_iter().all(|output| {
            history.invoke(1, ModelOp::Stat);
            history.complete(1, OpOutcome::Returned(output)).is_ok()
        })
    }

    #[test]
    fn a_write_is_visible_from_some_time_on_unless_it_was_rejected() {
        let (old, new) = (ModelOutput::Missing, ModelOutput::Len(7));
        let accepted = |outcome| {
            [[old, old], [old, new], [new, old], [new, new]]
                .map(|stats| stats_after(outcome, stats))
        };
        assert_eq!(accepted(OpOutcome::Returned(new)), [false, false, false, true]);
        assert_eq!(accepted(OpOutcome::NoEffect), [true, false, false, false]);
        assert_eq!(accepted(OpOutcome::Fenced), [true, false, false, true]);
        assert_eq!(accepted(OpOutcome::Indeterminate), [true, true, false, true]);
    }
}
