//! Finds the definitions in `src/` that determine an encoding.

use std::collections::BTreeMap;
use std::path::Path;

use proc_macro2::{Delimiter, TokenTree};
use quote::ToTokens;
use syn::parse::ParseStream;
use syn::punctuated::Punctuated;
use syn::visit::{self, Visit};
use syn::{Attribute, Ident, Token};

/// Components that encode nothing for another node or for a later start of a node. Backups and the
/// timekeeper's file, without which a node also starts, have a format version of their own.
const LOCAL_COMPONENTS: &[&str] = &[
    "api",
    "backup",
    "cc",
    "cli",
    "config",
    "deploy",
    "embedded",
    "gateway",
    "instance",
    "membership",
    "rewrite",
    "telemetry",
    "terminal",
    "timekeeper",
];
/// The files of those components that define parts of a job's checkpoint.
const CHECKPOINT_FILES: [&str; 5] = [
    "instance/checkpoint/format",
    "instance/files/saved",
    "instance/files/synthetic",
    "instance/host/wasi/descriptors",
    "instance/host/wasi/saved",
];
/// Crates of unrelated modules, each of which counts as a component, as in `id::NodeId`.
const COLLECTIONS: [&str; 2] = ["types/", "util/"];
/// Files that only convert numbers for a guest's memory or for an external service.
const LOCAL_FILES: [&str; 6] =
    ["monitor/otlp", "mpi/api/env", "mpi/api/p2p/status", "mpi/memory", "mpi/ops", "mpi/types"];
/// A function that calls one of these encodes or decodes bytes by hand.
const BYTE_CONVERSIONS: [&str; 4] = ["_le_bytes", "_be_bytes", "put_u32_le", "put_u64_le"];
/// A constant whose name has one of these words identifies a format.
const FORMAT_CONSTANTS: [&str; 4] = ["VERSION", "FORMAT", "MAGIC", "ALPN"];

#[derive(Default)]
pub struct Definitions {
    /// By `component::Name`.
    pub types: BTreeMap<String, TypeDefinition>,
    /// Type aliases, by name.
    pub aliases: BTreeMap<String, syn::Type>,
    /// The values of all constants, by name.
    pub values: BTreeMap<String, String>,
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
    pub kind: syn::Type,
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
                if path.is_dir() && !path.is_symlink() {
                    directories.push(path)
                } else {
                    files.push(path)
                }
            }
        }
        files.sort();
        for path in files {
            let name =
                path.strip_prefix(src).expect("the file should be in src/").to_string_lossy();
            if let Some(module) = name.strip_suffix(".rs").filter(|module| is_product(module)) {
                all.add_file(
                    module,
                    &std::fs::read_to_string(&path).expect("the source should be UTF-8"),
                );
            }
        }
        all
    }

    /// Adds the definitions of the file `src/MODULE.rs`.
    pub fn add_file(&mut self, module: &str, text: &str) {
        let module = COLLECTIONS.iter().find_map(|it| module.strip_prefix(it)).unwrap_or(module);
        let component = module.split('/').next().unwrap_or(module);
        let is_in_checkpoints = CHECKPOINT_FILES.iter().any(|file| module.starts_with(file));
        if is_in_checkpoints || !LOCAL_COMPONENTS.contains(&component) {
            let file = syn::parse_file(text).unwrap_or_else(|error| panic!("{module}: {error}"));
            Collector { all: self, module, component }.visit_file(&file);
        }
    }
}

/// Adds the definitions of one file.
struct Collector<'a> {
    all: &'a mut Definitions,
    module: &'a str,
    component: &'a str,
}

