//! Removes what describes the stand-in, and adds what every function needs on wasm32.

use super::syntax::{Call, Module, replace_tokens, symbol, tokens};

/// Paragraphs that each begin with a declaration in a comment, and define its replacement.
const REPLACEMENTS: &str = include_str!("replacements.ll");
const PROCESSOR_ATTRIBUTES: [&str; 4] =
    ["\"target-cpu\"", "\"target-features\"", "\"tune-cpu\"", "\"frame-pointer\""];

/// With `-fdefault-integer-8`, flang's `main` takes and returns integers of 64 bits.
const NARROW_MAIN: &str = "\
define i32 @main(i32 %count, ptr %arguments, ptr %environment) {
  %wide = sext i32 %count to i64
  %code = call i64 @wasm.main(i64 %wide, ptr %arguments, ptr %environment)
  %narrow = trunc i64 %code to i32
  ret i32 %narrow
}";

pub fn retarget(module: &mut Module) {
    module.globals.retain(|line| !line.starts_with("target "));
    for line in &mut module.globals {
        if line.starts_with("attributes ") {
            *line = without_processor(&tokens(line));
        } else if line.starts_with('@') && line.contains(" common ") {
            // WebAssembly has no common symbols. The link step gives these their largest size.
            replace_tokens(line, |token| (token == "common").then_some("weak"));
        }
    }
    for function in &mut module.functions {
        if let Some(rest) = function.header.strip_prefix("define i64 @main(i64 ") {
            function.header = format!("define internal i64 @wasm.main(i64 {rest}");
            module.globals.push(NARROW_MAIN.into());
        }
        let tokens = tokens(&function.header);
        let Some(header) = Call::parse(&tokens) else { continue };
        let skipped = usize::from(header.suffix.first() == Some(&"unnamed_addr"));
        let (before, after) = tokens.split_at(tokens.len() - header.suffix.len() + skipped);
        // Every frame must move the stack pointer, which the node checks for overflows.
        function.header = format!("{} nounwind noredzone {}", before.join(" "), after.join(" "));
    }
    // Programs pass buffers without `asynchronous` to procedures that start MPI operations.
    for line in module.lines_mut().filter(|line| line.starts_with("de")) {
        *line = line.replace(" captures(none)", "").replace(" captures ( none )", "");
    }
    for paragraph in REPLACEMENTS.split("\n\n") {
        replace_function(module, paragraph);
    }
}

fn without_processor(mut tokens: &[&str]) -> String {
    let mut kept = Vec::new();
    while let [first, rest @ ..] = tokens {
        // A group must not be empty, so another attribute takes the place of the name and its value.
        let is_removed = PROCESSOR_ATTRIBUTES.contains(first) && rest.first() == Some(&"=");
        kept.push(if is_removed { "nounwind" } else { first });
        tokens = if is_removed { rest.get(2..).unwrap_or(&[]) } else { rest };
    }
    kept.join(" ")
}

fn replace_function(module: &mut Module, paragraph: &str) {
    let Some((declaration, definition)) = paragraph.split_once('\n') else { return };
    let Some(declaration) = declaration.strip_prefix("; ") else { return };
    let Some(index) = module.globals.iter().position(|line| line.starts_with(declaration)) else {
        return;
    };
    let old = symbol(&tokens(declaration));
    let new = format!("@wasm.{}", &old[1..]);
    module.globals.remove(index);
    for line in module.lines_mut().filter(|line| line.contains(old)) {
        replace_tokens(line, |token| (token == old).then_some(new.as_str()));
    }
    module.globals.push(definition.to_owned());
}
