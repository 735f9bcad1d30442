//! Finds the definitions in `src/` that determine an encoding. It understands just enough Rust for
//! that, and panics on a definition that it does not understand.

use std::collections::BTreeMap;
use std::path::Path;

/// Components that encode nothing for another node or for a later start of a node.
const LOCAL_COMPONENTS: [&str; 6] = ["api", "cli", "config", "gateway", "instance", "telemetry"];
/// Files that only convert numbers for a guest's memory or for an external service.
const LOCAL_FILES: [&str; 6] =
    ["monitor/otlp", "mpi/api/env", "mpi/api/p2p/status", "mpi/memory", "mpi/ops", "mpi/types"];
/// A function that calls one of these encodes or decodes bytes by hand.
const BYTE_CONVERSIONS: [&str; 4] = ["_le_bytes", "_be_bytes", "put_u32_le", "put_u64_le"];
/// A constant whose name has one of these words identifies a format.
const FORMAT_CONSTANTS: [&str; 4] = ["VERSION", "FORMAT", "MAGIC", "ALPN"];

pub type Tokens = [String];

#[derive(Default)]
pub struct Definitions {
    /// By `component::Name`.
    pub types: BTreeMap<String, TypeDefinition>,
    /// The tokens of type aliases and the values of constants, by name.
    pub aliases: BTreeMap<String, Vec<String>>,
    /// The constants that identify a format, and the names of snapshot sections.
    pub constants: BTreeMap<String, String>,
    /// The tokens of the functions that convert bytes by hand, by `component::file::name`.
    pub functions: BTreeMap<String, Vec<String>>,
}

pub struct TypeDefinition {
    pub component: String,
    pub is_enum: bool,
    /// Whether it is encoded by rkyv.
    pub is_archived: bool,
    /// Its `serde` attributes, if it is encoded as JSON.
    pub json: Option<String>,
    /// A struct has one variant without a name.
    pub variants: Vec<Variant>,
}

pub struct Variant {
    pub name: String,
    pub tag: u8,
    pub serde: String,
    pub fields: Vec<Field>,
}

pub struct Field {
    /// The position, in a tuple.
    pub name: String,
    pub kind: Vec<String>,
    pub serde: String,
    /// Whether rkyv leaves it out.
    pub is_skipped: bool,
}

impl Definitions {
    pub fn read(src: &Path) -> Self {
        let (mut all, mut directories, mut files) = (Self::default(), vec![src.to_owned()], vec![]);
        while let Some(directory) = directories.pop() {
            for entry in std::fs::read_dir(directory).expect("src/ is readable") {
                let path = entry.expect("src/ is readable").path();
                if path.is_dir() { directories.push(path) } else { files.push(path) }
            }
        }
        files.sort();
        for path in files {
            let name = path.strip_prefix(src).expect("it is in src/").to_string_lossy();
            if let Some(module) = name.strip_suffix(".rs").filter(|module| is_product(module)) {
                all.add_file(module, &std::fs::read_to_string(&path).expect("it is UTF-8"));
            }
        }
        all
    }

    /// Adds the definitions of the file `src/MODULE.rs`.
    pub fn add_file(&mut self, module: &str, text: &str) {
        let component = module.split('/').next().unwrap_or(module);
        if LOCAL_COMPONENTS.contains(&component) {
            return;
        }
        let text = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or(text);
        let (tokens, path) = (tokenize(text), module.replace('/', "::"));
        for at in 0..tokens.len() {
            let rest = &tokens[at..];
            let name = rest.get(1).map_or("", String::as_str);
            match rest[0].as_str() {
                "#" if starts_with(rest, &["#", "[", "derive"]) => self.add_type(component, rest),
                "type" | "const" if name.starts_with(char::is_uppercase) => {
                    let item = split(rest, ";")[0];
                    let Some(equals) = item.iter().position(|token| token == "=") else { continue };
                    let value = &item[equals + 1..];
                    if is_format_constant(name) {
                        self.constants.insert(format!("{path}::{name}"), join(value));
                    }
                    self.aliases.insert(name.to_owned(), value.to_vec());
                }
                "fn" if name != "(" => self.add_function(module, name, rest),
                "codes" if starts_with(rest, &["codes", "!", "{"]) => self.add_errno(&rest[2..]),
                _ => {}
            }
        }
    }

