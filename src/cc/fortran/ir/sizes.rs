//! Flang computes sizes with 64 bits and without checks, and an address has only 32. Here a
//! variable that is too large becomes a compile error if it is static, and a runtime error otherwise.

use std::collections::{HashMap, HashSet};

use super::Untranslatable;
use super::syntax::{Function, Module, group_items, items, tokens};
use crate::abi::Abi;

const ADDRESS_SPACE_BYTES: u64 = 1 << 32;
/// The node detects a stack overflow only if the stack pointer does not wrap around into the stack.
const MAX_STACK_VARIABLE_BYTES: u64 = 1 << 30;

/// `replacements.ll` defines these.
const MULTIPLY: &str = "declare i64 @size.multiply(i64, i64)";
const CHECK_STACK: &str = "declare void @size.check_stack(i64, i64)";

#[derive(Clone, Copy)]
struct TypeLayout {
    /// Saturates instead of overflowing.
    bytes: u64,
    alignment: u64,
}

struct Structures<'a> {
    /// The fields of the named structures.
    fields: HashMap<&'a str, Vec<&'a str>>,
    abi: Abi,
}

pub fn check(module: &mut Module, abi: Abi) -> Result<(), Untranslatable> {
    let structures = Structures::new(&module.globals, abi);
    check_static_variables(&module.globals, &structures)?;
    for function in &mut module.functions {
        saturate_products(function);
        check_stack_sizes(function, &structures);
    }
    module.globals.extend([MULTIPLY.into(), CHECK_STACK.into()]);
    Ok(())
}

impl<'a> Structures<'a> {
    fn new(globals: &'a [String], abi: Abi) -> Self {
        let definition = |line: &'a String| match &tokens(line)[..] {
            [name, "=", "type", body @ ..] => Some((*name, body.to_vec())),
            _ => None,
        };
        let types = globals.iter().filter(|line| line.starts_with('%'));
        Self { fields: types.filter_map(definition).collect(), abi }
    }

    /// The layout of the type with which the tokens begin, unless it is opaque.
    fn layout(&self, tokens: &[&str]) -> Option<TypeLayout> {
        let bytes = match tokens {
            ["[" | "<", count, "x", element @ ..] => {
                let element = self.layout(element)?;
                let bytes = element.bytes.saturating_mul(count.parse().ok()?);
                return Some(TypeLayout { bytes, ..element });
            }
            ["<", fields @ ..] => return self.structure_layout(fields, true),
            ["{", ..] => return self.structure_layout(tokens, false),
            [name, ..] if name.starts_with('%') => return self.layout(self.fields.get(name)?),
            ["ptr", ..] => self.abi.pointer_bytes(),
            ["float", ..] => 4,
            ["double", ..] => 8,
            ["fp128", ..] => 16,
            _ => tokens.first()?.strip_prefix('i')?.parse::<u64>().ok()?.div_ceil(8),
        };
        Some(TypeLayout { bytes, alignment: bytes })
    }

    fn structure_layout(&self, tokens: &[&str], is_packed: bool) -> Option<TypeLayout> {
        let align = |bytes: u64, to| bytes.checked_next_multiple_of(to).unwrap_or(u64::MAX);
        let (mut bytes, mut alignment) = (0, 1);
        for field in group_items(tokens) {
            let field = self.layout(field)?;
            let field_alignment = if is_packed { 1 } else { field.alignment };
            bytes = align(bytes, field_alignment).saturating_add(field.bytes);
            alignment = alignment.max(field_alignment);
        }
        Some(TypeLayout { bytes: align(bytes, alignment), alignment })
    }
}

fn check_static_variables(
    globals: &[String],
    structures: &Structures<'_>,
) -> Result<(), Untranslatable> {
    let mut total = 0_u64;
    for tokens in globals.iter().filter(|line| line.starts_with('@')).map(|line| tokens(line)) {
        let keyword = tokens.iter().position(|token| matches!(*token, "global" | "constant"));
        if let Some(layout) = keyword.and_then(|index| structures.layout(&tokens[index + 1..])) {
            total = total.saturating_add(layout.bytes);
        }
        if total >= ADDRESS_SPACE_BYTES {
            return Err(Untranslatable::new(tokens[0], "static data of 4 GiB or more"));
        }
    }
    Ok(())
}

/// Flang multiplies the size of an element by each extent in turn. For the heap it then selects at
/// least 1 and calls `malloc`, whose replacement checks the product.
fn saturate_products(function: &mut Function) {
    // The partial products whose definitions are still to be found, going backwards.
    let mut wanted = HashSet::new();
    for line in function.body.iter_mut().rev() {
        let is_wanted = line.split_whitespace().next().is_some_and(|name| wanted.remove(name));
        if !is_wanted && !line.contains("@malloc(") && !line.contains(" alloca ") {
            continue;
        }
        match tokens(line)[..] {
            [_, "=", "call", "ptr", "@malloc", "(", "i64", size, ..]
            | [_, "=", "select", "i1", _, ",", "i64", size, ",", "i64", "1", ..] => {
                wanted.insert(size.to_owned());
            }
            [_, "=", "alloca", ref operands @ ..] => {
                wanted.insert(element_count(operands).to_owned());
            }
            [product, "=", "mul", "i64", size, ",", extent, ref rest @ ..] => {
                wanted.insert(size.to_owned());
                let call = format!("call i64 @size.multiply(i64 {size}, i64 {extent})");
                *line = format!("{product} = {call} {}", rest.join(" "));
            }
            _ => {}
        }
    }
}

/// The number of elements, given the operands of an `alloca`.
fn element_count<'a>(operands: &[&'a str]) -> &'a str {
    if let [_, ["i64", count], ..] = items(operands)[..] { count } else { "1" }
}

fn check_stack_sizes(function: &mut Function, structures: &Structures<'_>) {
    for line in function.body.iter_mut().filter(|line| line.contains(" alloca ")) {
        let [name, "=", "alloca", operands @ ..] = &tokens(line)[..] else { continue };
        let Some(element) = structures.layout(operands) else { continue };
        let count = element_count(operands);
        let limit = MAX_STACK_VARIABLE_BYTES / element.bytes.max(1);
        let check = format!("call void @size.check_stack(i64 {count}, i64 {limit})");
        match count.parse::<u64>() {
            Ok(count) if count <= limit => {}
            // The check always fails, and LLVM could not lay out the frame.
            Ok(_) => *line = format!("{name} = alloca i8\n{check}"),
            Err(_) => *line = format!("{check}\n{line}"),
        }
    }
}
