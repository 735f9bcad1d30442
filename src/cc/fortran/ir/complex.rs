//! The stand-in returns a `complex(4)` as one 64-bit integer, and WebAssembly returns it as a structure.
//! The stand-in for LP64 also passes it as an integer, where WebAssembly passes the address of a copy.
//! Flang converts between the two through a temporary, in a sequence of instructions that it emits
//! for nothing else. That identifies the calls and the definitions to change.

use std::collections::{HashMap, HashSet};

use super::Untranslatable;
use super::syntax::{Call, Function, Module, group_length, items, tokens};

const COMPLEX: &str = "{ float , float }";
const BY_ADDRESS: &str = "ptr byval({ float, float }) align 4";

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

pub fn unpack_arguments(module: &mut Module) {
    // The callee and the position of each argument that has been changed.
    let mut changed = HashSet::new();
    for function in &mut module.functions {
        unpack_parameters(function);
        let packed = conversions(&function.body, COMPLEX, "i64");
        let copies: HashMap<_, _> = packed.map(|(_, _, load)| (load.value, load.address)).collect();
        for line in function.body.iter_mut().filter(|_| !copies.is_empty()) {
            pass_by_address(line, |callee, position, value| {
                let copy = copies.get(value)?;
                changed.insert((callee.to_owned(), position));
                Some(copy.clone())
            });
        }
    }
    for line in module.declarations_mut().filter(|_| !changed.is_empty()) {
        pass_by_address(line, |callee, position, _| {
            changed.contains(&(callee.to_owned(), position)).then(String::new)
        });
    }
}

fn unpack_parameters(function: &mut Function) {
    let packed = conversions(&function.body, "i64", COMPLEX);
    let stores: HashMap<_, _> =
        packed.map(|(at, store, _)| (store.value.clone(), (at, store))).collect();
    if stores.is_empty() {
        return;
    }
    let mut copies = Vec::new();
    pass_by_address(&mut function.header, |_, _, name| {
        copies.push(stores.get(name)?);
        Some(name.to_owned())
    });
    // An insertion moves only the lines that follow it.
    copies.sort_by_key(|(at, _)| std::cmp::Reverse(*at));
    for (at, Access { value, address, .. }) in copies {
        let load = format!("%complex.{at} = load i64, ptr {value}, align 4");
        let store = format!("store i64 %complex.{at}, ptr {address}, align 8");
        function.body.splice(*at..=*at, [load, store]);
    }
}

/// The stores of one type that are directly followed by a load of another, with their indices.
fn conversions(
    lines: &[String],
    from: &str,
    to: &str,
) -> impl Iterator<Item = (usize, Access, Access)> {
    let pairs = lines.windows(2).enumerate();
    pairs.filter(|(_, pair)| pair.iter().any(|line| line.contains("float }"))).filter_map(
        move |(at, pair)| {
            let (store, load) = (Access::store(&pair[0])?, Access::load(&pair[1])?);
            let converts = store.value_type == from && load.value_type == to;
            (converts && store.address == load.address).then_some((at, store, load))
        },
    )
}

/// Changes those `i64` arguments of a call, a declaration or a header for which `address` returns
/// one. It gets the callee, and the position and the value of the argument.
fn pass_by_address(
    line: &mut String,
    mut address: impl FnMut(&str, usize, &str) -> Option<String>,
) {
    let tokens = tokens(line);
    let Some(call) = Call::parse(&tokens) else { return };
    let convert = |(position, argument): (usize, &&[&str])| {
        let value = argument.last().filter(|_| argument[0] == "i64");
        let address = value.and_then(|value| address(call.callee, position, value));
        address.map_or_else(|| argument.join(" "), |address| format!("{BY_ADDRESS} {address}"))
    };
    let arguments: Vec<_> = call.arguments.iter().enumerate().map(convert).collect();
    if arguments.iter().any(|argument| argument.starts_with(BY_ADDRESS)) {
        *line = call.rewritten(&call.prefix.join(" "), &arguments);
    }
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