    fn add_function(&mut self, module: &str, name: &str, tokens: &Tokens) {
        let signature = split(tokens, ";")[0];
        let Some(open) = signature.iter().position(|token| token == "{") else { return };
        let body = group(&tokens[open..]).0;
        if (module, name) == ("consensus/snapshot", "sections") {
            for section in body.iter().filter(|token| token.starts_with('"')) {
                let key = format!("consensus::snapshot::sections::{}", section.trim_matches('"'));
                self.constants.insert(key, section.clone());
            }
        }
        let converts = |token: &String| BYTE_CONVERSIONS.iter().any(|end| token.ends_with(end));
        if body.iter().any(converts) && !LOCAL_FILES.iter().any(|file| module.starts_with(file)) {
            let key = format!("{}::{name}", module.replace('/', "::"));
            self.functions.entry(key).or_default().extend_from_slice(body);
        }
    }

    /// `Errno` is generated by a macro from lines of the form `Name = 1, "TEXT";`.
    fn add_errno(&mut self, tokens: &Tokens) {
        let lines = split(group(tokens).0, ";").into_iter();
        let variants = lines.map(|line| parse_variant(&line[..3], 0)).collect();
        let component = "errno".to_owned();
        let errno =
            TypeDefinition { component, is_enum: true, is_archived: true, json: None, variants };
        self.types.insert("errno::Errno".to_owned(), errno);
    }

    fn add_type(&mut self, component: &str, tokens: &Tokens) {
        let (attributes, rest) = strip_prefixes(tokens);
        let has = |word: &str| attribute(&attributes, "derive").split(", ").any(|one| one == word);
        let is_archived = has("Archive") || has("rkyv::Archive");
        let is_json = has("serde::Deserialize") || (has("Deserialize") && !is_archived);
        // The network sends the discriminants of these enums, such as service ids.
        let is_numbered = component == "net" && !attribute(&attributes, "repr").is_empty();
        if !(is_archived || is_json || is_numbered) || rest[1] == "Errno" {
            return;
        }
        let (is_enum, name) = (rest[0] == "enum", format!("{component}::{}", rest[1]));
        let body = if rest[2] == "<" { group(&rest[2..]).1 } else { &rest[2..] };
        let variants = if is_enum {
            let mut variants: Vec<Variant> = Vec::new();
            for tokens in split(group(body).0, ",") {
                variants
                    .push(parse_variant(tokens, variants.last().map_or(0, |last| last.tag + 1)));
            }
            variants
        } else {
            let fields = parse_variant(&[&rest[1..2], body].concat(), 0);
            vec![Variant { name: String::new(), ..fields }]
        };
        let (component, json) =
            (component.into(), is_json.then(|| attribute(&attributes, "serde")));
        let definition = TypeDefinition { component, is_enum, is_archived, json, variants };
        let previous = self.types.insert(name.clone(), definition);
        assert!(previous.is_none(), "two encoded types are called {name}; rename the new one");
    }
}

fn is_format_constant(name: &str) -> bool {
    !name.starts_with("MPI_") && name.split('_').any(|word| FORMAT_CONSTANTS.contains(&word))
}

fn is_product(module: &str) -> bool {
    let is_test = |part: &str| {
        ["tests", "sim", "testnet", "fuzzing", "fake", "stress"]
            .iter()
            .any(|end| part.ends_with(end))
    };
    !module.split('/').any(is_test)
}

/// Parses `Name`, `Name = 1`, `Name(A, B)` or `Name { a: A }`.
fn parse_variant(tokens: &Tokens, tag: u8) -> Variant {
    let (attributes, rest) = strip_prefixes(tokens);
    let (name, serde) = (rest[0].clone(), attribute(&attributes, "serde"));
    let shape = rest.get(1).map_or(";", String::as_str);
    let tag = if shape == "=" { rest[2].parse().expect("a discriminant is a number") } else { tag };
    let fields = if matches!(shape, "(" | "{") { split(group(&rest[1..]).0, ",") } else { vec![] };
    let field = |(position, tokens): (usize, &Tokens)| {
        let (attributes, rest) = strip_prefixes(tokens);
        let (name, kind) =
            if shape == "{" { (rest[0].clone(), &rest[2..]) } else { (position.to_string(), rest) };
        let with = attribute(&attributes, "rkyv");
        assert!(with.is_empty() || with.ends_with("Skip"), "unsupported rkyv attribute {with}");
        let serde = attribute(&attributes, "serde");
        Field { name, kind: kind.to_vec(), serde, is_skipped: !with.is_empty() }
    };
    Variant { name, tag, serde, fields: fields.into_iter().enumerate().map(field).collect() }
}

