//! Adds stop points to the heads of loops, so that a rank can be saved while it computes.
//!
//! A *poll* tests a global, and calls the host if that is set. It makes its loop a region with a site,
//! which slows a short loop down by half, so most loops get none.

use std::collections::BTreeSet;

use wasm_encoder::{BlockType, EntityType, ExportKind, InstructionSink};
use wasmparser::{FunctionBody, Operator};

use super::sites::{PollScope, StopAnalysis};
use super::{ANYWHERE_EXPORT, POLL_EXPORT, POLL_IMPORT, POLL_MODULE};
use crate::editor::{ModuleEditor, Renumbering};
use crate::error::Result;
use crate::index::ModuleIndex;

/// A loop that is open during the scan of a function.
struct OpenLoop {
    /// The offset of its first inner instruction.
    head: usize,
    has_loop: bool,
    has_call: bool,
    /// A block with parameters cannot contain a site.
    can_stop: bool,
}

pub fn add_polls(module: &ModuleIndex<'_>, scope: PollScope) -> Result<Option<Vec<u8>>> {
    module.reject_imports_from(POLL_MODULE)?;
    if scope == PollScope::None {
        return Ok(None);
    }
    let stops = StopAnalysis::new(module)?;
    let mut heads = BTreeSet::new();
    for (function, body) in module.defined_functions() {
        if scope == PollScope::Anywhere || stops.may_stop(function) {
            heads.extend(polled_loops(module, body, scope)?);
        }
    }
    let poll = module.imported_functions;
    let renumbering = Renumbering { index: poll, count: 1 };
    let mut editor = ModuleEditor::new(module);
    editor.renumber(renumbering);
    let ty = editor.add_type(&[], &[]);
    editor.add_import(POLL_MODULE, POLL_IMPORT, EntityType::Function(ty));
    let is_requested = editor.add_exported_global(POLL_EXPORT, 0);
    if scope == PollScope::Anywhere {
        editor.add_export(ANYWHERE_EXPORT, ExportKind::Global, is_requested);
    }
    editor.patch_code(|instruction, at, patch| {
        if heads.contains(&at.start) {
            let mut code = InstructionSink::new(patch.replace(at.start..at.start)?);
            code.global_get(is_requested).if_(BlockType::Empty).call(poll).end();
        }
        patch.renumber(instruction, at.start, |it| renumbering.apply(it))
    })?;
    editor.finish().map(Some)
}

/// Returns the offset of the first inner instruction of each loop that gets a poll.
fn polled_loops(
    module: &ModuleIndex<'_>,
    body: &FunctionBody<'_>,
    scope: PollScope,
) -> Result<Vec<usize>> {
    let mut reader = body.get_operators_reader()?;
    let mut heads = Vec::new();
    let mut loops: Vec<OpenLoop> = Vec::new();
    // For each open block, whether it is a loop, and whether it can contain a site.
    let mut blocks: Vec<(bool, bool)> = Vec::new();
    while !reader.eof() {
        let (ty, is_loop) = match reader.read()? {
            Operator::Loop { blockty } => (blockty, true),
            Operator::Block { blockty } | Operator::If { blockty } => (blockty, false),
            Operator::TryTable { try_table } => (try_table.ty, false),
            Operator::Call { .. } | Operator::CallIndirect { .. } => {
                loops.last_mut().into_iter().for_each(|open| open.has_call = true);
                continue;
            }
            Operator::End => {
                if let Some((true, _)) = blocks.pop() {
                    let closed = loops.pop().expect("each open loop is listed");
                    heads.extend(closed.is_polled(scope, loops.is_empty()).then_some(closed.head));
                }
                continue;
            }
            _ => continue,
        };
        let has_parameters = match ty {
            wasmparser::BlockType::FuncType(ty) => !module.parameters(ty)?.is_empty(),
            _ => false,
        };
        let can_stop = !has_parameters && blocks.last().is_none_or(|(_, can_stop)| *can_stop);
        blocks.push((is_loop, can_stop));
        if is_loop {
            loops.last_mut().into_iter().for_each(|open| open.has_loop = true);
            let head = reader.original_position();
            loops.push(OpenLoop { head, has_loop: false, has_call: false, can_stop });
        }
    }
    Ok(heads)
}

impl OpenLoop {
    fn is_polled(&self, scope: PollScope, is_outermost: bool) -> bool {
        let is_selected = match scope {
            PollScope::None => false,
            PollScope::OuterLoops => is_outermost && (self.has_loop || self.has_call),
            PollScope::Anywhere => is_outermost || self.has_loop,
        };
        is_selected && self.can_stop
    }
}
