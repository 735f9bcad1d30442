//! Makes the layout of types agree with what flang's front end has computed, and rewrites the
//! constants for their sizes in a form that newer versions of LLVM still read.
//!
//! The front end gives a procedure pointer component 8 bytes on every target, and records the
//! resulting offsets for the runtime library. So these components are padded here.

use std::collections::HashMap;

use super::Untranslatable;
use super::syntax::{Module, group_items, group_length, items, tokens};

const PADDED_POINTER: &str = "{ ptr, [0 x i64] }";

/// The original fields of the named structures.
struct Structures<'a>(HashMap<&'a str, Vec<&'a [&'a str]>>);

pub fn adapt(module: &mut Module, aligns_wide_integers: bool) -> Result<(), Untranslatable> {
    let lines: Vec<_> = module.globals.iter().filter(|it| it.starts_with('%')).cloned().collect();
    let definitions: Vec<_> = lines.iter().map(|line| tokens(line)).collect();
    let mut structures = Structures(HashMap::new());
    for definition in &definitions {
        let [name, "=", "type", body @ ..] = &definition[..] else { continue };
        if !aligns_wide_integers && body.contains(&"i128") {
            let construct = "an `integer(16)` component with a clang before version 20";
            return Err(Untranslatable::new(name, construct));
        }
        structures.0.insert(name, group_items(body));
    }
    let pads = structures.0.keys().any(|name| structures.has_padding(name));
    for line in module.lines_mut() {
        if line.contains("mul (") || pads && line.contains('%') {
            *line = structures.rewrite_line(&tokens(line));
        }
    }
    Ok(())
}

/// Whether a field of a named structure is a procedure pointer. Data pointers are descriptors, and
/// the structures of OpenMP have other names.
fn is_padded(structure: &str, field: &[&str]) -> bool {
    field == ["ptr"] && structure.trim_start_matches(['%', '"']).starts_with("_Q")
}

impl<'a> Structures<'a> {
    fn has_padding(&self, name: &str) -> bool {
        self.0.get(name).is_some_and(|fields| fields.iter().any(|field| is_padded(name, field)))
    }

    fn rewrite_line(&self, tokens: &[&str]) -> String {
        match tokens {
            [name, "=", "type", body @ ..] if self.has_padding(name) => {
                let pad = |field: &[&str]| match is_padded(name, field) {
                    true => PADDED_POINTER.to_owned(),
                    false => field.join(" "),
                };
                let fields: Vec<_> = group_items(body).into_iter().map(pad).collect();
                format!("{name} = type {{ {} }}", fields.join(", "))
            }
            [result, "=", operation @ ("insertvalue" | "extractvalue"), operands @ ..] => {
                let operands = items(operands);
                let mut texts: Vec<_> = operands.iter().map(|it| self.rewrite(it)).collect();
                let index = |operand: &&[&str]| operand[0].parse::<usize>().ok();
                let path: Vec<_> = operands.iter().filter_map(index).collect();
                if let Some(last) = operands.iter().rposition(|it| index(it).is_some())
                    && self.selects_padded(operands[0], &path)
                {
                    texts[last] += ", 0";
                }
                format!("{result} = {operation} {}", texts.join(", "))
            }
            _ => self.rewrite(tokens),
        }
    }

    /// Whether a path of indices into the type with which the tokens begin ends at a padded field.
    fn selects_padded(&self, tokens: &[&str], path: &[usize]) -> bool {
        let [index, path @ ..] = path else { return false };
        match tokens {
            ["[", _, "x", element @ ..] => self.selects_padded(element, path),
            ["{", ..] => {
                group_items(tokens).get(*index).is_some_and(|it| self.selects_padded(it, path))
            }
            [name, ..] => {
                let field = self.0.get(name).and_then(|fields| fields.get(*index));
                field.is_some_and(|it| is_padded(name, it) || self.selects_padded(it, path))
            }
            [] => false,
        }
    }

    /// Rewrites the constants among the tokens.
    fn rewrite(&self, mut tokens: &[&str]) -> String {
        let mut parts = Vec::new();
        while let [first, rest @ ..] = tokens {
            tokens = rest;
            if *first == "mul"
                && let Some((element, count)) = product(rest)
            {
                let end = format!("getelementptr ({}, ptr null, i64 {count})", element.join(" "));
                parts.push(format!("ptrtoint (ptr {end} to i64)"));
            } else if rest.first() == Some(&"{") && self.has_padding(first) {
                let pad = |(value, field): (&[&str], &&[&str])| match is_padded(first, field) {
                    true => format!("{PADDED_POINTER} {{ {}, [0 x i64] poison }}", value.join(" ")),
                    false => self.rewrite(value),
                };
                let values = group_items(rest).into_iter().zip(&self.0[first]);
                let values: Vec<_> = values.map(pad).collect();
                parts.push(format!("{first} {{ {} }}", values.join(", ")));
            } else {
                parts.push((*first).to_owned());
                continue;
            }
            tokens = &rest[group_length(rest)..];
        }
        parts.join(" ")
    }
}

/// Reads the operands of a constant `mul` as a type and the number by which its size is multiplied.
fn product<'t, 'a>(operands: &'t [&'a str]) -> Option<(&'t [&'a str], i64)> {
    let (["i64", factor], size) = (match group_items(operands)[..] {
        [size, factor @ [_, _]] | [factor, size] => (factor, size),
        _ => return None,
    }) else {
        return None;
    };
    let (element, count) = match size {
        ["i64", "mul", operands @ ..] => product(operands)?,
        ["i64", "ptrtoint", "(", "ptr", "getelementptr", operands @ ..] => {
            let [element, ["ptr", "null"], [_, count]] = group_items(operands)[..] else {
                return None;
            };
            (element, count.parse().ok()?)
        }
        _ => return None,
    };
    Some((element, count.checked_mul(factor.parse().ok()?)?))
}