/// Separates the attributes from an item, and drops its visibility.
fn strip_prefixes(mut tokens: &Tokens) -> (Vec<&Tokens>, &Tokens) {
    let mut attributes = Vec::new();
    while tokens[0] == "#" {
        let (attribute, rest) = group(&tokens[1..]);
        attributes.push(attribute);
        tokens = rest;
    }
    if tokens[0] == "pub" {
        let is_restricted = tokens[1] == "(" && ["crate", "super", "in"].contains(&&*tokens[2]);
        tokens = if is_restricted { group(&tokens[1..]).1 } else { &tokens[1..] };
    }
    (attributes, tokens)
}

/// The arguments of all attributes with this name.
fn attribute(attributes: &[&Tokens], name: &str) -> String {
    let named = attributes.iter().filter(|tokens| tokens[0] == name);
    let arguments = named.flat_map(|tokens| split(group(&tokens[1..]).0, ","));
    arguments.map(join).collect::<Vec<_>>().join(", ")
}

fn starts_with(tokens: &Tokens, prefix: &[&str]) -> bool {
    tokens.get(..prefix.len()).is_some_and(|start| start == prefix)
}

/// Splits tokens that start with a bracket into its contents and what follows it.
pub fn group(tokens: &Tokens) -> (&Tokens, &Tokens) {
    let mut depth = 0;
    for (at, token) in tokens.iter().enumerate() {
        depth += nesting(token, tokens[0] == "<");
        if depth == 0 {
            return (&tokens[1..at], &tokens[at + 1..]);
        }
    }
    panic!("unbalanced brackets in {}", join(tokens));
}

/// Splits at the separators outside brackets, up to the end of the enclosing brackets.
pub fn split<'a>(tokens: &'a Tokens, separator: &str) -> Vec<&'a Tokens> {
    let (mut parts, mut depth, mut start, mut end) = (Vec::new(), 0, 0, tokens.len());
    for (at, token) in tokens.iter().enumerate() {
        depth += nesting(token, separator == ",");
        if depth < 0 {
            end = at;
            break;
        } else if depth == 0 && token == separator {
            parts.push(&tokens[start..at]);
            start = at + 1;
        }
    }
    parts.extend(Some(&tokens[start..end]).filter(|last| !last.is_empty()));
    parts
}

fn nesting(token: &str, in_type: bool) -> i32 {
    match token {
        "(" | "[" | "{" => 1,
        ")" | "]" | "}" => -1,
        "<" if in_type => 1,
        ">" if in_type => -1,
        _ => 0,
    }
}

pub fn join(tokens: &Tokens) -> String {
    let spaced = |token: &String| match token.as_str() {
        "," | ";" => format!("{token} "),
        _ => token.clone(),
    };
    tokens.iter().map(spaced).collect()
}

/// Words, literals and punctuation characters, without comments.
pub fn tokenize(mut text: &str) -> Vec<String> {
    let is_word = |c: char| c.is_alphanumeric() || c == '_';
    let mut tokens = Vec::new();
    while let Some(first) = text.chars().next() {
        let after = |from: usize, end: &str| text[from..].find(end).map(|at| from + at + end.len());
        let len = match first {
            '/' if text.starts_with("//") => after(0, "\n"),
            'r' if text.starts_with("r#\"") => after(3, "\"#"),
            '\'' if text.starts_with("'\\") => after(3, "'"),
            '\'' if text.chars().nth(2) == Some('\'') => after(1, "'"),
            '"' => {
                let mut is_escaped = true;
                let is_end = |c: char| {
                    let is_end = c == '"' && !is_escaped;
                    is_escaped = c == '\\' && !is_escaped;
                    is_end
                };
                text.find(is_end).map(|at| at + 1)
            }
            _ if is_word(first) => text.find(|c| !is_word(c)),
            _ => Some(first.len_utf8()),
        };
        let (token, rest) = text.split_at(len.unwrap_or(text.len()));
        if !first.is_whitespace() && !token.starts_with("//") {
            tokens.push(token.to_owned());
        }
        text = rest;
    }
    tokens
}
