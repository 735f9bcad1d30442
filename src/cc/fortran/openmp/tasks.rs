//! Task reductions, and the variables that a task takes from the code that creates it.

use std::collections::BTreeSet;

use super::mlir::{self, Binding, Operation, enclosed};
use super::pass::RewriteContext;

/// Each task combines its own copy with the original, so the group has nothing to do.
pub fn remove_task_reduction(group: &mut Operation, _: &mut RewriteContext) -> Option<String> {
    for binding in group.take_bindings("task_reduction")? {
        group.rename(&binding.copy, &binding.original);
    }
    Some(String::new())
}

pub fn lower_in_reduction(task: &mut Operation, context: &mut RewriteContext) -> Option<String> {
    let (mut start, mut end) = (String::new(), String::new());
    for Binding { recipe, mut original, copy, value_type } in task.take_bindings("in_reduction")? {
        let (new, content) = (context.fresh(), enclosed(&value_type, "<")?);
        if content.starts_with("!fir.box<") {
            original = capture_descriptor(task, context, &original, content);
        }
        let reduction = context.reductions.get(recipe.trim_start_matches("byref "))?;
        let region = |code: &mut String, name, arguments: &[&str]| {
            let operations = &reduction.regions[reduction.region_index(name)?].operations;
            inline(code, operations, arguments, &format!("{new}.{name}"))
        };
        start += &format!("{copy} = fir.alloca {content} {{pinned}}\n");
        if recipe.starts_with("byref ") {
            region(&mut start, "init", &[&original, &copy])?;
            region(&mut end, "combiner", &[&original, &copy])?;
            if reduction.region_index("cleanup").is_some() {
                region(&mut end, "cleanup", &[&copy])?;
            }
        } else {
            let (total, part) = (format!("{new}.total"), format!("{new}.part"));
            start += &format!("{new} = fir.load {original} : {value_type}\n");
            let identity = region(&mut start, "init", &[&new])?;
            start += &format!("fir.store {identity} to {copy} : {value_type}\n");
            end += &format!("{total} = fir.load {original} : {value_type}\n");
            end += &format!("{part} = fir.load {copy} : {value_type}\n");
            let combined = region(&mut end, "combiner", &[&total, &part])?;
            end += &format!("fir.store {combined} to {original} : {value_type}\n");
        }
    }
    if !start.is_empty() {
        let call = |name| format!("fir.call @__omp_flang_{name}() : () -> ()\n");
        task.prepend(&(call("begin_reduction") + &start));
        task.append(&(call("begin_combine") + &end + &call("end_combine")));
    }
    Some(String::new())
}

/// Appends the code of a region with one block, and returns the value that it yields, if any.
fn inline(
    code: &mut String,
    region: &[Operation],
    arguments: &[&str],
    new: &str,
) -> Option<String> {
    let [label, body @ .., exit] = region else { return None };
    let rename = |value: &str| match mlir::values(&label.line).position(|it| it == value) {
        Some(index) => arguments.get(index).map(|it| (*it).to_owned()),
        None => Some(format!("{new}.{}", &value[1..])),
    };
    *code += &mlir::renamed(&mlir::print(body), rename);
    let result = enclosed(&exit.line, "omp.yield(").unwrap_or_default().split(' ').next()?;
    Some(mlir::renamed(result, rename))
}

/// Gives a task its own copy of the descriptor at an address, and returns the copy's address.
fn capture_descriptor(
    task: &mut Operation,
    context: &mut RewriteContext,
    address: &str,
    descriptor: &str,
) -> String {
    let (copy, value_type) = (context.fresh(), format!("!fir.ref<{descriptor}>"));
    let recipe = format!("@{}.descriptor", &copy[1..]);
    context.globals.extend(mlir::parse(&format!(
        "omp.private {{type = firstprivate}} {recipe} : {descriptor} copy {{
         ^bb0(%original: {value_type}, %copy: {value_type}):
           %descriptor = fir.load %original : {value_type}
           fir.store %descriptor to %copy : {value_type}
           omp.yield(%copy : {value_type})
         }}"
    )));
    let binding = Binding { recipe, original: address.into(), copy, value_type };
    task.add_binding("private", &binding);
    binding.copy
}

