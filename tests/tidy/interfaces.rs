//! The commands, routes and settings of the product. They are read from its sources, so that the
//! manual can be checked without running it.

use std::collections::{BTreeMap, BTreeSet};

use syn::punctuated::Punctuated;
use syn::visit::{self, Visit};
use syn::{Expr, Fields, Item, Token};

use super::syntax::{Module, argument, product_modules, string, type_name, value};
use super::vocabulary::words;

/// A command of `faasm`, as clap derives it.
#[derive(Default)]
pub struct Command {
    /// The long options.
    pub options: BTreeSet<String>,
    pub subcommands: BTreeMap<String, Command>,
}

impl Command {
    pub fn root() -> Self {
        let mut root = Self::default();
        root.options.extend(["help", "version"].map(String::from));
        root.add_type(&product_modules("src/cli"), &[], &syn::parse_quote!(Cli));
        root
    }

    /// Whether this command or one below it has a long option.
    pub fn has_option(&self, name: &str) -> bool {
        self.options.contains(name) || self.subcommands.values().any(|it| it.has_option(name))
    }

    fn add_type(&mut self, modules: &[Module], scope: &[String], kind: &syn::Type) {
        match definition(modules, scope, kind) {
            Some((scope, Item::Struct(item))) => self.add_fields(modules, scope, &item.fields),
            Some((scope, Item::Enum(item))) => {
                for variant in &item.variants {
                    let name =
                        argument(&variant.attrs, "command", "name").and_then(|it| value(&it));
                    let name = name.unwrap_or_else(|| {
                        words(&variant.ident.to_string()).trim().replace(' ', "-")
                    });
                    self.subcommands.entry(name).or_default().add_fields(
                        modules,
                        scope,
                        &variant.fields,
                    );
                }
            }
            _ => panic!("{} is not defined in src/cli", quote::quote!(#kind)),
        }
    }

    fn add_fields(&mut self, modules: &[Module], scope: &[String], fields: &Fields) {
        for field in fields {
            let has = |key| argument(&field.attrs, "command", key).is_some();
            match &field.ident {
                Some(name) if !has("flatten") && !has("subcommand") => {
                    let default = name.to_string().trim_start_matches("r#").replace('_', "-");
                    let long = argument(&field.attrs, "arg", "long");
                    self.options.extend(long.map(|long| value(&long).unwrap_or(default)));
                }
                _ => self.add_type(modules, scope, &field.ty),
            }
        }
    }
}

/// Finds the definition of `T`, `Option<T>` or `Box<T>`, and the path of its module. Among types of
/// the same name, it takes the closest to the path that is written in the module `scope`.
fn definition<'a>(
    modules: &'a [Module],
    scope: &[String],
    kind: &syn::Type,
) -> Option<(&'a [String], &'a Item)> {
    let syn::Type::Path(syn::TypePath { path, .. }) = kind else { return None };
    let last = path.segments.last()?;
    if let syn::PathArguments::AngleBracketed(list) = &last.arguments
        && let Some(syn::GenericArgument::Type(inner)) = list.args.first()
    {
        return definition(modules, scope, inner);
    }
    let is_mentioned =
        |name| scope.contains(name) || path.segments.iter().any(|it| it.ident == name);
    let items = modules.iter().flat_map(|it| it.syntax.items.iter().map(|item| (&*it.path, item)));
    items.filter(|(_, item)| type_name(item) == Some(&last.ident)).max_by_key(|(module, _)| {
        (module.iter().filter(|name| is_mentioned(*name)).count(), std::cmp::Reverse(module.len()))
    })
}

/// The names of the settings in each section of a node's options.
pub fn settings() -> BTreeMap<String, BTreeSet<String>> {
    let modules = product_modules("src/config");
    let fields = |kind: &syn::Type| match definition(&modules, &[], kind)? {
        (_, Item::Struct(item)) => Some(item.fields.iter()),
        _ => None,
    };
    let name = |field: &syn::Field| field.ident.as_ref().map(ToString::to_string);
    let sections = fields(&syn::parse_quote!(NodeOptions)).expect("NodeOptions should be a struct");
    sections
        .filter_map(|it| Some((name(it)?, fields(&it.ty)?.filter_map(name).collect())))
        .collect()
}

/// The methods and paths in the gateway's route table, as in `row("GET", "/v1/calls/{id}", …)`.
pub fn routes() -> Vec<(String, String)> {
    struct Routes(Vec<(String, String)>);
    impl Visit<'_> for Routes {
        fn visit_macro(&mut self, call: &syn::Macro) {
            if let Ok(items) = call.parse_body_with(Punctuated::<Expr, Token![,]>::parse_terminated)
            {
                items.iter().for_each(|item| self.visit_expr(item));
            }
        }

        fn visit_expr_call(&mut self, call: &syn::ExprCall) {
            let mut strings = call.args.iter().map_while(string);
            self.0.extend(strings.next().zip(strings.next().filter(|path| path.starts_with('/'))));
            visit::visit_expr_call(self, call);
        }
    }
    let mut routes = Routes(Vec::new());
    for module in product_modules("src/gateway") {
        if module.path.iter().any(|name| name == "routes") {
            routes.visit_file(&module.syntax);
        }
    }
    routes.0
}
