//! The stand-in cannot pass a structure by value to a `bind(c)` procedure. This edits HLFIR
//! to pass it as C does on WebAssembly: as its only scalar, or else as the address of a copy.
//!
//! Only procedures and calls get new types. A procedure's address is converted to its old type, and
//! back before a call.

use std::fmt::Write;

const STRUCTURE: &str = "!fir.type<";

pub fn edit(text: &str) -> String {
    let edit_line = |(number, line): (usize, &str)| {
        let mut editor = LineEditor { number, names: 0, added: String::new() };
        let edited = line.contains(STRUCTURE).then(|| editor.edit(line.trim_start())).flatten();
        edited.unwrap_or_else(|| line.to_owned()) + "\n"
    };
    text.lines().enumerate().map(edit_line).collect()
}

struct LineEditor {
    number: usize,
    names: usize,
    /// The operations that convert the arguments or the parameters.
    added: String,
}

impl LineEditor {
    fn edit(&mut self, line: &str) -> Option<String> {
        let definition = line.split_once(" = ").filter(|it| it.0.starts_with('%'));
        let operation = definition.map_or(line, |(_, operation)| operation);
        if operation.starts_with("func.func ") {
            self.procedure(line)
        } else if operation.starts_with("fir.call ") || operation.starts_with("fir.dispatch ") {
            self.call(line)
        } else {
            let (symbol, ty) = operation.strip_prefix("fir.address_of(")?.split_once(") : ")?;
            let old = without_location(ty);
            let (name, new) = (definition?.0, new_function_type(old)?);
            let address = self.add(&format!("fir.address_of({symbol}) : {new}"));
            Some(format!("{}{name} = fir.convert {address} : ({new}) -> ({old})", self.added))
        }
    }

    /// The parameters of a definition are `%name: type attributes`, and those of a declaration
    /// lack the name.
    fn procedure(&mut self, line: &str) -> Option<String> {
        let (before, parameters, after) = split_list(line)?;
        let convert = |parameter: &str| {
            let named = parameter.split_once(": ").filter(|it| it.0.starts_with('%'));
            let rest = named.map_or(parameter, |(_, rest)| rest);
            if !rest.starts_with(STRUCTURE) {
                return parameter.to_owned();
            }
            let (ty, attributes) = rest.split_at(split_outside_brackets(rest, ' ')[0].len());
            let Some((name, _)) = named else { return passed_type(ty) + attributes };
            self.receive(name, ty);
            format!("{name}_passed: {}{attributes}", passed_type(ty))
        };
        let parameters: Vec<_> = parameters.into_iter().map(convert).collect();
        Some(format!("{before}({}){after}\n{}", parameters.join(", "), self.added))
    }

    fn receive(&mut self, name: &str, ty: &str) {
        let mut copy = format!("{name}_passed");
        if let Some(scalar) = only_scalar(ty) {
            copy = self.add(&format!("fir.alloca {ty}"));
            let field = self.field(&copy, ty, scalar);
            self.push(&format!("fir.store {name}_passed to {field} : !fir.ref<{scalar}>"));
        }
        self.push(&format!("{name} = fir.load {copy} : !fir.ref<{ty}>"));
    }

    /// A call is `callee(arguments) attributes : type`. A dispatch has its object before that.
    fn call(&mut self, line: &str) -> Option<String> {
        let (mut callee, mut arguments, mut rest) = split_list(line)?;
        if rest.starts_with(" (") {
            let object_end = line.len() - rest.len();
            (_, arguments, rest) = split_list(rest)?;
            return self.dispatch(&line[..object_end], &arguments.join(", "), rest);
        }
        let (attributes, ty) = rest.split_once(" : ")?;
        let (old, new) = (without_location(ty), new_function_type(without_location(ty))?);
        let arguments = self.pass(arguments, split_list(old)?.1);
        let mut pointer = String::new();
        if let Some((before, address)) = callee.rsplit_once(" %") {
            pointer =
                " ".to_owned() + &self.add(&format!("fir.convert %{address} : ({old}) -> ({new})"));
            callee = before;
        }
        let location = &ty[old.len()..];
        Some(format!("{}{callee}{pointer}({arguments}){attributes} : {new}{location}", self.added))
    }

    /// The arguments of a dispatch are `values : types`.
    fn dispatch(&mut self, before: &str, arguments: &str, after: &str) -> Option<String> {
        let (values, types) = arguments.split_once(" : ")?;
        let types = split_outside_brackets(types, ',');
        let passed: Vec<_> = types.iter().map(|ty| passed_type(ty)).collect();
        let values = self.pass(split_outside_brackets(values, ','), types);
        Some(format!("{}{before} ({values} : {}){after}", self.added, passed.join(", ")))
    }

