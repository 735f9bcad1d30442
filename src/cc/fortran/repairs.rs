//! Edits the statements of a preprocessed source that flang accepts but gives a wrong meaning.

use std::ops::Range;

use super::backslashes;
use super::extensions::{PreprocessedSource, SourceLine, is_procedure_header};

const SUPPORT_ROUNDING: &str = "ieee_support_rounding";
/// The inquiries that flang answers for the stand-in, at least if their arguments are variables.
const INQUIRIES: [&str; 5] = [
    "ieee_support_flag",
    "ieee_support_halting",
    "ieee_support_standard",
    "ieee_support_underflow_control",
    SUPPORT_ROUNDING,
];

/// Texts to insert into a line, with their offsets.
type Insertions = Vec<(usize, String)>;

/// A test on the original text, which spares other sources a run of the preprocessor.
pub fn may_apply(source: &[u8]) -> bool {
    let text = String::from_utf8_lossy(source).to_ascii_lowercase();
    ["type", "include", "ieee_", "\\"].iter().any(|word| text.contains(word))
}

/// Returns whether the source has changed.
pub fn apply(source: &mut PreprocessedSource) -> bool {
    let code: Vec<_> = source.0.iter().map(|line| line.code().0).collect();
    let has_types = code.iter().any(|line| line.contains("type("));
    let mut inquiries = Vec::new();
    for inquiry in INQUIRIES {
        let lines = || code.iter().zip(&source.0).filter(|it| it.0.contains(inquiry));
        // A program may have its own function of this name.
        if !lines().any(|it| is_procedure_header(&it.1.outline())) {
            let renames = lines().filter_map(|it| it.0.split_once(&format!("=>{inquiry}")));
            let names = renames.filter_map(|it| it.0.rsplit([',', ':']).next());
            inquiries.extend(names.chain([inquiry]).map(|name| (format!("{name}("), inquiry)));
        }
    }
    let mut has_changed = false;
    for line in &mut source.0 {
        if line.text.contains(&b'\\') {
            let text = backslashes::repair(&line.text);
            has_changed |= text != line.text;
            line.text = text;
        }
        let mut insertions = if has_types { vary_upper_bounds(line) } else { Vec::new() };
        insertions.extend(limit_inquiries(line, &inquiries));
        insertions.sort();
        for (offset, text) in insertions.into_iter().rev() {
            line.insert(offset, &text);
            has_changed = true;
        }
    }
    has_changed
}

/// Splits code at a separator outside of brackets, up to an unmatched closing bracket.
pub fn split(code: &str, range: Range<usize>, separator: char) -> Vec<Range<usize>> {
    let (mut parts, mut rest, mut depth) = (Vec::new(), range.clone(), 0);
    for (index, c) in range.clone().zip(code[range].bytes().map(char::from)) {
        depth += i32::from("([".contains(c)) - i32::from(")]".contains(c));
        if depth < 0 {
            rest.end = index;
            break;
        } else if depth == 0 && c == separator {
            parts.push(rest.start..index);
            rest.start = index + 1;
        }
    }
    parts.push(rest);
    parts
}

/// Flang omits the default initialization of an array if only its lower bounds vary. This turns
/// `type(t) v(n:m)` into `type(t) v(n:(n)-(n)+(m))`, because `m` may be a constant.
fn vary_upper_bounds(line: &SourceLine) -> Insertions {
    let ((code, offsets), mut insertions) = (line.code(), Vec::new());
    for statement in split(&code, 0..code.len(), ';') {
        let text = code[statement.clone()].trim_start_matches(|c: char| c.is_ascii_digit());
        let sides = split(&code, statement.clone(), '=');
        let is_assignment = sides.len() > 1 && split(&code, sides[0].clone(), ':').len() < 3;
        if is_assignment || !["type(", "dimension", "target"].iter().any(|it| text.starts_with(it))
        {
            continue;
        }
        let lists = statement.clone().filter(|index| code[*index..].starts_with('('));
        for dimension in lists.flat_map(|index| split(&code, index + 1..statement.end, ',')) {
            if let [lower, upper] = &split(&code, dimension, ':')[..]
                && code[lower.clone()].contains(char::is_alphabetic)
                && !matches!(&code[upper.clone()], "" | "*")
                && let Some(&end) = offsets.get(upper.end)
            {
                let (start, colon) = (offsets[lower.start], offsets[lower.end]);
                let lower = String::from_utf8_lossy(&line.text[start..colon]);
                insertions
                    .extend([(colon + 1, format!("({lower})-({lower})+(")), (end, ")".into())]);
            }
        }
    }
    insertions
}

/// Makes inquiries false, except about `ieee_nearest`, whose value is 1. A constant expression stays
/// constant. Each inquiry follows the text with which a call to it begins.
fn limit_inquiries(line: &SourceLine, inquiries: &[(String, &str)]) -> Insertions {
    let ((code, offsets), mut insertions) = (line.code(), Vec::new());
    for (call, inquiry) in inquiries {
        for (start, _) in code.match_indices(call) {
            let arguments = split(&code, start + call.len()..code.len(), ',');
            if !code[..start].ends_with(|c: char| c.is_alphanumeric() || "_%$".contains(c))
                && let Some(end) = arguments.last().and_then(|last| offsets.get(last.end))
            {
                let mode =
                    arguments.into_iter().map(|it| &code[it]).find(|it| !it.starts_with("x="));
                let condition = match mode.map(|it| it.trim_start_matches("round_value=")) {
                    Some(mode) if *inquiry == SUPPORT_ROUNDING => {
                        format!("transfer({mode},0_1)==1")
                    }
                    _ => ".false.".into(),
                };
                insertions.extend([
                    (offsets[start], format!("({condition}.and.")),
                    (end + 1, ")".into()),
                ]);
            }
        }
    }
    insertions
}
