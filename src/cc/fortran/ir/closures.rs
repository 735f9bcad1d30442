//! Replaces trampolines, with which flang passes an internal procedure together with the variables
//! of its host. They are code that is written at run time, which WebAssembly does not allow.
//!
//! Each such procedure gets a fixed pool of entry points instead. Every entry point has a slot for
//! the address of the host's variables. An invocation of the host acquires a slot when it first
//! takes the procedure's address, and releases it when it returns.
//! `sdk/fortran/support/closures.c` manages the slots.

use std::collections::BTreeSet;

use super::Untranslatable;
use super::syntax::{Call, Function, Module, derived_symbol, replace_tokens, tokens};

/// The number of invocations of one host that can pass one internal procedure at the same time,
/// through recursion or threads. Each costs about 50 bytes of code.
const POOL_SIZE: usize = 128;
/// The address of the host's variables, and whether the slot is in use.
const SLOT: &str = "{ ptr, i32 }";

pub fn replace_trampolines(module: &mut Module) -> Result<(), Untranslatable> {
    let procedures: BTreeSet<_> = module.functions.iter_mut().flat_map(replace_in_host).collect();
    for procedure in &procedures {
        let function = module.functions.iter().find(|function| function.name == *procedure);
        let entries = function.and_then(entry_points).ok_or_else(|| {
            Untranslatable::new(procedure, "a trampoline for anything but an internal procedure")
        })?;
        let names: Vec<_> = entries.iter().map(|entry| format!("ptr {}", entry.name)).collect();
        let (slots, table) = pool_symbols(procedure);
        module.globals.extend([
            format!("{slots} = internal global [{POOL_SIZE} x {SLOT}] zeroinitializer"),
            format!("{table} = internal constant [{POOL_SIZE} x ptr] [{}]", names.join(", ")),
        ]);
        module.functions.extend(entries);
    }
    if !procedures.is_empty() {
        module.globals.extend([
            "declare ptr @_FortranFaasmAcquireClosure(ptr, ptr, i32, ptr, ptr)".into(),
            "declare void @_FortranFaasmReleaseClosure(ptr)".into(),
        ]);
    }
    for line in module.lines_mut().filter(|line| line.contains(" nest")) {
        replace_tokens(line, |token| (token == "nest").then_some(""));
    }
    Ok(())
}

fn pool_symbols(procedure: &str) -> (String, String) {
    (derived_symbol(procedure, "slots"), derived_symbol(procedure, "entries"))
}

/// Returns the procedures for which the function creates trampolines.
fn replace_in_host(host: &mut Function) -> Vec<String> {
    let mut procedures: Vec<String> = Vec::new();
    for (number, line) in host.body.iter_mut().enumerate() {
        if !line.contains(".trampoline") {
            continue;
        }
        let tokens = tokens(line);
        let Some(call) = Call::parse(&tokens) else { continue };
        // The trampoline's memory now holds the address of the entry point.
        *line = match (call.callee, &call.arguments[..]) {
            ("@llvm.init.trampoline", [memory, [_, procedure], variables]) => {
                let index = procedures.iter().position(|known| known == procedure);
                let index = index.unwrap_or_else(|| {
                    procedures.push((*procedure).into());
                    procedures.len() - 1
                });
                let (slots, table) = pool_symbols(procedure);
                format!(
                    "%closure.entry.{number} = call ptr @_FortranFaasmAcquireClosure(ptr {slots}, \
                     ptr {table}, i32 {POOL_SIZE}, ptr %closure.slot.{index}, {})\n\
                     store ptr %closure.entry.{number}, {}, align 1",
                    variables.join(" "),
                    memory.join(" ")
                )
            }
            ("@llvm.adjust.trampoline", [memory]) => {
                format!("{} = load ptr, {}, align 1", tokens[0], memory.join(" "))
            }
            _ => continue,
        };
    }
    let has_label = |line: &String| tokens(line).first().is_some_and(|it| it.ends_with(':'));
    let start = usize::from(host.body.first().is_some_and(has_label));
    for index in 0..procedures.len() {
        let slot = format!("%closure.slot.{index}");
        for line in host.body.iter_mut().filter(|line| is_return(line)) {
            *line = format!("call void @_FortranFaasmReleaseClosure(ptr {slot})\n{line}");
        }
        host.body.insert(start, format!("{slot} = alloca ptr\nstore ptr null, ptr {slot}"));
    }
    procedures
}

/// The line may already begin with the release of another slot.
fn is_return(line: &str) -> bool {
    line.lines().last().is_some_and(|last| last.trim_start().starts_with("ret "))
}

fn entry_points(procedure: &Function) -> Option<Vec<Function>> {
    let tokens = tokens(&procedure.header);
    let header = Call::parse(&tokens)?;
    let link = header.arguments.iter().position(|parameter| parameter.contains(&"nest"))?;
    let result = header.prefix[header.result_type()].join(" ");
    let named = |(index, parameter): (usize, &&[&str])| {
        format!("{} %argument.{index}", parameter[..parameter.len() - 1].join(" "))
    };
    let mut parameters: Vec<_> = header.arguments.iter().enumerate().map(named).collect();
    let call = format!("call {result} {}({}) noinline", procedure.name, parameters.join(", "));
    parameters.remove(link);
    let (slots, _) = pool_symbols(&procedure.name);
    let entry_point = |index| {
        let name = derived_symbol(&procedure.name, &format!("entry.{index}"));
        let slot = format!("getelementptr ({SLOT}, ptr {slots}, i32 {index})");
        Function {
            header: format!("{} {name}({}) {{", header.prefix.join(" "), parameters.join(", ")),
            body: vec![
                format!("%argument.{link} = load ptr, ptr {slot}"),
                match &*result {
                    "void" => format!("{call}\nret void"),
                    _ => format!("%result = {call}\nret {result} %result"),
                },
            ],
            name,
        }
    };
    Some((0..POOL_SIZE).map(entry_point).collect())
}