/// A task must use the `threadprivate` variables of the thread that runs it. It also must not use
/// the descriptors of shared arrays on its creator's stack, because it may outlive them.
pub fn repair_captures(task: &mut Operation, context: &mut RewriteContext) -> Option<String> {
    let (body, mut before) = (mlir::print(task.body()), String::new());
    for value in mlir::values(&body).collect::<BTreeSet<_>>() {
        let Some(declare) = context.definition(value) else { continue };
        let new = context.fresh();
        let line = declare.line.replacen(value, &new, 1);
        let code = if let Some(code) = threadprivate(&declare, context, &new) {
            code
        } else if declare.name() != "hlfir.declare" {
            continue;
        } else if let Some(descriptor) = declared_descriptor(&line) {
            before += &format!(
                "{new}.slot = fir.alloca {descriptor} {{pinned}}
                 fir.store {value}#1 to {new}.slot : !fir.ref<{descriptor}>\n"
            );
            let copy = capture_descriptor(task, context, &format!("{new}.slot"), descriptor);
            let (_, operands) = line.split_once("hlfir.declare ")?;
            let rest = &operands[operands.find(['(', ' '])?..];
            format!(
                "{new}.box = fir.load {copy} : !fir.ref<{descriptor}>
                 {new}:2 = hlfir.declare {new}.box{rest}"
            )
        } else if line.contains(") -> (!fir.box<") {
            line
        } else {
            continue;
        };
        task.rename(value, &new);
        task.prepend(&code);
    }
    Some(before)
}

/// The type of the descriptor that an `hlfir.declare` takes, if it is present and has a known rank.
fn declared_descriptor(line: &str) -> Option<&str> {
    let input = *mlir::items(enclosed(line, "} : (")?).first()?;
    let is_descriptor = input.starts_with("!fir.box<") || input.starts_with("!fir.class<");
    let is_optional = enclosed(line, "var_attrs<").is_some_and(|it| it.contains("optional"));
    (is_descriptor && !is_optional && !input.contains("<*:")).then_some(input)
}

/// If an operation yields a part of a `threadprivate` variable, the code that does so again as `new`.
fn threadprivate(operation: &Operation, context: &RewriteContext, new: &str) -> Option<String> {
    let line = operation.line.replacen(operation.result()?, new, 1);
    match operation.name() {
        "omp.threadprivate" => Some(line),
        "hlfir.declare" | "fir.convert" | "fir.coordinate_of" => {
            let (operand, base) = (mlir::values(&line).nth(1)?, format!("{new}.base"));
            // The name of an `associate` construct stays bound to its selector.
            let source = context.definition(operand).filter(|it| it.name() != "hlfir.declare")?;
            let code = threadprivate(&source, context, &base)?;
            Some(code + "\n" + &mlir::renamed(&line, |it| (it == operand).then(|| base.clone())))
        }
        _ => None,
    }
}

/// Flang copies the event of a `detach` clause into the task before it has created the event.
pub fn set_event(task: &mut Operation, context: &mut RewriteContext) -> Option<String> {
    let Some(argument) = task.clause("detach") else { return Some(String::new()) };
    let (event, new) = (argument.strip_suffix(" : !fir.ref<i64>")?, context.fresh());
    if let Some(Binding { copy, .. }) =
        task.bindings("private")?.iter().find(|it| it.original == event)
    {
        task.prepend(&format!(
            "{new} = fir.call @__omp_flang_event() : () -> i64
             fir.store {new} to {copy} : !fir.ref<i64>"
        ));
    }
    Some(String::new())
}
