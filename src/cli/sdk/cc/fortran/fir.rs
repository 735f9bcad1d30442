//! Works around the constructs for which flang 19 fails to generate code for the stand-in. After
//! such a failure, the driver has flang write its own intermediate representation (FIR), edits it,
//! and lets flang continue from there. Flang checks the types of the edited operations.

use std::collections::BTreeSet;

/// The messages with which flang fails.
const SYMPTOMS: [&str; 3] = [
    "passing argument or result on the stack in indirect calls",
    " @__kmpc_",
    "'llvm.call' op operand type mismatch",
];

/// Flang calls these with a size of 64 bits, but would declare them with one of 32. The translation
/// narrows the size.
const OPENMP_DECLARATIONS: [&str; 3] = [
    "llvm.func @__kmpc_reduce(!llvm.ptr, i32, i32, i64, !llvm.ptr, !llvm.ptr, !llvm.ptr) -> i32",
    "llvm.func @__kmpc_reduce_nowait(!llvm.ptr, i32, i32, i64, !llvm.ptr, !llvm.ptr, !llvm.ptr) -> i32",
    "llvm.func @__kmpc_copyprivate(!llvm.ptr, i32, i64, !llvm.ptr, !llvm.ptr, i32)",
];

pub fn can_work_around(messages: &[u8]) -> bool {
    SYMPTOMS.iter().any(|symptom| memchr::memmem::find(messages, symptom.as_bytes()).is_some())
}

pub fn edit(text: &str) -> String {
    let (mut lines, mut declarations) = (Vec::new(), BTreeSet::new());
    for (number, line) in text.lines().enumerate() {
        // The names of new values begin with this.
        let new = format!("%edit{number}");
        let definition = line.trim_start().split_once(" = ").filter(|it| it.0.starts_with('%'));
        let (result, operation) = definition.unwrap_or(("", line.trim_start()));
        if operation.starts_with("omp.") {
            declarations.extend(OPENMP_DECLARATIONS);
        }
        let edited = if let Some(operands) = operation.strip_prefix("omp.threadprivate ") {
            declarations.insert(
                "func.func private @_FortranFaasmThreadprivate(!fir.ref<i8>) -> !fir.ref<i8>",
            );
            threadprivate(result, operands, &new)
        } else if operation.starts_with("fir.call %") || operation.starts_with("fir.dispatch ") {
            indirect_call(result, operation, &new)
        } else {
            own_malloc(line, operation)
        };
        lines.push(edited.unwrap_or_else(|| line.to_owned()));
    }
    let end = lines.iter().rposition(|line| line.starts_with('}')).unwrap_or(lines.len());
    lines.splice(end..end, declarations.into_iter().map(str::to_owned));
    lines.join("\n")
}

/// Flang passes the size of the variable with the wrong type, so the support library takes over.
fn threadprivate(result: &str, operands: &str, new: &str) -> Option<String> {
    let (variable, types) = operands.split_once(" : ")?;
    let (_, reference) = types.split_at_checked(types.len().checked_sub(4)? / 2 + 4)?;
    Some(format!(
        "{new}a = fir.convert {variable} : ({reference}) -> !fir.ref<i8>\n\
         {new}b = fir.call @_FortranFaasmThreadprivate({new}a) : (!fir.ref<i8>) -> !fir.ref<i8>\n\
         {result} = fir.convert {new}b : (!fir.ref<i8>) -> {reference}"
    ))
}

/// Makes an indirect call return a pair instead of a complex number. On wasm32 both are returned
/// through a pointer, so the callee needs no change.
fn indirect_call(result: &str, operation: &str, new: &str) -> Option<String> {
    let kinds = [("!fir.complex<8>", "f64"), ("!fir.complex<16>", "f128")];
    // The attributes of a type-bound call follow its type.
    let end = operation.rfind(" {pass_arg_pos").unwrap_or(operation.len());
    let (operation, attributes) = operation.split_at(end);
    let (call, returned) = operation.rsplit_once(" -> ")?;
    let (complex, part) = kinds.into_iter().find(|(complex, _)| *complex == returned)?;
    let pair = format!("tuple<{part}, {part}>");
    let call = match call.strip_prefix("fir.call ") {
        Some(call) => {
            let (callee, rest) = call.split_once('(')?;
            let (_, parameters) = rest.split_once(" : ")?;
            format!(
                "{new}f = fir.convert {callee} : ({parameters} -> {complex}) -> \
                 ({parameters} -> {pair})\n{new}p = fir.call {new}f({rest}"
            )
        }
        None => format!("{new}p = {call}"),
    };
    Some(format!(
        "{call} -> {pair}{attributes}\n\
         {new}r = fir.extract_value {new}p, [0 : index] : ({pair}) -> {part}\n\
         {new}i = fir.extract_value {new}p, [1 : index] : ({pair}) -> {part}\n\
         {new}u = fir.undefined {complex}\n\
         {new}h = fir.insert_value {new}u, {new}r, [0 : index] : ({complex}, {part}) -> {complex}\n\
         {result} = fir.insert_value {new}h, {new}i, [1 : index] : ({complex}, {part}) -> {complex}"
    ))
}

/// A program's own interface to `malloc` conflicts with flang's, whose size has 64 bits.
fn own_malloc(line: &str, operation: &str) -> Option<String> {
    let uses = ["func.func private @malloc(", "fir.call @malloc(", "fir.address_of(@malloc)"];
    let is_use = uses.iter().any(|start| operation.starts_with(start));
    is_use.then(|| line.replacen("@malloc", "@_FortranFaasmMalloc", 1))
}
