//! Handles programs that rely on the widths of x86-64 Linux.
//!
//! With ILP32, such programs print an `int64_t`, a time or a file size with `%ld`, and send it as
//! `MPI_LONG`. With LP64, they print a `size_t` with `%d`, or an `int` with `%ld`. That works on
//! x86-64, where every variable argument takes 8 bytes, but here an `int` takes 4.
//!
//! Clang's diagnostics say what they should use instead, and the compiler then reads corrected
//! copies in place of those files. What cannot be corrected gets a warning.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use memchr::memmem;

use super::abi::Abi;
use super::diagnostics::{Diagnostic, SourceLocation, SourceRange};

pub const NARROWING_FLAG: &str = "shorten-64-to-32";
/// The flag of the warnings in `sdk/c/longs.h`.
pub const FILE_FLAG: &str = "user-defined-warnings";
pub const ADVICE: &str = "faasm-cc: a long has 4 bytes here: use int64_t or long long for larger values, and %lld to \
     print them, or set FAASM_ABI=lp64 for the 8 bytes of Linux";

/// Types that are `long` on Linux and are routinely stored in one, because their values are small.
const SMALL_VALUED_TYPES: [&str; 9] = [
    "time_t",
    "std::time_t",
    "clock_t",
    "off_t",
    "suseconds_t",
    "ino_t",
    "dev_t",
    "nlink_t",
    "blkcnt_t",
];

/// What the text of a source suggests. It only saves analyses that would find nothing.
#[derive(Debug, Clone, Copy)]
pub struct LongHints {
    pub has_formats: bool,
    pub has_mpi_long: bool,
    pub has_binary_io: bool,
}

impl LongHints {
    pub fn of(source: &[u8], abi: Abi) -> Self {
        if abi == Abi::Lp64 {
            let has_formats = source.contains(&b'%');
            return Self { has_formats, has_mpi_long: false, has_binary_io: false };
        }
        let has =
            |words: &[&str]| words.iter().any(|w| memmem::find(source, w.as_bytes()).is_some());
        let is_format = |start| !length_modifier(&source[start..]).is_empty();
        Self {
            has_formats: memchr::memchr_iter(b'%', source).any(is_format),
            has_mpi_long: has(&["MPI_LONG", "MPI_UNSIGNED_LONG"]),
            has_binary_io: has(&["fread", "fwrite"]) && has(&["long"]),
        }
    }
}

/// The length modifier of the integer conversion with which `text` starts, such as the `l` in
/// `%5ld`. It is empty unless it is one of those that are 64 bits wide on Linux.
fn length_modifier(text: &[u8]) -> &[u8] {
    let Some(text) = text.strip_prefix(b"%") else { return b"" };
    let text = &text[text.iter().take_while(|byte| b"-+ #'0123456789.*$".contains(byte)).count()..];
    let length = text.iter().take_while(|byte| b"ljzt".contains(byte)).count();
    if text.get(length).is_some_and(|byte| b"diouxX".contains(byte)) {
        &text[..length]
    } else {
        b""
    }
}

/// A correction of one range of a file.
enum Correction<'a> {
    Format(&'a str),
    /// Appends `_LONG` to the name of this datatype.
    Datatype(&'static str),
    /// Casts the argument for a `*` in a format.
    FieldWidth,
}

fn corrections(diagnostic: &Diagnostic) -> Vec<(&SourceRange, Correction<'_>)> {
    let buffer_is = |kind: &str| diagnostic.message.contains(&format!("'{kind} *'"));
    let datatype = match &*diagnostic.flag {
        "format" if is_wide_field_width(diagnostic) => {
            // The ranges are those of the argument and the conversion.
            return Vec::from_iter(
                diagnostic.ranges.first().map(|it| (it, Correction::FieldWidth)),
            );
        }
        "format" => {
            let fix_its = diagnostic.fix_its.iter();
            return fix_its.map(|(range, text)| (range, Correction::Format(text))).collect();
        }
        "type-safety" if buffer_is("long long") => "MPI_LONG",
        "type-safety" if buffer_is("unsigned long long") => "MPI_UNSIGNED_LONG",
        _ => return Vec::new(),
    };
    // The ranges are those of the buffer and the datatype.
    Vec::from_iter(diagnostic.ranges.last().map(|range| (range, Correction::Datatype(datatype))))
}

/// The argument must follow the format in the same file, which is not so if a macro has either.
fn is_wide_field_width(Diagnostic { message, ranges, .. }: &Diagnostic) -> bool {
    let [(argument, _), (_, conversion_end)] = &ranges[..] else { return false };
    message.contains("should have type 'int', but")
        && (message.ends_with("long'") || message.ends_with("long')"))
        && argument.file == conversion_end.file
        && (argument.line, argument.column) > (conversion_end.line, conversion_end.column)
}

/// Returns the corrected contents of the files that need a correction.
pub fn corrected_files(diagnostics: &[Diagnostic]) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut by_file: BTreeMap<&PathBuf, Vec<_>> = BTreeMap::new();
    for (range, correction) in diagnostics.iter().flat_map(corrections) {
        by_file.entry(&range.0.file).or_default().push((range, correction));
    }
    // Code from stdin, or under the name of a `#line` directive, has no file to correct.
    let correct = |(path, corrections): (&PathBuf, Vec<_>)| {
        Some((path.clone(), apply(&std::fs::read(path).ok()?, &corrections)?))
    };
    by_file.into_iter().filter_map(correct).collect()
}