impl Visit<'_> for Collector<'_> {
    fn visit_item(&mut self, item: &syn::Item) {
        match item {
            syn::Item::Mod(it) if it.ident == "tests" => return,
            syn::Item::Const(it) => self.add_constant(&it.ident, &it.expr),
            syn::Item::Fn(it) => self.add_function(&it.sig.ident, &it.block),
            syn::Item::Macro(it) if self.is_mpi_image(&it.mac) => self.add_mpi_image(&it.mac),
            syn::Item::Struct(it) => self.add_type(&it.clone().into()),
            syn::Item::Enum(it) => self.add_type(&it.clone().into()),
            syn::Item::Macro(it) if it.mac.path.is_ident("codes") => {
                self.add_type(&it.mac.parse_body_with(parse_errno).expect("invalid error codes"));
            }
            syn::Item::Macro(it) if it.ident.as_ref().is_none_or(|name| name != "codes") => {
                let tokens = tokens(&it.mac);
                let derives = tokens.iter().any(|it| it == "Archive" || it == "Deserialize");
                let is_encoding = derives || self.converts_bytes(&tokens);
                assert!(
                    !is_encoding,
                    "a macro in {} hides an encoding from this test",
                    self.module
                );
            }
            syn::Item::Type(it) => {
                self.all.aliases.insert(it.ident.to_string(), (*it.ty).clone());
            }
            _ => {}
        }
        visit::visit_item(self, item);
    }

    fn visit_impl_item(&mut self, item: &syn::ImplItem) {
        match item {
            syn::ImplItem::Const(it) => self.add_constant(&it.ident, &it.expr),
            syn::ImplItem::Fn(it) if self.is_mpi_image(&it.sig) => self.add_mpi_image(&it.block),
            syn::ImplItem::Fn(it) => self.add_function(&it.sig.ident, &it.block),
            _ => {}
        }
        visit::visit_impl_item(self, item);
    }

    fn visit_trait_item_fn(&mut self, item: &syn::TraitItemFn) {
        if let Some(body) = &item.default {
            self.add_function(&item.sig.ident, body);
        }
        visit::visit_trait_item_fn(self, item);
    }
}

