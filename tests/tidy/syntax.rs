//! The syntax trees of the sources, for the rules that a text search cannot check.

use std::path::Path;

use syn::punctuated::Punctuated;
use syn::visit::{self, Visit};
use syn::{Attribute, Expr, Item, Meta, Token};

use super::{ROOT, files};

/// A module that has its own file.
pub struct Module {
    /// Starts with the directory of the crate, as in `["net", "peer"]`.
    pub path: Vec<String>,
    /// Relative to the root of the repository.
    pub file: String,
    /// Without the items that are compiled only for tests.
    pub syntax: syn::File,
}

pub fn parse(file: &str) -> syn::File {
    let text = std::fs::read_to_string(Path::new(ROOT).join(file));
    let text = text.unwrap_or_else(|error| panic!("{file}: {error}"));
    syn::parse_file(&text).unwrap_or_else(|error| panic!("{file}: {error}"))
}

/// The product modules of all crates in a directory, found by following `mod` declarations.
pub fn product_modules(directory: &str) -> Vec<Module> {
    let mut modules = Vec::new();
    for source in files(directory, &["rs"]) {
        if let ["src", name, "lib.rs"] = source.name.split('/').collect::<Vec<_>>()[..] {
            load(&source.name, vec![name.to_owned()], &mut modules);
        }
    }
    assert!(!modules.is_empty(), "{directory} contains no crate");
    modules
}

fn load(file: &str, path: Vec<String>, modules: &mut Vec<Module>) {
    let mut syntax = parse(file);
    syntax.items.retain(|item| !is_test_only(attributes(item)));
    let (directory, _) = file.rsplit_once('/').expect("sources are in src/");
    let children = if is_index(file) { directory } else { file.trim_end_matches(".rs") };
    for item in &syntax.items {
        let Item::Mod(syn::ItemMod { ident, attrs, content: None, .. }) = item else { continue };
        let explicit = attrs.iter().find(|it| it.path().is_ident("path"));
        let plain = format!("{children}/{ident}.rs");
        let child = match explicit.and_then(|it| value(&it.meta)) {
            Some(name) => format!("{directory}/{name}"),
            None if Path::new(ROOT).join(&plain).exists() => plain,
            None => format!("{children}/{ident}/mod.rs"),
        };
        load(&child, [&path[..], &[ident.to_string()]].concat(), modules);
    }
    modules.push(Module { path, file: file.to_owned(), syntax });
}

/// Whether a file declares the other modules of its directory.
pub fn is_index(file: &str) -> bool {
    file.ends_with("/mod.rs") || file.ends_with("/lib.rs")
}

fn attributes(item: &Item) -> &[Attribute] {
    match item {
        Item::Enum(it) => &it.attrs,
        Item::Fn(it) => &it.attrs,
        Item::Impl(it) => &it.attrs,
        Item::Mod(it) => &it.attrs,
        Item::Struct(it) => &it.attrs,
        Item::Type(it) => &it.attrs,
        Item::Use(it) => &it.attrs,
        _ => &[],
    }
}

/// Crates have features only to share test support, so those count as tests.
pub fn is_test_only(attributes: &[Attribute]) -> bool {
    fn implies_test(condition: &Meta) -> bool {
        match condition.path().get_ident().map(ToString::to_string).as_deref() {
            Some("test" | "feature") => true,
            Some("any") => nested(condition).iter().all(implies_test),
            Some("all" | "cfg") => nested(condition).iter().any(implies_test),
            _ => false,
        }
    }
    attributes.iter().any(|attribute| implies_test(&attribute.meta))
}

fn nested(meta: &Meta) -> Punctuated<Meta, Token![,]> {
    let list = meta.require_list().and_then(|it| it.parse_args_with(Punctuated::parse_terminated));
    list.expect("the attribute should have a list of arguments")
}

/// Finds `key` in `#[name(key)]` or `#[name(key = value)]`.
pub fn argument(attributes: &[Attribute], name: &str, key: &str) -> Option<Meta> {
    let named = attributes.iter().filter(|it| it.path().is_ident(name));
    named.flat_map(|it| nested(&it.meta)).find(|it| it.path().is_ident(key))
}

/// The string in `key = "string"`.
pub fn value(meta: &Meta) -> Option<String> {
    string(&meta.require_name_value().ok()?.value)
}

pub fn string(expression: &Expr) -> Option<String> {
    match expression {
        Expr::Lit(syn::ExprLit { lit: syn::Lit::Str(text), .. }) => Some(text.value()),
        _ => None,
    }
}

/// The name of the struct, enum or trait that an item defines.
pub fn type_name(item: &Item) -> Option<&syn::Ident> {
    match item {
        Item::Struct(it) => Some(&it.ident),
        Item::Enum(it) => Some(&it.ident),
        Item::Trait(it) => Some(&it.ident),
        _ => None,
    }
}

/// Visits all items, including those inside functions and inline modules.
pub fn for_each_item(file: &syn::File, action: impl FnMut(&Item)) {
    struct Items<F>(F);
    impl<F: FnMut(&Item)> Visit<'_> for Items<F> {
        fn visit_item(&mut self, item: &Item) {
            self.0(item);
            visit::visit_item(self, item);
        }
    }
    Items(action).visit_file(file);
}