    fn pass(&mut self, values: Vec<&str>, types: Vec<&str>) -> String {
        let convert = |(value, ty): (&str, &str)| {
            if !ty.starts_with(STRUCTURE) {
                return value.to_owned();
            }
            let copy = self.add(&format!("fir.alloca {ty}"));
            self.push(&format!("fir.store {value} to {copy} : !fir.ref<{ty}>"));
            let Some(scalar) = only_scalar(ty) else { return copy };
            let field = self.field(&copy, ty, scalar);
            self.add(&format!("fir.load {field} : !fir.ref<{scalar}>"))
        };
        values.into_iter().zip(types).map(convert).collect::<Vec<_>>().join(", ")
    }

    fn field(&mut self, structure: &str, ty: &str, scalar: &str) -> String {
        self.add(&format!("fir.convert {structure} : (!fir.ref<{ty}>) -> !fir.ref<{scalar}>"))
    }

    /// Adds an operation, and returns the name of its result.
    fn add(&mut self, operation: &str) -> String {
        self.names += 1;
        let name = format!("%structure_{}_{}", self.number, self.names);
        self.push(&format!("{name} = {operation}"));
        name
    }

    fn push(&mut self, operation: &str) {
        writeln!(self.added, "{operation}").expect("writing to a string cannot fail");
    }
}

fn without_location(text: &str) -> &str {
    text.rsplit_once(" loc(").map_or(text, |(before, _)| before)
}

/// Returns `None` for another type, and for a function that takes no structure.
fn new_function_type(ty: &str) -> Option<String> {
    let ("", parameters, result) = split_list(ty)? else { return None };
    let passed: Vec<_> = parameters.iter().map(|ty| passed_type(ty)).collect();
    (passed != parameters).then(|| format!("({}){result}", passed.join(", ")))
}

fn passed_type(ty: &str) -> String {
    if !ty.starts_with(STRUCTURE) {
        return ty.to_owned();
    }
    only_scalar(ty).map_or_else(|| format!("!fir.ref<{ty}>"), str::to_owned)
}

/// The one number or pointer of which a type consists, possibly within structures and arrays.
fn only_scalar(ty: &str) -> Option<&str> {
    if let Some(element) = ty.strip_prefix("!fir.array<1x") {
        return only_scalar(element.trim_start_matches("1x").strip_suffix('>')?);
    }
    let Some(structure) = ty.strip_prefix(STRUCTURE) else {
        let is_scalar = ty.starts_with(['i', 'u', 'f']) || ty.starts_with("!fir.logical<");
        return if ty == "!fir.char<1>" { Some("i8") } else { is_scalar.then_some(ty) };
    };
    let fields = structure.split_once('{')?.1.strip_suffix("}>")?;
    let [field] = split_outside_brackets(fields, ',')[..] else { return None };
    only_scalar(field.split_once(':')?.1)
}

/// Splits text into what precedes its first parenthesized list, the items of that, and the rest.
fn split_list(text: &str) -> Option<(&str, Vec<&str>, &str)> {
    let (before, rest) = text.split_once('(')?;
    let end = outside_brackets(rest).find(|(_, character)| *character == ')')?.0;
    Some((before, split_outside_brackets(&rest[..end], ','), &rest[end + 1..]))
}

fn split_outside_brackets(text: &str, separator: char) -> Vec<&str> {
    let ends = outside_brackets(text).filter(|it| it.1 == separator).map(|it| it.0);
    let mut start = 0;
    let item = |end| text[std::mem::replace(&mut start, end + 1)..end].trim();
    ends.chain([text.len()]).map(item).filter(|item| !item.is_empty()).collect()
}

/// The characters, with their offsets, that are in no bracket or string that begins in the text.
fn outside_brackets(text: &str) -> impl Iterator<Item = (usize, char)> {
    let (mut depth, mut is_quoted) = (0, false);
    text.char_indices().filter(move |&(offset, character)| {
        let is_outside = depth == 0 && !is_quoted;
        is_quoted ^= character == '"';
        match character {
            _ if is_quoted => {}
            '>' if text[..offset].ends_with('-') => {}
            '(' | '<' | '{' | '[' => depth += 1,
            ')' | '>' | '}' | ']' => depth -= 1,
            _ => {}
        }
        is_outside
    })
}
