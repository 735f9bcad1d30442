//! Decides whether C++ is compiled and linked with exceptions.
//!
//! An instance that can throw starts more slowly and needs one of the node's few GC heaps, so a
//! function gets exceptions only if it can catch them. The C++ library's own handlers do not count,
//! because almost every program has some.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use super::args::{SourceFile, SourceLanguage};
use super::compile;
use super::error::CcResult;
use super::flags::BuildContext;
use super::objects::LinkerInputs;

pub fn decide(context: &BuildContext, inputs: &LinkerInputs) -> CcResult<bool> {
    let request = &context.request;
    if !context.toolchain.has_exceptions() {
        return Ok(false);
    }
    if let Some(explicit) = request.exceptions {
        return Ok(explicit);
    }
    // An object that is linked later may become part of a program that catches.
    if request.wrapper.mpi || !request.links() || inputs.any(|object| object.has_exceptions) {
        return Ok(true);
    }
    for source in request.sources.iter().filter(|source| source.language == SourceLanguage::Cxx) {
        if source_catches(context, source)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// If preprocessing fails, the compilation that follows reports the error.
fn source_catches(context: &BuildContext, source: &SourceFile) -> CcResult<bool> {
    let preprocessor = compile::with_source(context, context.compiler(true), source);
    let text = preprocessor.args(["-E", "-w"]).capture()?.stdout;
    Ok(catches(&text, &[&context.sdk, &context.toolchain.headers]))
}

/// Whether preprocessed code has `catch` or `setjmp` outside of the files under `system`.
fn catches(text: &[u8], system: &[&Path]) -> bool {
    let mut is_system = false;
    text.split(|byte| *byte == b'\n').any(|line| {
        // A line marker has the form `# 12 "file" flags`.
        if let Some(marker) = line.strip_prefix(b"# ") {
            let file = marker.split(|byte| *byte == b'"').nth(1).unwrap_or(b"");
            is_system =
                system.iter().any(|root| Path::new(OsStr::from_bytes(file)).starts_with(root));
            return false;
        }
        let is_handler = |word: &[u8]| word == b"catch" || word.ends_with(b"setjmp");
        let is_separator = |byte: &u8| !byte.is_ascii_alphanumeric() && *byte != b'_';
        !is_system && without_strings(line).split(is_separator).any(is_handler)
    })
}

fn without_strings(line: &[u8]) -> Vec<u8> {
    let (mut code, mut in_string, mut index) = (Vec::new(), false, 0);
    while let Some(&byte) = line.get(index) {
        match byte {
            b'\\' => index += 1,
            b'\'' if !in_string && line[index..].starts_with(b"'\"'") => index += 2,
            b'"' => in_string = !in_string,
            _ => {}
        }
        code.push(if in_string { b' ' } else { byte });
        index += 1;
    }
    // A raw string may leave a quote unmatched. It is safe to find a handler that is not there.
    if in_string { line.to_vec() } else { code }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_handler_in_the_users_code_counts() {
        for (code, expected) in [
            ("try { f(); } catch (...) {}", true),
            ("if (sigsetjmp(buffer, 1)) {}", true),
            ("try { put('\"'); } catch (int) { put('\"'); }", true),
            ("puts(\"a \\\" catch\"); int catch_count;", false),
            ("# 1 \"/system/vector\" 1 3\ncatch (...) {}\n# 2 \"main.cpp\" 2\nint x;", false),
            ("# 1 \"/system/vector\" 1 3\n# 2 \"/boost/any.hpp\" 2 3\ncatch (...) {}", true),
        ] {
            assert_eq!(catches(code.as_bytes(), &[Path::new("/system")]), expected, "{code}");
        }
    }
}
