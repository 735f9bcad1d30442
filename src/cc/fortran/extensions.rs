//! Edits a preprocessed copy of a source for the GNU intrinsics that flang lacks or miscompiles.
//!
//! Procedures that call a function such as `iargc` without declaring it get its type from
//! `sdk/fortran/support/gnu_extensions.f90`. Flang's own name resolution finds them: it compiles a
//! probe without implicit typing, and reports each undeclared name. The argument of `chdir` gets a
//! terminating null character, because flang passes no length.

use std::collections::BTreeSet;

const FUNCTIONS: [&str; 9] =
    ["access", "dtime", "fnum", "iargc", "ierrno", "isatty", "mclock", "mclock8", "time8"];
/// Declarations in the IR that result from a wrong implicit type.
const MISTYPED: [(&str, &str); 6] = [
    ("float", "access"),
    ("double", "access"),
    ("float", "time8"),
    ("double", "time8"),
    ("float", "fnum"),
    ("i32", "mclock8"),
];
/// What may precede `function` or `subroutine`, apart from kinds and lengths.
const PREFIXES: &str = "character class complex double elemental impure integer logical module \
    non_recursive precision pure real recursive type";
/// The statements in which a name before a parenthesis is an array.
const ARRAY_STATEMENTS: [&str; 5] = ["allocatable", "common", "dimension", "pointer", "target"];

/// The extensions that a first attempt to compile a source got wrong.
pub struct MissingExtensions {
    functions: Vec<&'static str>,
    calls_chdir: bool,
}

impl MissingExtensions {
    /// Searches flang's messages and its IR, which is empty after an error.
    pub fn find(messages: &str, ir: &str) -> Option<Self> {
        let declarations: Vec<_> = ir.lines().filter(|it| it.starts_with("declare ")).collect();
        let declares = |text: &str| declarations.iter().any(|line| line.contains(text));
        let mistyped =
            MISTYPED.into_iter().filter(|(ty, name)| declares(&format!("{ty} @{name}_(")));
        let undeclared = FUNCTIONS.into_iter().filter(|name| is_undeclared(messages, name));
        let functions: Vec<_> = undeclared.chain(mistyped.map(|(_, name)| name)).collect();
        let calls_chdir = declares("@_FortranAChdir(");
        (calls_chdir || !functions.is_empty()).then_some(Self { functions, calls_chdir })
    }

    /// Flang prints its representation of the status argument of `chdir`.
    pub fn without_debug_output(&self, messages: &[u8]) -> Vec<u8> {
        let lines = messages.split_inclusive(|byte| *byte == b'\n');
        lines
            .filter(|line| !(self.calls_chdir && line.starts_with(b"%")))
            .flatten()
            .copied()
            .collect()
    }
}

fn is_undeclared(messages: &str, name: &str) -> bool {
    messages.contains(&format!("No explicit type declared for '{name}'"))
}

/// A line with its continuations.
pub struct SourceLine {
    /// The `#line` directive for its original position.
    origin: String,
    pub text: Vec<u8>,
}

impl SourceLine {
    /// The characters outside strings in lower case and without blanks, and their offsets.
    pub fn code(&self) -> (String, Vec<usize>) {
        let mut quote = None;
        let is_code = |(_, byte): &(usize, &u8)| {
            match (quote, **byte) {
                (None, b'"' | b'\'') => quote = Some(**byte),
                (Some(open), close) if open == close => quote = None,
                _ => {}
            }
            quote.is_none() && byte.is_ascii_graphic()
        };
        let code = self.text.iter().enumerate().filter(is_code);
        code.map(|(offset, byte)| (char::from(byte.to_ascii_lowercase()), offset)).unzip()
    }

    /// The first statement without its label and the contents of its parentheses.
    pub fn outline(&self) -> String {
        let (code, mut depth) = (self.code().0, 0);
        let statement = code.chars().skip_while(char::is_ascii_digit).take_while(|c| *c != ';');
        let is_outside = |c: &char| {
            depth += i32::from(*c == '(') - i32::from(*c == ')');
            depth == 0
        };
        statement.filter(is_outside).collect()
    }

    pub fn insert(&mut self, offset: usize, text: &str) {
        self.text.splice(offset..offset, text.bytes());
    }

    fn terminate_chdir_arguments(&mut self) {
        let (code, offsets) = self.code();
        for (start, call) in code.rmatch_indices("chdir(") {
            let before = code[..start].trim_end_matches("call");
            let before = before.trim_start_matches(|c: char| c.is_ascii_digit());
            if before.ends_with(|c: char| c.is_alphanumeric() || "_%$".contains(c)) {
                continue;
            }
            let (mut argument, mut depth) = (start + call.len(), 0);
            for (index, c) in code.char_indices().skip(argument) {
                if depth == 0 && matches!(c, ',' | ')') {
                    if !code[argument..].starts_with("status=") {
                        self.insert(offsets[index], "//achar(0)");
                        break;
                    }
                    argument = index + 1;
                }
                depth += i32::from(c == '(') - i32::from(c == ')');
            }
        }
    }
}

