//! Finds where the text of a C or C++ source depends on the width of `long`. Pure.

/// The functions that compute or parse a `long`, its other names, and the constants that describe it.
const NAMES: &str = "\
    atol strtol strtoul wcstol wcstoul stol stoul labs ldiv lround lroundf lroundl lrint lrintf \
    lrintl ulong u_long LONG_MAX LONG_MIN ULONG_MAX MPI_LONG MPI_UNSIGNED_LONG MPI_LONG_INT";
/// The keywords that may stand between the parts of `long long` or `long double`.
const SPECIFIERS: &str = "long double int signed unsigned const volatile _Complex complex";

#[derive(Debug, PartialEq, Eq)]
pub struct LongUse<'a> {
    pub line: usize,
    pub text: &'a str,
}

pub fn first_use(source: &str) -> Option<LongUse<'_>> {
    let is_in = |list: &str, word: &str| list.split(' ').any(|known| known == word);
    let tokens = tokens(source);
    let is_use = |index: &usize| {
        let (before, after) = (&tokens[..*index], &tokens[index + 1..]);
        match tokens[*index].1 {
            "long" => {
                let is_specifier = |token: &&(usize, &str)| is_in(SPECIFIERS, token.1);
                let before = before.iter().rev().take_while(is_specifier);
                let mut others = before.chain(after.iter().take_while(is_specifier));
                !others.any(|token| matches!(token.1, "long" | "double"))
            }
            // A constant such as `199901L` is harmless unless it widens a computation.
            word if is_long_literal(word) => {
                matches!(after, [(_, "*"), ..] | [(_, "<"), (_, "<"), ..])
                    || matches!(before, [.., (_, "*")])
            }
            word => word.len() >= "labs".len() && is_in(NAMES, word),
        }
    };
    let (offset, text) = tokens[(0..tokens.len()).find(is_use)?];
    Some(LongUse { line: source[..offset].matches('\n').count() + 1, text })
}

fn is_long_literal(word: &str) -> bool {
    let digits = word.trim_end_matches(['u', 'U', 'l', 'L']);
    let is_integer = digits.bytes().all(|byte| byte.is_ascii_digit()) || digits.starts_with("0x");
    is_integer && !digits.is_empty() && word[digits.len()..].matches(['l', 'L']).count() == 1
}

/// The words, numbers and punctuation characters, with their offsets. Comments, strings, characters
/// and the names of included files are left out.
fn tokens(source: &str) -> Vec<(usize, &str)> {
    let mut tokens: Vec<(usize, &str)> = Vec::new();
    let mut rest = source;
    while let Some(first) = rest.chars().next() {
        let until = |end: &str| rest[1..].find(end).map_or(rest.len(), |at| 1 + at + end.len());
        let follows = |words: &[&str]| tokens.last().is_some_and(|last| words.contains(&last.1));
        let (length, is_token) = match first {
            '/' if rest.starts_with("//") => (until("\n"), false),
            '/' if rest.starts_with("/*") => (until("*/"), false),
            '<' if follows(&["include"]) => (until(">"), false),
            '"' if follows(&["R", "u8R", "LR"]) => {
                let delimiter = rest[1..].split('(').next().unwrap_or_default();
                (until(&format!("){delimiter}\"")), false)
            }
            '"' | '\'' => (quoted_length(rest, first), false),
            _ if first.is_alphanumeric() || first == '_' => (word_length(rest), true),
            _ => (first.len_utf8(), !first.is_whitespace()),
        };
        if is_token {
            tokens.push((source.len() - rest.len(), &rest[..length]));
        }
        rest = &rest[length..];
    }
    tokens
}

/// A number includes its decimal point and its digit separators.
fn word_length(text: &str) -> usize {
    let is_number = text.starts_with(|c: char| c.is_ascii_digit());
    let is_part = |c: char| c.is_alphanumeric() || c == '_' || is_number && ".'".contains(c);
    text.find(|c| !is_part(c)).unwrap_or(text.len())
}

/// A quote that is not closed, as in the text of `#error`, ends with its line.
fn quoted_length(text: &str, quote: char) -> usize {
    let mut characters = text.char_indices().skip(1);
    while let Some((offset, character)) = characters.next() {
        if character == '\\' {
            characters.next();
        } else if character == quote || character == '\n' {
            return offset + 1;
        }
    }
    text.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_type_its_functions_and_widening_constants_are_uses() {
        for (source, line, text) in [
            ("int a;\nunsigned long int sum;", 2, "long"),
            ("long long a; /* long */\nf((long)a);", 2, "long"),
            ("char c = '\"'; int n = atol(text);", 1, "atol"),
            ("int n = 1'000; x = std::stoul(text);", 1, "stoul"),
            ("#error it's wrong\nx = 1UL << 40;", 2, "1UL"),
            ("x = 1000L * seconds;", 1, "1000L"),
            ("x = seconds * 1000L;", 1, "1000L"),
        ] {
            assert_eq!(first_use(source), Some(LongUse { line, text }), "{source}");
        }
    }

    #[test]
    fn wider_types_comments_and_strings_are_not() {
        for source in [
            "long long a; unsigned long int long b; long double c; double long d;",
            "// a long line\n/* long\n */ puts(\"a \\\" long one\"); f(R\"x(\" long)x\");",
            "#include <long.h>\n#if __STDC_VERSION__ >= 199901L\nint belong, long_name;",
            "x = 1LL << 40; y = 2.0L * z; z = atoll(text) + é;",
            "/* long",
        ] {
            assert_eq!(first_use(source), None, "{source}");
        }
    }
}
