//! Bridges calls to functions whose declaration differs from their definition, as in C without
//! headers. The toolchain redirects such a call to a stub that traps, and the bridge replaces the
//! stub's body.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::ops::Bound;

use wasm_encoder::Function;
use wasmparser::Operator;

use crate::editor::ModuleEditor;
use crate::error::Result;
use crate::index::ModuleIndex;
use crate::signature::Signature;

/// The name of the function that a trapping stub stands in for. The linker generates stubs for
/// mismatches between files, and the compiler for mismatches within a file.
fn stub_target(name: &str) -> Option<&str> {
    let within_file = || Some(name.strip_prefix(".L")?.rsplit_once("_bitcast_invalid")?.0);
    name.strip_prefix("signature_mismatch:").or_else(within_file)
}

/// Replaces the stubs with bridges. A stub whose call cannot work still traps, under a name that
/// states both signatures. Returns `None` if there are no stubs or the module has GC types.
pub fn bridge_direct_calls(module: &ModuleIndex<'_>) -> Result<Option<Vec<u8>>> {
    let stubs = find_stubs(module);
    if stubs.is_empty() || module.has_gc_types {
        return Ok(None);
    }
    let results_used = functions_with_used_results(module)?;
    let mut editor = ModuleEditor::new(module);
    editor.strip_debug_information();
    for (stub, (name, target)) in stubs {
        let signatures = module.signature_of(stub).zip(module.signature_of(target));
        let Some((caller, callee)) = signatures else { continue };
        if caller.can_call(callee, results_used.contains(&stub)) {
            editor.replace_body(stub, bridge(caller, callee, target).into());
        } else {
            editor.rename(stub, format!("`{name}`, which has type {callee}, called as {caller}"));
        }
    }
    editor.finish().map(Some)
}

/// Maps each stub to the name and index of its target.
fn find_stubs<'a>(module: &ModuleIndex<'a>) -> BTreeMap<u32, (&'a str, u32)> {
    let mut by_name: BTreeMap<String, BTreeSet<u32>> = BTreeMap::new();
    for (function, name) in &module.names {
        by_name.entry((*name).to_owned()).or_default().insert(*function);
    }
    let exported = module.exported_functions();
    let resolve = |(stub, name): (&u32, &&'a str)| {
        let name = stub_target(name)?;
        // A static function is not exported. The compiler puts its stubs after it, at the end of
        // the same file.
        let unexported = || {
            let candidates = by_name.get(name).or_else(|| find_mangled(&by_name, name))?;
            candidates.range(..*stub).next_back().or(candidates.first())
        };
        Some((*stub, (name, *exported.get(name).or_else(unexported)?)))
    };
    module.names.iter().filter_map(resolve).collect()
}

/// Finds a C++ function that is static or in an anonymous namespace, unless it is overloaded. The
/// linker demangles the names of functions, but not those of stubs.
fn find_mangled<'a, T>(by_name: &'a BTreeMap<String, T>, mangled: &str) -> Option<&'a T> {
    let (scope, rest) = match mangled.strip_prefix("_ZN12_GLOBAL__N_1") {
        Some(rest) => ("(anonymous namespace)::", rest),
        None => ("", mangled.strip_prefix("_ZL")?),
    };
    let (length, rest) = rest.split_at(rest.find(|c: char| !c.is_ascii_digit())?);
    let prefix = format!("{scope}{}(", rest.get(..length.parse().ok()?)?);
    let from = by_name.range::<str, _>((Bound::Included(prefix.as_str()), Bound::Unbounded));
    let mut overloads = from.take_while(|(name, _)| name.starts_with(&prefix));
    let (_, found) = overloads.next()?;
    overloads.next().is_none().then_some(found)
}

/// The functions whose result some caller may read.
fn functions_with_used_results(module: &ModuleIndex<'_>) -> Result<HashSet<u32>> {
    let mut used: HashSet<u32> = module.table_functions.iter().map(|it| it.function).collect();
    for body in &module.bodies {
        let mut just_called = None;
        for operator in body.get_operators_reader()? {
            let operator = operator?;
            used.extend(just_called.take().filter(|_| !matches!(operator, Operator::Drop)));
            match operator {
                Operator::Call { function_index } => just_called = Some(function_index),
                Operator::ReturnCall { function_index } => {
                    used.insert(function_index);
                }
                _ => {}
            }
        }
    }
    Ok(used)
}

/// Builds a function of type `caller` that calls `target`.
fn bridge(caller: &Signature, callee: &Signature, target: u32) -> Function {
    let mut body = Function::new([]);
    let code = &mut body.instructions();
    caller.forward_arguments(&callee.params, code);
    code.call(target);
    match (callee.result, caller.result) {
        (Some(from), Some(to)) if from.register() == to.register() => from.convert(to, code),
        (_, Some(to)) => to.zero(code),
        (_, None) => {}
    }
    // This discards an unused result.
    code.return_().end();
    body
}
