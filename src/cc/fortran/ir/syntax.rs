//! The syntax of LLVM IR as LLVM prints it: one entity or instruction on each line, and only
//! printable characters in strings, whose quotes are escaped as `\22`.

use std::fmt;
use std::ops::Range;

pub struct Module {
    /// The lines outside of function definitions.
    pub globals: Vec<String>,
    pub functions: Vec<Function>,
}

pub struct Function {
    pub name: String,
    /// The line that begins with `define`.
    pub header: String,
    pub body: Vec<String>,
}

impl Module {
    pub fn parse(text: &str) -> Self {
        let mut module = Self { globals: Vec::new(), functions: Vec::new() };
        let mut lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with(';'));
        while let Some(line) = lines.next() {
            if line.starts_with("define ") {
                let name = symbol(&tokens(line)).to_owned();
                let body = lines.by_ref().take_while(|line| *line != "}").map(Into::into).collect();
                module.functions.push(Function { name, header: line.into(), body });
            } else if let Some((_, rest)) =
                line.strip_prefix("declare !dbg ").and_then(|rest| rest.split_once(' '))
            {
                // The rules match declarations by their text, which must not depend on `-g`.
                module.globals.push(format!("declare {rest}"));
            } else {
                module.globals.push(line.into());
            }
        }
        module
    }

    /// All lines that may contain types, constants or symbols.
    pub fn lines_mut(&mut self) -> impl Iterator<Item = &mut String> {
        let functions = self.functions.iter_mut();
        let code = functions.flat_map(|it| std::iter::once(&mut it.header).chain(&mut it.body));
        self.globals.iter_mut().filter(|line| !line.starts_with('!')).chain(code)
    }

    pub fn declarations_mut(&mut self) -> impl Iterator<Item = &mut String> {
        self.globals.iter_mut().filter(|line| line.starts_with("declare "))
    }
}

impl fmt::Display for Module {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.globals.iter().try_for_each(|line| writeln!(f, "{line}"))?;
        self.functions.iter().try_for_each(|function| {
            writeln!(f, "{}", function.header)?;
            function.body.iter().try_for_each(|line| writeln!(f, "{line}"))?;
            writeln!(f, "}}")
        })
    }
}

/// Splits a line into tokens, without its comment. A string or a quoted name is one token, so no
/// rule can match its contents. Joining tokens with spaces gives an equivalent line.
pub fn tokens(line: &str) -> Vec<&str> {
    let is_word = |byte: u8| !byte.is_ascii_whitespace() && !b"()[]{}<>,=|;".contains(&byte);
    let (bytes, mut tokens, mut end) = (line.as_bytes(), Vec::new(), 0);
    while end < bytes.len() && bytes[end] != b';' {
        let (start, mut is_quoted) = (end, false);
        while end < bytes.len() && (is_quoted || is_word(bytes[end])) {
            is_quoted ^= bytes[end] == b'"';
            end += 1;
        }
        end = end.max(start + 1);
        if !bytes[start].is_ascii_whitespace() {
            tokens.push(&line[start..end]);
        }
    }
    tokens
}

/// Replaces the tokens of a line for which `replace` returns a text.
pub fn replace_tokens<'a>(line: &mut String, replace: impl Fn(&str) -> Option<&'a str>) {
    let replaced: Vec<_> = tokens(line).into_iter().map(|it| replace(it).unwrap_or(it)).collect();
    *line = replaced.join(" ");
}

/// The first global symbol in a line, or else its first token.
pub fn symbol<'a>(tokens: &[&'a str]) -> &'a str {
    tokens.iter().find(|token| token.starts_with('@')).or(tokens.first()).unwrap_or(&"")
}

/// A new symbol that consists of another and a suffix.
pub fn derived_symbol(symbol: &str, suffix: &str) -> String {
    format!("@\"{}.{suffix}\"", symbol.trim_start_matches('@').trim_matches('"'))
}

fn nesting(token: &str) -> isize {
    match token {
        "(" | "[" | "{" | "<" => 1,
        ")" | "]" | "}" | ">" => -1,
        _ => 0,
    }
}

/// The length of the first token or bracketed group, such as a type.
pub fn group_length(tokens: &[&str]) -> usize {
    let mut depth = 0;
    let last = tokens.iter().position(|token| {
        depth += nesting(token);
        depth <= 0
    });
    last.map_or(tokens.len(), |last| last + 1)
}

/// Splits tokens at the commas outside of brackets.
pub fn items<'t, 'a>(tokens: &'t [&'a str]) -> Vec<&'t [&'a str]> {
    let mut depth = 0;
    let items = tokens.split(|token| {
        depth += nesting(token);
        depth == 0 && *token == ","
    });
    items.filter(|item| !item.is_empty()).collect()
}

/// The items in the bracketed group with which the tokens begin.
pub fn group_items<'t, 'a>(tokens: &'t [&'a str]) -> Vec<&'t [&'a str]> {
    tokens.get(1..group_length(tokens).saturating_sub(1)).map(items).unwrap_or_default()
}

/// A call, a declaration or the header of a definition: `prefix callee(arguments) suffix`. The
/// prefix ends with the type of the result.
pub struct Call<'t, 'a> {
    pub prefix: &'t [&'a str],
    pub callee: &'a str,
    pub arguments: Vec<&'t [&'a str]>,
    pub suffix: &'t [&'a str],
}

impl<'t, 'a> Call<'t, 'a> {
    pub fn parse(tokens: &'t [&'a str]) -> Option<Self> {
        let is_keyword = |token: &&str| matches!(*token, "call" | "declare" | "define");
        let is_callee = |pair: &[&str]| pair[0].starts_with(['@', '%']) && pair[1] == "(";
        tokens.iter().take(4).position(is_keyword)?;
        let callee = tokens.windows(2).position(is_callee)?;
        let list = &tokens[callee + 1..];
        Some(Self {
            prefix: &tokens[..callee],
            callee: tokens[callee],
            arguments: group_items(list),
            suffix: &list[group_length(list)..],
        })
    }

    /// The place of the result's type in the prefix. It is a structure or a single token.
    pub fn result_type(&self) -> Range<usize> {
        let last = self.prefix.len().saturating_sub(1);
        self.prefix.iter().position(|token| *token == "{").unwrap_or(last)..self.prefix.len()
    }

    /// The line with another prefix and other arguments.
    pub fn rewritten(&self, prefix: &str, arguments: &[String]) -> String {
        format!("{prefix} {}({}) {}", self.callee, arguments.join(", "), self.suffix.join(" "))
    }

    /// The line with another type of result.
    pub fn with_result(&self, result: &str) -> String {
        let before = self.prefix[..self.result_type().start].join(" ");
        let arguments: Vec<_> = self.arguments.iter().map(|it| it.join(" ")).collect();
        self.rewritten(&format!("{before} {result}"), &arguments)
    }
}
