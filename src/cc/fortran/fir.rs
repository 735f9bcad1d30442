//! Works around the constructs for which flang fails to generate code for the stand-in. After such
//! a failure, the driver has flang write its own intermediate representation (HLFIR), edits it, and
//! lets flang continue from there. That text repeats a derived type in full at every use, so it is
//! too large to write for every source.

/// The messages with which flang fails.
const SYMPTOMS: [&str; 3] = [
    "returning BIND(C) derived type for this target",
    "passing VALUE BIND(C) derived type for this target",
    "'llvm.call' op operand type mismatch",
];

pub fn can_work_around(messages: &[u8]) -> bool {
    SYMPTOMS.iter().any(|symptom| memchr::memmem::find(messages, symptom.as_bytes()).is_some())
}

pub fn edit(text: &str) -> String {
    let edit_line = |line: &str| {
        let definition = line.trim_start().split_once(" = ").filter(|it| it.0.starts_with('%'));
        let operation = definition.map_or(line.trim_start(), |(_, operation)| operation);
        let edited = own_malloc(line, operation).or_else(|| structure_result(line, operation));
        edited.unwrap_or_else(|| line.to_owned()) + "\n"
    };
    text.lines().map(edit_line).collect()
}

/// Removes `bind(c)` from a function that returns a structure, or from a call to one. Flang then
/// returns the structure through a leading pointer, as C does on wasm32.
fn structure_result(line: &str, operation: &str) -> Option<String> {
    let operations = ["func.func ", "fir.call ", "fir.dispatch "];
    if !operations.iter().any(|it| operation.starts_with(it)) || !line.contains("-> !fir.type<") {
        return None;
    }
    let (before, rest) = line.split_once("proc_attrs")?;
    let (attributes, after) = rest.split_once('>')?;
    let attributes = attributes.replace("<bind_c", "<none").replace(", bind_c", "");
    Some(format!("{before}proc_attrs{attributes}>{after}"))
}

/// A program's own interface to `malloc` conflicts with flang's, whose size has 64 bits.
fn own_malloc(line: &str, operation: &str) -> Option<String> {
    let uses = ["func.func private @malloc(", "fir.call @malloc(", "fir.address_of(@malloc)"];
    let is_use = uses.iter().any(|start| operation.starts_with(start));
    is_use.then(|| line.replacen("@malloc", "@_FortranFaasmMalloc", 1))
}