impl Collector<'_> {
    fn key(&self, name: &Ident) -> String {
        format!("{}::{name}", self.module.replace('/', "::"))
    }

    /// Whether a macro or a signature belongs to the encoding of MPI's state in a checkpoint.
    fn is_mpi_image(&self, syntax: &impl ToTokens) -> bool {
        let is_marker = |token: &String| token == "persist" || token == "ImageWriter";
        self.module.starts_with("mpi/image/")
            || (self.component == "mpi" && tokens(syntax).iter().any(is_marker))
    }

    fn add_mpi_image(&mut self, syntax: &impl ToTokens) {
        let key = format!("{}::persist", self.module.replace('/', "::"));
        self.all.functions.entry(key).or_default().extend(tokens(syntax));
    }

    fn converts_bytes(&self, tokens: &[String]) -> bool {
        let converts = |token: &String| BYTE_CONVERSIONS.iter().any(|end| token.ends_with(end));
        tokens.iter().any(converts) && !LOCAL_FILES.iter().any(|file| self.module.starts_with(file))
    }

    fn add_constant(&mut self, name: &Ident, value: &syn::Expr) {
        if is_format_constant(&name.to_string()) {
            self.all.constants.insert(self.key(name), render(value));
        }
        self.all.values.insert(name.to_string(), render(value));
    }

    fn add_function(&mut self, name: &Ident, body: &syn::Block) {
        let (key, body) = (self.key(name), tokens(body));
        if key == "consensus::snapshot::sections" {
            for section in body.iter().filter(|token| token.starts_with('"')) {
                let key = format!("{key}::{}", section.trim_matches('"'));
                self.all.constants.insert(key, section.clone());
            }
        }
        if self.converts_bytes(&body) {
            self.all.functions.entry(key).or_default().extend(body);
        }
    }

    fn add_type(&mut self, item: &syn::DeriveInput) {
        let derives = arguments(&item.attrs, "derive");
        let has = |name: &str| derives.split(", ").any(|derive| derive == name);
        let is_archived = has("Archive") || has("rkyv::Archive");
        let is_json = has("serde::Deserialize") || (has("Deserialize") && !is_archived);
        // The network sends the discriminants of these enums, such as service ids.
        let is_enum = matches!(item.data, syn::Data::Enum(_));
        let is_numbered =
            self.component == "net" && is_enum && !arguments(&item.attrs, "repr").is_empty();
        if !(is_archived || is_json || is_numbered) {
            return;
        }
        let definition = TypeDefinition {
            component: self.component.to_owned(),
            is_enum,
            is_archived,
            json: is_json.then(|| arguments(&item.attrs, "serde")),
            variants: variants(&item.data),
        };
        let name = format!("{}::{}", self.component, item.ident);
        let previous = self.all.types.insert(name.clone(), definition);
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

/// `Errno` is generated by a macro from lines of the form `Name = 1, "TEXT";`.
fn parse_errno(input: ParseStream<'_>) -> syn::Result<syn::DeriveInput> {
    let line = |input: ParseStream<'_>| {
        let variant: syn::Variant = input.parse()?;
        input.parse::<Token![,]>()?;
        input.parse::<syn::LitStr>()?;
        Ok(variant)
    };
    let variants = input.parse_terminated(line, Token![;])?.into_iter();
    Ok(syn::parse_quote! { #[derive(Archive)] enum Errno { #(#variants),* } })
}

fn variants(data: &syn::Data) -> Vec<Variant> {
    let mut all: Vec<Variant> = Vec::new();
    match data {
        syn::Data::Struct(data) => {
            let fields = fields(&data.fields);
            all.push(Variant { name: String::new(), tag: 0, serde: String::new(), fields });
        }
        syn::Data::Enum(data) => {
            for variant in &data.variants {
                let tag = match &variant.discriminant {
                    Some((_, tag)) => render(tag).parse().expect("a discriminant is a number"),
                    None => all.last().map_or(0, |last| last.tag + 1),
                };
                let (name, serde) = (variant.ident.to_string(), arguments(&variant.attrs, "serde"));
                all.push(Variant { name, tag, serde, fields: fields(&variant.fields) });
            }
        }
        syn::Data::Union(_) => unreachable!("unions are not collected"),
    }
    all
}

fn fields(fields: &syn::Fields) -> Vec<Field> {
    let field = |(field, member): (&syn::Field, syn::Member)| {
        let with = arguments(&field.attrs, "rkyv");
        // A field in padding leaves the layout as it is, and is 0 in the samples.
        let is_outside_layout = with.ends_with("Skip") || with.ends_with("InPadding");
        assert!(with.is_empty() || is_outside_layout, "unsupported rkyv attribute {with}");
        let serde = arguments(&field.attrs, "serde");
        Field { name: render(&member), kind: field.ty.clone(), serde, is_skipped: !with.is_empty() }
    };
    fields.iter().zip(fields.members()).map(field).collect()
}

/// The arguments of all attributes with this name.
fn arguments(attributes: &[Attribute], name: &str) -> String {
    let parser = Punctuated::<syn::Meta, Token![,]>::parse_terminated;
    let named = attributes.iter().filter(|attribute| attribute.path().is_ident(name));
    let arguments = named.flat_map(|it| it.parse_args_with(parser).expect("invalid attribute"));
    arguments.map(|argument| render(&argument)).collect::<Vec<_>>().join(", ")
}

/// Source text in a form that does not depend on its formatting.
pub fn render(syntax: &impl ToTokens) -> String {
    let spaced = |token: String| if token == "," || token == ";" { token + " " } else { token };
    tokens(syntax).into_iter().map(spaced).collect()
}

/// Identifiers, literals and punctuation characters, without doc comments.
fn tokens(syntax: &impl ToTokens) -> Vec<String> {
    let mut all: Vec<String> = Vec::new();
    for tree in syntax.to_token_stream() {
        let TokenTree::Group(group) = tree else {
            all.push(tree.to_string());
            continue;
        };
        let inner = tokens(&group.stream());
        if inner.first().is_some_and(|it| it == "doc") && all.pop_if(|it| it == "#").is_some() {
            continue;
        }
        let (open, close) = match group.delimiter() {
            Delimiter::Parenthesis => ("(", ")"),
            Delimiter::Brace => ("{", "}"),
            Delimiter::Bracket => ("[", "]"),
            Delimiter::None => ("", ""),
        };
        all.push(open.to_owned());
        all.extend(inner);
        all.push(close.to_owned());
    }
    all
}