/// Returns `None` if no correction applies.
fn apply(text: &[u8], corrections: &[(&SourceRange, Correction<'_>)]) -> Option<Vec<u8>> {
    let line_ends = memchr::memchr_iter(b'\n', text);
    let line_starts: Vec<_> = std::iter::once(0).chain(line_ends.map(|end| end + 1)).collect();
    let offset = |location: &SourceLocation| {
        Some(line_starts.get(location.line.checked_sub(1)?)? + location.column.checked_sub(1)?)
    };
    let mut edits = BTreeSet::new();
    for ((start, end), correction) in corrections {
        // The offsets differ if a `#line` directive applies.
        let end = offset(end).filter(|_| offset(start) == Some(start.offset));
        let Some((end, old)) = end.and_then(|end| Some((end, text.get(start.offset..end)?))) else {
            continue;
        };
        match *correction {
            Correction::Format(new) => {
                let is_integer = |text: &[u8]| {
                    text.starts_with(b"%") && text.last().is_some_and(|c| b"diouxX".contains(c))
                };
                let has_modifier = |text| !length_modifier(text).is_empty();
                let pair = [old, new.as_bytes()];
                if pair.into_iter().all(is_integer) && pair.into_iter().any(has_modifier) {
                    edits.insert((start.offset, end, new));
                }
            }
            // If the range has a string, it may cover a whole call of a macro.
            Correction::FieldWidth if old.contains(&b'"') => {}
            Correction::FieldWidth => {
                edits.extend([(start.offset, start.offset, "(int)("), (end, end, ")")]);
            }
            // If the datatype is in the arguments of a macro, the range covers the whole macro.
            Correction::Datatype(name) => {
                for end in memmem::find_iter(old, name).map(|at| start.offset + at + name.len()) {
                    if text.get(end).is_none_or(|c| !c.is_ascii_alphanumeric() && *c != b'_') {
                        edits.insert((end, end, "_LONG"));
                    }
                }
            }
        }
    }
    let (mut corrected, mut copied) = (Vec::new(), 0);
    for &(start, end, new) in &edits {
        // A template can get different suggestions for one range; the first applies.
        if start >= copied {
            corrected.extend(text[copied..start].iter().chain(new.as_bytes()));
            copied = end;
        }
    }
    corrected.extend(&text[copied..]);
    (!edits.is_empty()).then_some(corrected)
}

/// Whether a narrowing conversion would not narrow on Linux, and may lose part of its value.
pub fn is_harmful_narrowing(diagnostic: &Diagnostic) -> bool {
    // The message quotes the source type first, and the target type last.
    let quoted: Vec<_> = diagnostic.message.split('\'').skip(1).step_by(2).collect();
    let is_long =
        [" to 'long'", " to 'unsigned long'"].iter().any(|s| diagnostic.message.ends_with(s));
    match quoted.first() {
        Some(source) if is_long && !source.ends_with("rep") => {
            // A value that is computed from a time may be large.
            let is_computed =
                || source_from(diagnostic).first().is_some_and(|c| b"-+*<".contains(c));
            !SMALL_VALUED_TYPES.contains(source) || is_computed()
        }
        _ => false,
    }
}

/// Whether a diagnostic that is shown to the user calls for [`ADVICE`].
pub fn needs_advice(diagnostic: &Diagnostic) -> bool {
    match &*diagnostic.flag {
        NARROWING_FLAG
        | "constant-conversion"
        | "integer-overflow"
        | "literal-conversion"
        | "format" => ["'long'", "'unsigned long'"].iter().any(|t| diagnostic.message.contains(t)),
        "shift-count-overflow" => {
            let line = source_line(&diagnostic.location);
            let operand = line.get(..diagnostic.location.column.saturating_sub(1)).unwrap_or(&[]);
            let suffix = operand.trim_ascii_end().to_ascii_lowercase();
            suffix.ends_with(b"l") || suffix.ends_with(b"lu")
        }
        _ => false,
    }
}

/// The rest of the source line, from the location of a diagnostic.
fn source_from(diagnostic: &Diagnostic) -> Vec<u8> {
    let line = source_line(&diagnostic.location);
    line.into_iter().skip(diagnostic.location.column.saturating_sub(1)).collect()
}

/// The line is empty if the code does not come from a file.
fn source_line(location: &SourceLocation) -> Vec<u8> {
    let text = std::fs::read(&location.file).unwrap_or_default();
    let line = text.split(|byte| *byte == b'\n').nth(location.line.saturating_sub(1));
    line.unwrap_or_default().to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(text: &str, part: &str, line: usize) -> SourceRange {
        let at = |offset: usize| {
            let column = offset - text[..offset].rfind('\n').map_or(0, |end| end + 1) + 1;
            SourceLocation { line, column, offset, ..SourceLocation::default() }
        };
        let start = text.find(part).unwrap();
        (at(start), at(start + part.len()))
    }

    #[test]
    fn integer_conversions_and_datatypes_are_corrected() {
        let text = "printf(\"%5ld %s\", a, b);\nSEND(c, MPI_LONG, MPI_LONG_DOUBLE);";
        let ranges = [range(text, "%5ld", 1), range(text, "%s", 1), range(text, &text[25..], 2)];
        let corrections = [
            (&ranges[0], Correction::Format("%5lld")),
            (&ranges[1], Correction::Format("%lld")),
            (&ranges[2], Correction::Datatype("MPI_LONG")),
        ];
        let expected = "printf(\"%5lld %s\", a, b);\nSEND(c, MPI_LONG_LONG, MPI_LONG_DOUBLE);";
        assert_eq!(apply(text.as_bytes(), &corrections).unwrap(), expected.as_bytes());
    }

    #[test]
    fn a_location_that_a_line_directive_has_changed_is_not_corrected() {
        let text = "printf(\"%ld\", a);";
        let range = range(text, "%ld", 7);
        assert_eq!(apply(text.as_bytes(), &[(&range, Correction::Format("%lld"))]), None);
    }
}
