//! Adapts calls to the runtime library. Flang declares its functions with the types that they have
//! on the machine that runs the compiler, where `size_t` and `long` have 64 bits. WebAssembly
//! requires the exact types, so every call is checked against the library that will be linked.

use std::collections::{HashMap, HashSet};

use super::Untranslatable;
use super::syntax::{Call, Module, tokens};
use crate::abi::Abi;

const RUNTIME_PREFIX: &str = "@_Fortran";

/// The WebAssembly types of the runtime library's functions.
#[derive(Default)]
pub struct RuntimeSignatures(HashMap<String, (String, String)>);

impl RuntimeSignatures {
    /// Reads lines of the form `name:parameters:result`, with a letter for each type: `i` and `I`
    /// for integers of 32 and 64 bits, and `f` and `F` for floating-point numbers.
    pub fn parse(text: &str) -> Self {
        let entry = |line: &str| {
            let (name, types) = line.split_once(':')?;
            let (parameters, result) = types.split_once(':')?;
            Some((format!("@{name}"), (parameters.to_owned(), result.to_owned())))
        };
        Self(text.lines().filter_map(entry).collect())
    }
}

pub fn adapt_calls(
    module: &mut Module,
    runtime: &RuntimeSignatures,
    abi: Abi,
) -> Result<(), Untranslatable> {
    // Flang names its specializations of runtime functions after them.
    let defined: HashSet<_> = module.functions.iter().map(|it| it.name.clone()).collect();
    for function in &mut module.functions {
        for (number, line) in function.body.iter_mut().enumerate() {
            if line.contains(RUNTIME_PREFIX)
                && let Some(call) = Call::parse(&tokens(line))
                && call.callee.starts_with(RUNTIME_PREFIX)
                && !defined.contains(call.callee)
            {
                *line = adapt(&call, runtime, abi, Some(number))
                    .ok_or_else(|| Untranslatable::new(&function.name, describe(call.callee)))?;
            }
        }
    }
    // A declaration that cannot be adapted is unused, or one of its calls would have failed.
    for line in module.declarations_mut() {
        if let Some(adapted) =
            Call::parse(&tokens(line)).and_then(|it| adapt(&it, runtime, abi, None))
        {
            *line = adapted;
        }
    }
    Ok(())
}

fn describe(callee: &str) -> String {
    let name = callee.trim_start_matches(RUNTIME_PREFIX).trim_start_matches('A');
    match name.strip_suffix("F128") {
        Some(name) => format!("the function `{}` in quadruple precision", name.to_lowercase()),
        None => format!("the runtime function `{}`", &callee[1..]),
    }
}

/// The WebAssembly types of a scalar parameter.
fn lowered(scalar: &str, abi: Abi) -> Option<&'static str> {
    match scalar {
        "ptr" => lowered(abi.size_type(), abi),
        "i1" | "i8" | "i16" | "i32" => Some("i"),
        "i64" => Some("I"),
        "float" => Some("f"),
        "double" => Some("F"),
        "i128" | "fp128" => Some("II"),
        _ => None,
    }
}

/// Adapts the call in the line with this number, or a declaration if there is no number.
fn adapt(
    call: &Call<'_, '_>,
    runtime: &RuntimeSignatures,
    abi: Abi,
    line: Option<usize>,
) -> Option<String> {
    let lowered = |scalar| lowered(scalar, abi);
    let (parameters, result) = runtime.0.get(call.callee)?;
    let mut parameters = parameters.as_str();
    let (mut prefix, mut before, mut after) = (call.prefix.join(" "), Vec::new(), None);
    match (&call.prefix[call.result_type()], result.as_str()) {
        (["void"], "") => {}
        // These are returned through a pointer, which is the first parameter.
        (["{", ..] | ["i128" | "fp128"], "") => {
            parameters = parameters.strip_prefix(lowered("ptr")?)?
        }
        ([declared @ ("i64" | "i32")], "i" | "I") if lowered(declared) != Some(result.as_str()) => {
            let (actual, conversion) =
                if result == "i" { ("i32", "sext") } else { ("i64", "trunc") };
            prefix = format!("declare {actual}");
            if let Some(line) = line {
                let (name, value) = (call.prefix[0], format!("%result.{line}"));
                prefix = format!("{value} = call {actual}");
                after = Some(format!("{name} = {conversion} {actual} {value} to {declared}"));
            }
        }
        ([declared], _) if lowered(declared) == Some(result.as_str()) => {}
        _ => return None,
    }
    let mut arguments = Vec::new();
    for (index, argument) in call.arguments.iter().enumerate() {
        let (actual, conversion) = match (argument[0], parameters.get(..1)?) {
            ("i64", "i") => ("i32", "trunc"),
            ("i32", "I") => ("i64", "sext"),
            (declared, _) => {
                parameters = parameters.strip_prefix(lowered(declared)?)?;
                arguments.push(argument.join(" "));
                continue;
            }
        };
        parameters = &parameters[1..];
        arguments.push(match line {
            Some(line) => {
                let value = format!("%argument.{line}.{index}");
                before.push(format!("{value} = {conversion} {} to {actual}", argument.join(" ")));
                format!("{actual} {value}")
            }
            None => actual.to_owned(),
        });
    }
    before.push(call.rewritten(&prefix, &arguments));
    before.extend(after);
    parameters.is_empty().then(|| before.join("\n"))
}