fn starts_with_any(outline: &str, keywords: &[&str]) -> bool {
    !outline.contains(['=', ':']) && keywords.iter().any(|keyword| outline.starts_with(keyword))
}

pub fn is_procedure_header(outline: &str) -> bool {
    let mut rest = outline;
    while let Some(tail) = PREFIXES.split(' ').find_map(|prefix| rest.strip_prefix(prefix)) {
        rest = tail.trim_start_matches(|c: char| c.is_ascii_digit() || "*)".contains(c));
    }
    starts_with_any(outline, &["program", "moduleprocedure"])
        || (starts_with_any(rest, &["subroutine"]) && !rest.contains(','))
        || (starts_with_any(rest, &["function"]) && rest.ends_with(')') && !rest.contains(','))
}

/// The output of `flang -E`. Its lines have no length limit.
pub struct PreprocessedSource(pub Vec<SourceLine>);

impl PreprocessedSource {
    pub fn parse(output: &[u8]) -> Self {
        let mut lines: Vec<SourceLine> = Vec::new();
        let (mut file, mut number) = (String::new(), 1_u64);
        for text in output.split(|byte| *byte == b'\n') {
            if let Some(directive) = text.strip_prefix(b"#line") {
                let directive = String::from_utf8_lossy(directive);
                if let Some((name, line)) = directive.rsplit_once(' ') {
                    file = if name.is_empty() { file } else { name.to_owned() };
                    number = line.parse().unwrap_or(number);
                }
                continue;
            }
            match lines.last_mut() {
                Some(last) if last.text.ends_with(b"&") && text.get(5) == Some(&b'&') => {
                    last.text.pop();
                    last.text.extend(&text[6..]);
                }
                _ if text.is_empty() => {}
                _ => lines.push(SourceLine {
                    origin: format!("#line{file} {number}\n"),
                    text: text.to_vec(),
                }),
            }
            number += 1;
        }
        Self(lines)
    }

    /// The source without `implicit` statements and `#line` directives, for `-fimplicit-none`.
    pub fn probe(&self) -> Vec<u8> {
        let mut probe = Vec::new();
        for line in &self.0 {
            if !starts_with_any(&line.outline(), &["implicit"]) || line.text.contains(&b';') {
                probe.extend(&line.text);
            }
            probe.push(b'\n');
        }
        probe
    }

    /// Applies the edits, given flang's messages about the probe.
    pub fn edit(&mut self, missing: &MissingExtensions, messages: &str) {
        let mut calls = BTreeSet::new();
        for message in messages.lines() {
            calls.extend(self.undeclared_call(missing, message));
        }
        for (index, name) in calls {
            let (start, statement) =
                (self.procedure_start(index), format!("use faasm_gnu_extensions, only: {name}"));
            let line = &mut self.0[start];
            if is_procedure_header(&line.outline()) {
                let end = line.text.iter().position(|byte| *byte == b';');
                line.insert(end.unwrap_or(line.text.len()), &format!("; {statement}"));
            } else {
                line.origin.insert_str(0, &format!("      {statement}\n"));
            }
        }
        if missing.calls_chdir {
            self.0.iter_mut().for_each(SourceLine::terminate_chdir_arguments);
        }
    }

    pub fn text(&self) -> Vec<u8> {
        self.0
            .iter()
            .flat_map(|line| [line.origin.as_bytes(), &line.text, b"\n"].concat())
            .collect()
    }

    /// The line and the function of a message in the form `FILE:LINE:COLUMN: error: ...`.
    fn undeclared_call(
        &self,
        missing: &MissingExtensions,
        message: &str,
    ) -> Option<(usize, &'static str)> {
        let name = *missing.functions.iter().find(|name| is_undeclared(message, name))?;
        let number = message.split_once(": error")?.0.rsplit(':').nth(1)?;
        let index = number.parse::<usize>().ok()?.checked_sub(1)?;
        let line = self.0.get(index)?;
        let outline = line.outline().replace("::", "");
        let is_definition = is_procedure_header(&outline)
            || starts_with_any(&outline, &ARRAY_STATEMENTS)
            || outline.starts_with(&format!("{name})="));
        (line.code().0.contains(&format!("{name}(")) && !is_definition).then_some((index, name))
    }

    /// The first line of the procedure or main program that contains a line.
    fn procedure_start(&self, index: usize) -> usize {
        let ends = ["endblockdata", "endfunction", "endmodule", "endsubmodule", "endsubroutine"];
        let mut interfaces = 0;
        for (index, line) in self.0[..index].iter().enumerate().rev() {
            let outline = line.outline();
            interfaces += i32::from(starts_with_any(&outline, &["endinterface"]));
            if interfaces > 0 {
                interfaces -=
                    i32::from(starts_with_any(&outline, &["interface", "abstractinterface"]));
            } else if is_procedure_header(&outline) {
                return index;
            } else if outline == "end" || starts_with_any(&outline, &ends) {
                return index + 1;
            }
        }
        0
    }
}
