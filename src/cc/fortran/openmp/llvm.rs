//! Repairs the LLVM IR that flang generates for OpenMP.

use std::collections::BTreeSet;

use super::super::ir::syntax::{Call, Function, Module, derived_symbol, tokens};
use crate::abi::Abi;

const THREADPRIVATE: &str = "@__kmpc_threadprivate_cached";
/// The functions that get 64-bit constants for `size_t`, and the indices of those arguments.
const SIZES: [(&str, &[usize]); 4] = [
    ("@__atomic_compare_exchange", &[0]),
    ("@__kmpc_copyprivate", &[2]),
    ("@__kmpc_omp_task_alloc", &[3, 4]),
    ("@__kmpc_omp_target_task_alloc", &[3, 4]),
];
/// The index of the task's function among the arguments that allocate a task.
const TASK_ENTRY: usize = 5;

pub fn repair_ir(text: &str, abi: Abi) -> String {
    let size_type = abi.size_type();
    let mut module = Module::parse(text);
    let (mut variables, mut entries) = (BTreeSet::new(), BTreeSet::new());
    for line in module.lines_mut() {
        if line.contains(" @__")
            && let Some(adapted) = adapt_call(line, size_type, &mut variables, &mut entries)
        {
            *line = adapted;
        }
    }
    // Tasks add this attribute, which would hide `malloc` from the translation.
    for line in module.declarations_mut() {
        *line = line.replace("noalias ptr @malloc(", "ptr @malloc(");
    }
    // Flang declares all accesses in a `simd` loop independent, even those to private and reduction
    // variables. Without that, LLVM vectorizes the loop only where it can prove or test that.
    for line in module.globals.iter_mut().filter(|line| line.starts_with('!')) {
        *line = line.replace("\"llvm.loop.parallel_accesses\"", "\"faasm.ignored\"");
    }
    for variable in variables {
        let internal = format!("{variable} = internal ");
        let is_internal = module.globals.iter().any(|line| line.starts_with(&internal));
        let linkage = if is_internal { "internal" } else { "weak" };
        let [initial, copy] = ["initial", "copy"].map(|it| derived_symbol(&variable, it));
        module.globals.push(format!("{initial} = {linkage} global ptr null"));
        module.globals.push(format!("{copy} = {linkage} thread_local global ptr null"));
    }
    for function in &mut module.functions {
        if entries.contains(&function.name) {
            module.globals.push(task_entry(function));
        }
        correct_atomic_sizes(function, size_type);
        unshare_temporaries(function, size_type);
        hoist_stack_slots(function);
    }
    module.to_string()
}

/// Adapts a call or a declaration, and collects the `threadprivate` variables and tasks' functions.
fn adapt_call(
    line: &str,
    size_type: &str,
    variables: &mut BTreeSet<String>,
    entries: &mut BTreeSet<String>,
) -> Option<String> {
    let tokens = tokens(line);
    let mut call = Call::parse(&tokens)?;
    let mut arguments: Vec<_> = call.arguments.iter().map(|it| it.join(" ")).collect();
    if call.callee == THREADPRIVATE {
        call.callee = "@_FortranFaasmThreadprivate";
        arguments = vec![format!("ptr, {size_type}, ptr, ptr")];
        if let [_, _, [_, variable], [_, size], _] = call.arguments[..] {
            let [initial, copy] = ["initial", "copy"].map(|it| derived_symbol(variable, it));
            arguments =
                vec![format!("ptr {variable}, {size_type} {size}, ptr {initial}, ptr {copy}")];
            variables.insert((*variable).to_owned());
        }
    } else {
        for &index in SIZES.iter().find(|it| it.0 == call.callee)?.1 {
            arguments[index] = arguments.get(index)?.replacen("i64", size_type, 1);
        }
        if let Some(["ptr", entry]) = call.arguments.get(TASK_ENTRY) {
            arguments[TASK_ENTRY] = format!("ptr {}", derived_symbol(entry, "entry"));
            entries.insert((*entry).to_owned());
        }
    }
    Some(call.rewritten(&call.prefix.join(" "), &arguments))
}

/// A function with exactly the type that the runtime calls.
fn task_entry(Function { name, header, .. }: &Function) -> String {
    let has_data = Call::parse(&tokens(header)).is_some_and(|it| it.arguments.len() > 1);
    let (entry, data) = (derived_symbol(name, "entry"), if has_data { ", ptr %data" } else { "" });
    format!(
        "define internal i32 {entry}(i32 %thread, ptr %data) {{\n\
         call void {name}(i32 %thread{data})\nret i32 0\n}}"
    )
}

/// To update a complex number atomically, flang passes the size of a pointer. After each such call,
/// it loads the number from the buffer.
fn correct_atomic_sizes(function: &mut Function, size_type: &str) {
    for at in 1..function.body.len() {
        if function.body[at - 1].contains(" @__atomic_")
            && let Some((start, arguments)) = function.body[at - 1].split_once('(')
            && let Some((_, rest)) = arguments.split_once(',')
            && let Some((_, load)) = function.body[at].split_once(" = load ")
            && let Some((number, buffer)) = load.split_once(", ptr %")
            && buffer.contains("atomic.temp")
        {
            let end = format!("getelementptr ({number}, ptr null, i32 1)");
            let size = format!("{size_type} ptrtoint (ptr {end} to {size_type})");
            function.body[at - 1] = format!("{start}({size},{rest}");
        }
    }
}

/// Flang puts the list for `depend`, and the buffer for an atomic write of a complex number, outside
/// the enclosing regions, where threads share them.
fn unshare_temporaries(function: &mut Function, size_type: &str) {
    let store = format!("@__atomic_store({size_type} ");
    let temporary = |line: &String| {
        if let Some((_, arguments)) = line.split_once(&store) {
            let mut arguments = arguments.split(", ");
            let (size, buffer) = (arguments.next()?, arguments.nth(1)?.strip_prefix("ptr ")?);
            return Some((format!("  {buffer} = "), format!("[{size} x i8]")));
        }
        let (_, rest) = line.split_once("getelementptr inbounds [")?;
        let (length, rest) = rest.split_once(" x %struct.kmp_dep_info], ptr ")?;
        let list = rest.split(',').next()?;
        Some((format!("  {list} = "), format!("[{length} x %struct.kmp_dep_info]")))
    };
    for (start, content) in function.body.iter().filter_map(temporary).collect::<BTreeSet<_>>() {
        for line in function.body.iter_mut().filter(|line| line.starts_with(&start)) {
            *line = format!("{start}alloca {content}, align 16");
        }
    }
}

/// Flang allocates some slots where their construct begins, so a loop around it exhausts the stack.
fn hoist_stack_slots(function: &mut Function) {
    let mut slots = Vec::new();
    let is_branch = |line: &String| line.starts_with("  br ") || line.starts_with("  switch ");
    let Some(entry_end) = function.body.iter().position(is_branch) else { return };
    for line in &mut function.body[entry_end..] {
        if let Some((value, operands)) = line.split_once(" = alloca ")
            && !operands.contains("i64 %")
            && !operands.contains("i32 %")
        {
            // Numbered values must stay in order.
            let slot = format!("%slot.{}", slots.len());
            slots.push(format!("  {slot} = alloca {operands}"));
            *line = format!("{value} = bitcast ptr {slot} to ptr");
        }
    }
    function.body.splice(entry_end..entry_end, slots);
}
