//! The stand-in returns a `complex(4)` as one 64-bit integer, and wasm32 returns it as a structure.
//! Flang converts between the two through a temporary, in a sequence of instructions that it emits
//! for nothing else. That identifies the calls and the definitions to change.

use std::collections::HashSet;

use super::Untranslatable;
use super::syntax::{Call, Function, Module, group_length, items, tokens};

const COMPLEX: &str = "{ float , float }";

pub fn unpack_results(module: &mut Module) -> Result<(), Untranslatable> {
    let mut callees = HashSet::new();
    for function in &mut module.functions {
        for index in 0..function.body.len() {
            callees.extend(unpack_call(&mut function.body[index..]));
        }
        unpack_returns(function)?;
    }
    for line in module.declarations_mut() {
        if let Some(declaration) = Call::parse(&tokens(line))
            && callees.contains(declaration.callee)
        {
            *line = declaration.with_result(COMPLEX);
        }
    }
    Ok(())
}

/// A load or a store.
struct Access {
    value: String,
    value_type: String,
    address: String,
}

impl Access {
    fn load(line: &str) -> Option<Self> {
        let [value, "=", "load", operands @ ..] = &tokens(line)[..] else { return None };
        let [value_type, ["ptr", address], ..] = items(operands)[..] else { return None };
        let value_type = value_type.join(" ");
        Some(Self { value: (*value).into(), value_type, address: (*address).into() })
    }

    fn store(line: &str) -> Option<Self> {
        let ["store", operands @ ..] = &tokens(line)[..] else { return None };
        let [operand, ["ptr", address], ..] = items(operands)[..] else { return None };
        let (value_type, value) = operand.split_at(group_length(operand));
        let (value, value_type) = (value.join(" "), value_type.join(" "));
        Some(Self { value, value_type, address: (*address).into() })
    }
}

/// Changes the call in the first line if it returns a packed result, and then returns its callee.
fn unpack_call(lines: &mut [String]) -> Option<String> {
    let first = tokens(lines.first().filter(|line| line.contains(" i64 "))?);
    let call = Call::parse(&first)?;
    let [result, "=", .., "i64"] = call.prefix else { return None };
    let calls = |index: usize, intrinsic: &str| {
        lines.get(index).is_some_and(|line| tokens(line).contains(&intrinsic))
    };
    let index = if calls(1, "@llvm.stacksave.p0") { 2 } else { 1 };
    let (store, load) = (Access::store(lines.get(index)?)?, Access::load(lines.get(index + 1)?)?);
    let is_conversion = store.value == *result
        && store.address == load.address
        && load.value_type == COMPLEX
        && calls(index + 2, "@llvm.stackrestore.p0");
    if !is_conversion {
        return None;
    }
    let (callee, line) = (call.callee.to_owned(), call.with_result(COMPLEX));
    lines[index] = format!("store {COMPLEX} {result}, ptr {}, align 4", store.address);
    lines[0] = line;
    Some(callee)
}

fn unpack_returns(function: &mut Function) -> Result<(), Untranslatable> {
    let (mut packed, mut plain) = (0, 0);
    for index in 0..function.body.len() {
        if !function.body[index].trim_start().starts_with("ret i64 ") {
            continue;
        }
        match packed_result(&function.body[..=index]) {
            Some(value) => {
                function.body[index] = format!("ret {COMPLEX} {value}");
                packed += 1;
            }
            None => plain += 1,
        }
    }
    if packed > 0 && plain > 0 {
        let construct = "a result that is both `complex(4)` and `integer(8)`";
        return Err(Untranslatable::new(&function.name, construct));
    }
    if packed > 0
        && let Some(header) = Call::parse(&tokens(&function.header))
    {
        function.header = header.with_result(COMPLEX);
    }
    Ok(())
}

/// The complex value that the `ret` in the last line returns as an integer.
fn packed_result(lines: &[String]) -> Option<String> {
    let [.., store, load, last] = lines else { return None };
    let (store, load) = (Access::store(store)?, Access::load(load)?);
    let is_conversion = store.value_type == COMPLEX
        && store.address == load.address
        && tokens(last).get(2) == Some(&&*load.value);
    is_conversion.then_some(store.value)
}
