//! Finds the calls that need no safepoint.
//!
//! A function is *short* if it is not recursive, calls only short functions, and has at most
//! [`SHORT_FUNCTION_COST`] instructions together with them.

use std::sync::OnceLock;

use wasmparser::{FunctionBody, Operator, Result};

use crate::control::{Callee, callee, is_tail_call};

const SHORT_FUNCTION_COST: u32 = 256;

/// The cost of calling each function, if it is short.
pub struct CallCosts<'a> {
    imported: u32,
    bodies: &'a [FunctionBody<'a>],
    short: Vec<Option<u32>>,
    /// Computed on demand.
    has_tail_call: Vec<OnceLock<bool>>,
}

impl<'a> CallCosts<'a> {
    pub fn new(imported: u32, bodies: &'a [FunctionBody<'a>]) -> Result<Self> {
        // A function is resolved after all its callees, so one in a cycle never is.
        let mut costs = vec![0; bodies.len()];
        let mut unresolved_calls = vec![0; bodies.len()];
        let mut callers = vec![Vec::new(); bodies.len()];
        let mut ready = Vec::new();
        for (function, body) in bodies.iter().enumerate() {
            let Some((cost, callees)) = summarize(body, imported)? else { continue };
            (costs[function], unresolved_calls[function]) = (cost, callees.len());
            ready.extend(callees.is_empty().then_some(function));
            callees.into_iter().for_each(|callee| callers[callee].push(function));
        }
        let mut short = vec![None; bodies.len()];
        while let Some(function) = ready.pop() {
            if costs[function] > SHORT_FUNCTION_COST {
                continue;
            }
            short[function] = Some(costs[function]);
            for &caller in &callers[function] {
                costs[caller] += costs[function];
                unresolved_calls[caller] -= 1;
                ready.extend((unresolved_calls[caller] == 0).then_some(caller));
            }
        }
        Ok(Self { imported, bodies, short, has_tail_call: vec![OnceLock::new(); bodies.len()] })
    }

    /// The cost of an instruction, or `None` if it is a call that needs a safepoint.
    pub fn of(&self, instruction: &Operator<'_>) -> Option<u32> {
        match callee(instruction, self.imported) {
            // It generates no code, and a jump table is preceded by one for each of its targets.
            None if matches!(instruction, Operator::Block { .. }) => Some(0),
            None => Some(1),
            Some(Callee::Unknown) => None,
            Some(Callee::Defined(function)) => match self.short[function] {
                Some(cost) => Some(1 + cost),
                // The callee takes this function's place, and has a safepoint before its own calls.
                None => (is_tail_call(instruction) && !self.has_tail_call(function)).then_some(1),
            },
        }
    }

    fn has_tail_call(&self, function: usize) -> bool {
        *self.has_tail_call[function].get_or_init(|| {
            let reader = self.bodies[function].get_operators_reader();
            let is_tail_call = |it: Result<Operator<'_>>| it.map_or(true, |it| is_tail_call(&it));
            reader.map_or(true, |reader| reader.into_iter().any(is_tail_call))
        })
    }
}

/// The size and the callees of a function, or `None` if it cannot be short.
fn summarize(body: &FunctionBody<'_>, imported: u32) -> Result<Option<(u32, Vec<usize>)>> {
    let (mut cost, mut callees) = (0, Vec::new());
    for instruction in body.get_operators_reader()? {
        cost += 1;
        match callee(&instruction?, imported) {
            Some(Callee::Defined(function)) => callees.push(function),
            Some(Callee::Unknown) => return Ok(None),
            None => {}
        }
        if cost > SHORT_FUNCTION_COST {
            return Ok(None);
        }
    }
    Ok(Some((cost, callees)))
}
