//! The golden file: one line for each encoding, with the protocol version that introduced it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use super::samples::Shape;
use super::source::{Definitions, Field, TypeDefinition, render};

const HEADER: &str = "\
# The encodings of all messages and stored formats. ./scripts/golden generates this file; see
# docs/internals/protocol.md. Columns: the protocol version that introduced it, kind, name, encoding.
";
/// The kind of a function's fingerprint. Such a function may be new without being a new format.
const CODE: &str = "code";

/// Each encoding, by its kind and name.
pub type Encodings = BTreeMap<String, String>;

pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The encodings that follow from the definitions.
pub fn describe(all: &Definitions) -> Encodings {
    let mut encodings = Encodings::new();
    for (name, definition) in &all.types {
        describe_type(all, name, definition, &mut encodings);
    }
    for (name, value) in &all.constants {
        encodings.insert(format!("const {name}"), value.clone());
    }
    for (name, tokens) in &all.functions {
        // FNV-1a. Commas and braces are left out, because they depend on the formatting.
        let significant = tokens.iter().filter(|token| !matches!(token.as_str(), "," | "{" | "}"));
        // `wire::encode` and `faasm_wire::encode` are the same function.
        let significant = significant.map(|token| token.strip_prefix("faasm_").unwrap_or(token));
        let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
        let hash = significant.flat_map(|token| token.bytes()).fold(0xcbf2_9ce4_8422_2325, step);
        encodings.insert(format!("{CODE} {name}"), format!("{hash:016x}"));
    }
    encodings
}

fn describe_type(all: &Definitions, name: &str, definition: &TypeDefinition, into: &mut Encodings) {
    let shape = definition.is_archived.then(|| Shape::of(all, name));
    let typed = |field: &Field| format!("{}: {}", field.name, render(&field.kind));
    for variant in &definition.variants {
        let path =
            if definition.is_enum { format!("{name}::{}", variant.name) } else { name.into() };
        if let Some(shape) = &shape {
            let fields = variant.fields.iter().filter(|field| !field.is_skipped);
            let fields = fields.map(typed).collect::<Vec<_>>().join(", ");
            let bytes = hex(&shape.sample((name, variant.tag)));
            into.insert(format!("rkyv {path}"), format!("{{{fields}}} {bytes}"));
        } else if definition.json.is_none() {
            into.insert(format!("tag {path}"), variant.tag.to_string());
        }
        // A JSON field has a line of its own, because a later version may add fields.
        if let Some(attributes) = &definition.json {
            into.insert(format!("json {path}"), format!("[{attributes}] [{}]", variant.serde));
            for field in &variant.fields {
                let encoding = format!("{} [{}]", render(&field.kind), field.serde);
                into.insert(format!("json {path}.{}", field.name), encoding);
            }
        }
    }
}

#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct Manifest {
    /// The newest version that was released, or 0.
    pub released: u16,
    lines: BTreeMap<String, (u16, String)>,
}

impl Manifest {
    pub fn parse(text: &str) -> Self {
        let mut manifest = Self::default();
        let number = |text: &str| text.parse().expect("a version is a number");
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            match line.splitn(4, ' ').collect::<Vec<_>>()[..] {
                ["released", version] => manifest.released = number(version),
                [version, kind, name, encoding] => {
                    let entry = (number(version), encoding.to_owned());
                    manifest.lines.insert(format!("{kind} {name}"), entry);
                }
                _ => panic!("invalid line in the golden file: {line}"),
            }
        }
        manifest
    }

    pub fn render(&self) -> String {
        let mut text = format!("{HEADER}released {}\n", self.released);
        for (key, (version, encoding)) in &self.lines {
            writeln!(text, "{version} {key} {encoding}").expect("a string accepts any text");
        }
        text
    }

    /// Accepts the current fingerprints of functions, which were edited, moved or removed without
    /// changing a format.
    pub fn accept_refactoring(&mut self, current: &Encodings) {
        self.lines.retain(|key, _| !key.starts_with(CODE) || current.contains_key(key));
        for (key, (_, hash)) in self.lines.iter_mut().filter(|(key, _)| key.starts_with(CODE)) {
            hash.clone_from(&current[key]);
        }
    }

    /// Returns the manifest of `current` for a build whose newest version is `newest`, and a
    /// description of each difference. Fails with the differences that would break another build.
    pub fn update(
        &self,
        current: &Encodings,
        newest: u16,
    ) -> Result<(Self, Vec<String>), Vec<String>> {
        let is_frozen = |version: u16| version <= self.released || version < newest;
        let (mut updated, mut allowed, mut forbidden) = (self.clone(), Vec::new(), Vec::new());
        for key in self.lines.keys().chain(current.keys()).collect::<BTreeSet<_>>() {
            let (is_breaking, difference) = match (self.lines.get(key), current.get(key)) {
                (Some((_, old)), Some(new)) if old == new => continue,
                (Some((version, old)), new) => {
                    let new = new.map_or("removed", String::as_str);
                    (
                        is_frozen(*version),
                        format!("{key} of version {version}\n  was {old}\n  now {new}"),
                    )
                }
                (None, _) => {
                    let needs_version = is_frozen(newest) && !key.starts_with(CODE);
                    let remedy = if needs_version { "; raise PROTOCOL_MAX first" } else { "" };
                    (needs_version, format!("{key} is new{remedy}"))
                }
            };
            if is_breaking {
                forbidden.push(difference)
            } else {
                allowed.push(difference)
            }
            match current.get(key) {
                Some(new) => updated.lines.insert(key.clone(), (newest, new.clone())),
                None => updated.lines.remove(key),
            };
        }
        if forbidden.is_empty() { Ok((updated, allowed)) } else { Err(forbidden) }
    }
}
