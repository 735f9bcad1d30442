//! Finds the calls during which a program may stop.

use wasmparser::{ExternalKind, Import, Operator};

use super::{ANYWHERE_EXPORT, POLL_IMPORT, POLL_MODULE};
use crate::error::{Result, RewriteError};
use crate::index::ModuleIndex;

/// Where a program can stop, in addition to its MPI calls and its waits for other threads.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub enum PollScope {
    /// Nowhere. Version 0.4 can run the result.
    #[default]
    None,
    /// In functions that may stop anyway, in the outermost loops that contain a loop or a call.
    OuterLoops,
    /// In all functions, in the outermost loops and in those that contain a loop. Also in sleeps.
    Anywhere,
}

/// Whether the host may unwind the stack from this import.
pub fn is_stop_point(import: &Import<'_>, has_threads: bool, is_anywhere: bool) -> bool {
    match (import.module, import.name) {
        ("env", name) => {
            let name = name.strip_prefix('P').unwrap_or(name);
            let function = name.strip_prefix("MPI_").or_else(|| name.strip_prefix("MPIX_"));
            function.is_some_and(|it| !["Wtime", "Wtick"].contains(&it))
        }
        ("faasm", "futex_wait") | ("wasi_snapshot_preview1", "sched_yield") => has_threads,
        ("wasi_snapshot_preview1", "poll_oneoff") => is_anywhere,
        (POLL_MODULE, POLL_IMPORT) => true,
        _ => false,
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum SiteKind {
    StopPoint,
    Direct,
    Indirect,
}

pub struct StopAnalysis {
    /// Whether each function may stop. An additional last entry stands for all indirect calls. Their
    /// types rule nothing out, because bridges allow calls of the wrong type.
    may_stop: Vec<bool>,
    imported_functions: u32,
    has_threads: bool,
}

impl StopAnalysis {
    pub fn new(module: &ModuleIndex<'_>) -> Result<Self> {
        let (table, has_threads) = (module.functions.len(), module.imports_shared_memory());
        let is_anywhere = module.export(ANYWHERE_EXPORT, ExternalKind::Global).is_some();
        let mut callers = vec![Vec::new(); table + 1];
        let imports =
            module.function_imports().filter(|(_, it)| is_stop_point(it, has_threads, is_anywhere));
        let mut worklist: Vec<_> = imports.map(|(function, _)| function as usize).collect();
        let mut tail_callees = Vec::new();
        module.table_functions.iter().for_each(|it| callers[it.function as usize].push(table));
        for (function, body) in module.defined_functions() {
            let function = function as usize;
            for instruction in body.get_operators_reader()? {
                match instruction? {
                    Operator::Call { function_index } => {
                        callers[function_index as usize].push(function);
                    }
                    Operator::CallIndirect { .. } => callers[table].push(function),
                    Operator::ReturnCall { function_index } => {
                        tail_callees.push(function_index as usize);
                    }
                    Operator::ReturnCallIndirect { .. } => tail_callees.push(table),
                    Operator::CallRef { .. } | Operator::ReturnCallRef { .. } => {
                        return Err(RewriteError::NotResumable("calls a function reference"));
                    }
                    other if has_threads && is_wait(&other) => worklist.push(function),
                    _ => {}
                }
            }
        }
        let mut may_stop = vec![false; table + 1];
        while let Some(function) = worklist.pop() {
            may_stop[function] = true;
            worklist.append(&mut callers[function]);
        }
        if tail_callees.iter().any(|callee| may_stop[*callee]) {
            return Err(RewriteError::NotResumable(
                "makes tail calls; build it without -mtail-call",
            ));
        }
        Ok(Self { may_stop, imported_functions: module.imported_functions, has_threads })
    }

    pub fn may_stop(&self, function: u32) -> bool {
        self.may_stop[function as usize]
    }

    /// Returns `None` if the instruction is not a site.
    pub fn site(&self, instruction: &Operator<'_>) -> Option<SiteKind> {
        match *instruction {
            Operator::Call { function_index } if self.may_stop(function_index) => {
                let is_import = function_index < self.imported_functions;
                Some(if is_import { SiteKind::StopPoint } else { SiteKind::Direct })
            }
            Operator::CallIndirect { .. } => self.may_stop.last()?.then_some(SiteKind::Indirect),
            _ => (self.has_threads && is_wait(instruction)).then_some(SiteKind::StopPoint),
        }
    }
}

fn is_wait(instruction: &Operator<'_>) -> bool {
    matches!(instruction, Operator::MemoryAtomicWait32 { .. } | Operator::MemoryAtomicWait64 { .. })
}
