//! The statements of a source as `flang -E` prints it: without comments, and in a layout that is
//! valid in both source forms.

use std::fmt;

const SENTINEL: &str = "!$omp";
/// The words of directives' names that may be written without spaces.
const KEYWORDS: &str = "end parallel do simd sections single ordered taskloop target teams distribute declare reduction";

pub struct Statement {
    /// The original lines.
    pub text: String,
    /// The lines joined.
    pub code: String,
    pub directive: Option<Directive>,
}

/// The words of a directive's name and its clauses in lower case, each with its argument.
#[derive(Clone, PartialEq)]
pub struct Directive(pub Vec<(String, Option<String>)>);

pub fn has_directives(source: &[u8]) -> bool {
    source.windows(SENTINEL.len()).any(|it| it.eq_ignore_ascii_case(SENTINEL.as_bytes()))
}

pub fn statements(source: &str) -> Vec<Statement> {
    let (mut statements, mut text, mut code) = (Vec::new(), String::new(), String::new());
    for line in source.lines() {
        text.extend([line, "\n"]);
        let line = line.trim();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let line = without_sentinel(line).filter(|_| !code.is_empty()).unwrap_or(line);
        code += line.trim_start().strip_prefix('&').unwrap_or(line).trim_end_matches('&');
        if !line.ends_with('&') {
            let (text, code) = (std::mem::take(&mut text), std::mem::take(&mut code));
            let directive = without_sentinel(&code).and_then(Directive::parse);
            statements.push(Statement { text, code, directive });
        }
    }
    statements.push(Statement { text, code, directive: None });
    statements
}

fn without_sentinel(line: &str) -> Option<&str> {
    let (start, rest) = line.split_at_checked(SENTINEL.len())?;
    start.eq_ignore_ascii_case(SENTINEL).then_some(rest)
}

pub fn is_in_name(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

/// Splits a word such as `enddo`.
fn keywords(mut word: &str) -> Option<Vec<&'static str>> {
    let mut parts = Vec::new();
    while !word.is_empty() {
        let part = KEYWORDS.split(' ').find(|keyword| word.starts_with(keyword))?;
        word = &word[part.len()..];
        parts.push(part);
    }
    Some(parts)
}

impl Directive {
    /// Leaves it to flang to report a malformed directive.
    fn parse(text: &str) -> Option<Self> {
        let (mut items, mut rest) = (Vec::<(String, _)>::new(), text.trim_start());
        while !rest.is_empty() {
            let mut depth = 0;
            let length = if rest.starts_with('(') {
                let end = rest.find(|c| {
                    depth += i32::from(c == '(') - i32::from(c == ')');
                    depth == 0
                })?;
                items.last_mut()?.1 = Some(rest[1..end].trim().to_owned());
                end + 1
            } else {
                let word = rest.split(|c| !is_in_name(c)).next().filter(|it| !it.is_empty())?;
                let word = word.to_ascii_lowercase();
                let parts = keywords(&word).unwrap_or_else(|| vec![&word]);
                items.extend(parts.into_iter().map(|part| (part.into(), None)));
                word.len()
            };
            rest = rest[length..].trim_start_matches([' ', ',']);
        }
        Some(Self(items))
    }

    pub fn starts_with(&self, name: &str) -> bool {
        name.split(' ').enumerate().all(|(at, word)| self.0.get(at).is_some_and(|it| it.0 == word))
    }

    /// Whether the name or the clauses have one of these words, which spaces separate.
    pub fn has(&self, words: &str) -> bool {
        self.0.iter().any(|it| words.split(' ').any(|word| it.0 == word))
    }

    pub fn remove(&mut self, words: &str) {
        self.0.retain(|it| !words.split(' ').any(|word| it.0 == word));
    }

    pub fn replace(&mut self, old: &str, new: &str) {
        self.0.iter_mut().filter(|it| it.0 == old).for_each(|it| it.0 = new.into());
    }

    pub fn add(&mut self, clause: &str, argument: &str) {
        self.0.push((clause.into(), Some(argument.into())));
    }

    pub fn argument(&self, clause: &str) -> Option<&str> {
        self.0.iter().find(|it| it.0 == clause)?.1.as_deref()
    }
}

/// A directive without words is printed as nothing.
impl fmt::Display for Directive {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let item = |(word, argument): &(String, Option<String>)| match argument {
            Some(argument) => format!("{word}({argument})"),
            None => word.clone(),
        };
        let text = self.0.iter().map(item).collect::<Vec<_>>().join(" ");
        if text.is_empty() { Ok(()) } else { writeln!(f, "{SENTINEL} {text}") }
    }
}
