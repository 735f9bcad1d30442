//! Reads the diagnostics that clang serializes for IDEs. The file is an LLVM bitstream, with the
//! records that `clang/Frontend/SerializedDiagnostics.h` declares.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use llvm_bitcode::Bitcode;
use llvm_bitcode::bitcode::{BitcodeElement, Payload};

use super::error::{CcError, CcResult};
use super::process::{Invocation, ToolOutput, read_file};

const BLOCK_DIAGNOSTIC: u32 = 9;
const RECORD_DIAGNOSTIC: u64 = 2;
const RECORD_SOURCE_RANGE: u64 = 3;
const RECORD_FLAG: u64 = 4;
const RECORD_FILE_NAME: u64 = 6;
const RECORD_FIX_IT: u64 = 7;

/// A warning or an error, without its notes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Diagnostic {
    pub location: SourceLocation,
    /// The option that controls it, without `-W`.
    pub flag: String,
    pub message: String,
    pub ranges: Vec<SourceRange>,
    /// Ranges and the text that clang suggests for them.
    pub fix_its: Vec<(SourceRange, String)>,
}

/// The file and line are those that `#line` directives claim, while the offset is the real one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SourceLocation {
    pub file: PathBuf,
    pub line: usize,
    pub column: usize,
    pub offset: usize,
}

/// The start of a range, and the location after its end. Of the latter, only the line and column
/// are exact.
pub type SourceRange = (SourceLocation, SourceLocation);

/// Runs clang and returns its output and its diagnostics, which pass through `file`.
pub fn run(clang: Invocation, file: &Path) -> CcResult<(ToolOutput, Vec<Diagnostic>)> {
    let clang = clang.args(["-Xclang", "-serialize-diagnostic-file", "-Xclang"]).arg(file);
    let output = clang.capture_stderr()?;
    // Clang writes no file if it rejects its command line or crashes.
    let bytes = if file.exists() { read_file(file)? } else { Vec::new() };
    let diagnostics = if bytes.is_empty() { Vec::new() } else { parse(&bytes)? };
    Ok((output, diagnostics))
}

fn parse(bytes: &[u8]) -> CcResult<Vec<Diagnostic>> {
    let bitcode = Bitcode::new(bytes).map_err(|error| CcError::Diagnostics(error.to_string()))?;
    let mut reader = DiagnosticReader::default();
    Ok(bitcode.elements.into_iter().filter_map(|element| reader.block(element)).collect())
}

/// Files and flags are named once, before their first use, and are then referred to by number.
#[derive(Default)]
struct DiagnosticReader {
    files: HashMap<u64, PathBuf>,
    flags: HashMap<u64, String>,
}

impl DiagnosticReader {
    fn block(&mut self, element: BitcodeElement) -> Option<Diagnostic> {
        let BitcodeElement::Block(block) = element else { return None };
        let mut diagnostic = Diagnostic::default();
        for element in block.elements {
            let BitcodeElement::Record(mut record) = element else {
                // A note, which may name a file for later diagnostics.
                self.block(element);
                continue;
            };
            let blob = match record.take_payload() {
                Some(Payload::Blob(bytes)) => bytes,
                _ => Vec::new(),
            };
            let text = String::from_utf8_lossy(&blob).into_owned();
            match (record.id, record.fields()) {
                (RECORD_FILE_NAME, [id, ..]) => {
                    self.files.insert(*id, OsStr::from_bytes(&blob).into());
                }
                (RECORD_FLAG, [id, ..]) => drop(self.flags.insert(*id, text)),
                (RECORD_DIAGNOSTIC, [_level, location @ .., _category, flag, _length]) => {
                    diagnostic.location = self.location(location);
                    diagnostic.flag = self.flags.get(flag).cloned().unwrap_or_default();
                    diagnostic.message = text;
                }
                (RECORD_SOURCE_RANGE, fields) => diagnostic.ranges.push(self.range(fields)),
                (RECORD_FIX_IT, fields) => diagnostic.fix_its.push((self.range(fields), text)),
                _ => {}
            }
        }
        (block.id == BLOCK_DIAGNOSTIC).then_some(diagnostic)
    }

    fn range(&self, fields: &[u64]) -> SourceRange {
        (self.location(fields), self.location(fields.get(4..).unwrap_or(&[])))
    }

    /// A diagnostic about the command line has no location.
    fn location(&self, fields: &[u64]) -> SourceLocation {
        let &[file, line, column, offset, ..] = fields else { return SourceLocation::default() };
        SourceLocation {
            file: self.files.get(&file).cloned().unwrap_or_default(),
            line: line as usize,
            column: column as usize,
            offset: offset as usize,
        }
    }
}

/// Removes the warnings that `flag` controls from clang's text output, except for those whose entry
/// in `keep` is set. `keep` has one entry for each of them.
pub fn remove_warnings(output: &[u8], flag: &str, keep: &[bool]) -> Vec<u8> {
    let (suffix, mut keep) = (format!("[-W{flag}]"), keep.iter());
    let (mut kept, mut include_stack, mut is_kept) = (Vec::new(), Vec::new(), true);
    for line in output.split_inclusive(|byte| *byte == b'\n') {
        let text = String::from_utf8_lossy(line);
        let text = console::strip_ansi_codes(text.trim_end());
        if text.starts_with("In file included from ") {
            include_stack.extend(line);
            continue;
        }
        let starts_diagnostic = [": warning: ", " error: "].iter().any(|kind| text.contains(kind));
        if starts_diagnostic && !text.starts_with(' ') {
            is_kept = !text.ends_with(&suffix) || keep.next().is_none_or(|keep| *keep);
        } else if text.ends_with(" generated.") {
            // The count would be wrong.
            is_kept = true;
            continue;
        }
        let include_stack = std::mem::take(&mut include_stack);
        if is_kept {
            kept.extend(include_stack.iter().chain(line));
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removed_warning_takes_its_include_stack_snippet_and_notes_with_it() {
        let warning = |name: &str, flag: &str| {
            format!(
                "In file included from a.c:1:\n\x1b[1m{name}.h:2:3: warning: text [-W{flag}]\x1b[0m\n    \
                 2 | puts(\": warning: \");\n{name}.h:1:1: note: declared here\n"
            )
        };
        let [first, other, last] = [warning("a", "x"), warning("b", "y"), warning("c", "x")];
        let output = format!("{first}{other}{last}3 warnings generated.\n");
        assert_eq!(
            remove_warnings(output.as_bytes(), "x", &[false, true]),
            (other + &last).as_bytes()
        );
    }
}
