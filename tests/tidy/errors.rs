//! Errors are types. Only the command line, which just prints them, may use strings.

use quote::ToTokens;
use syn::visit::{self, Visit};

use super::assert_none;
use super::syntax::{is_test_only, product_modules};

/// Collects the line of every `Result<_, String>`.
struct StringErrors(Vec<usize>);

impl Visit<'_> for StringErrors {
    fn visit_impl_item_fn(&mut self, method: &syn::ImplItemFn) {
        if !is_test_only(&method.attrs) {
            visit::visit_impl_item_fn(self, method);
        }
    }

    fn visit_path_segment(&mut self, segment: &syn::PathSegment) {
        if ["Result", "Ok", "Err"].iter().any(|name| segment.ident == name)
            && let syn::PathArguments::AngleBracketed(list) = &segment.arguments
            && list.args.get(1).to_token_stream().to_string() == "String"
        {
            self.0.push(segment.ident.span().start().line);
        }
        visit::visit_path_segment(self, segment);
    }
}

fn string_errors(file: &syn::File) -> Vec<usize> {
    let mut found = StringErrors(Vec::new());
    found.visit_file(file);
    found.0
}

#[test]
fn only_the_command_line_uses_strings_as_errors() {
    let mut broken = Vec::new();
    for module in product_modules("src").iter().filter(|module| module.path[0] != "cli") {
        let lines = string_errors(&module.syntax);
        broken.extend(lines.iter().map(|line| format!("{}:{line}", module.file)));
    }
    assert_none("`Result<_, String>`; define an error enum", &broken);
}

#[test]
fn string_errors_are_recognised() {
    for (code, count) in [
        ("fn f() -> Result<(u8, u8), String> {}", 1),
        ("type T = BoxFuture<'static, std::result::Result<Vec<u8>, String>>;", 1),
        ("fn f() { items.collect::<Result<_, String>>(); }", 1),
        ("fn f() -> Result<BTreeMap<u8, String>, Error> {}", 0),
        ("fn f() -> io::Result<String> {}", 0),
        ("impl T { #[cfg(test)] fn f() -> Result<(), String> {} }", 0),
        ("impl T { #[cfg(not(test))] fn f() -> Result<(), String> {} }", 1),
    ] {
        assert_eq!(string_errors(&syn::parse_file(code).unwrap()).len(), count, "{code}");
    }
}
