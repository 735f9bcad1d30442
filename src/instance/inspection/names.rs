//! Turns the symbols of C++, Rust and Fortran into the names that their source uses. Pure.

use std::fmt::{self, Write};

/// Longer names and paths are truncated. Templates expand to names of any length.
const MAX_CHARS: usize = 400;
/// The length of the hash at the end of Rust's legacy symbols.
const RUST_HASH_DIGITS: usize = 16;
/// The demangler recurses, and runs on a guest's stack.
const MAX_NESTING: u32 = 48;
/// Clang renames `main` according to its parameters.
const MAIN_SYMBOLS: [&str; 2] = ["__original_main", "__main_argc_argv"];
/// The libc's prefix for the names of its imports.
const WASI_IMPORT_PREFIX: &str = "__imported_wasi_snapshot_preview1_";

pub fn readable_name(symbol: &str) -> String {
    if MAIN_SYMBOLS.contains(&symbol) {
        return "main".to_owned();
    }
    // Link-time optimization appends this to the names of local functions.
    let symbol = symbol.split_once(".llvm.").map_or(symbol, |(name, _)| name);
    let symbol = printable(symbol.strip_prefix(WASI_IMPORT_PREFIX).unwrap_or(symbol));
    rust_name(&symbol)
        .or_else(|| cpp_name(&symbol))
        .or_else(|| fortran_name(&symbol))
        .unwrap_or(symbol)
}

/// Makes a module's text safe for one line of a terminal or a log.
pub fn printable(text: &str) -> String {
    let changes_direction = |c| matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    let replace = |c: char| if c.is_control() || changes_direction(c) { '?' } else { c };
    text.chars().take(MAX_CHARS).map(replace).collect()
}

/// Stops a demangler, whose output can grow exponentially.
#[derive(Default)]
struct BoundedName {
    text: String,
    is_truncated: bool,
}

impl Write for BoundedName {
    fn write_str(&mut self, part: &str) -> fmt::Result {
        self.is_truncated = self.text.len() >= MAX_CHARS;
        if self.is_truncated {
            return Err(fmt::Error);
        }
        self.text.push_str(part);
        Ok(())
    }
}

impl BoundedName {
    fn write(demangle: impl FnOnce(&mut Self) -> fmt::Result) -> Option<String> {
        let mut name = Self::default();
        let result = demangle(&mut name);
        (result.is_ok() || name.is_truncated).then(|| printable(&name.text))
    }
}

/// The linker has already split a legacy symbol into its parts, but has left their escapes.
fn rust_name(symbol: &str) -> Option<String> {
    let is_hash = |text: &str| {
        text.len() == RUST_HASH_DIGITS && text.bytes().all(|byte| byte.is_ascii_hexdigit())
    };
    let is_legacy = symbol
        .strip_suffix('E')
        .and_then(|it| it.rsplit_once("17h"))
        .is_some_and(|it| is_hash(it.1));
    let mangled = if symbol.starts_with("_R") || is_legacy {
        symbol.to_owned()
    } else {
        symbol.rsplit_once("::h").filter(|(_, hash)| is_hash(hash))?;
        let parts: String =
            symbol.split("::").map(|part| format!("{}{part}", part.len())).collect();
        format!("_ZN{parts}E")
    };
    let demangled = rustc_demangle::try_demangle(&mangled).ok()?;
    BoundedName::write(|name| write!(name, "{demangled:#}"))
}

fn cpp_name(symbol: &str) -> Option<String> {
    symbol.strip_prefix("_Z")?;
    let parsing = cpp_demangle::ParseOptions::default().recursion_limit(MAX_NESTING);
    let parsed = cpp_demangle::Symbol::new_with_options(symbol, &parsing).ok()?;
    let options =
        cpp_demangle::DemangleOptions::new().no_return_type().recursion_limit(MAX_NESTING);
    BoundedName::write(|name| parsed.structured_demangle(name, &options))
}

/// Flang writes names in lower case, and puts a capital letter before each, as in
/// `_QMmodulePprocedure`. Those of its runtime library and its own helpers stay as they are.
fn fortran_name(symbol: &str) -> Option<String> {
    let path = symbol.strip_prefix("_Q")?;
    if let Some(suffix) = path.strip_prefix("Qmain") {
        return Some(format!("main program{suffix}"));
    }
    let is_procedure = path.contains('P') && path.starts_with(['M', 'F', 'P']);
    let names = path.split(|c: char| c.is_ascii_uppercase()).filter(|name| !name.is_empty());
    is_procedure.then(|| names.collect::<Vec<_>>().join("::"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn symbols_become_the_names_of_their_language() {
        for (symbol, name) in [
            ("main", "main"),
            ("__original_main", "main"),
            ("list_sort.llvm.1310", "list_sort"),
            ("__imported_wasi_snapshot_preview1_fd_read", "fd_read"),
            ("_ZN4grid4stepEPdi", "grid::step(double*, int)"),
            ("grid::step(double*, int)", "grid::step(double*, int)"),
            ("_ZN4core3cmp3max17h0123456789abcdefE", "core::cmp::max"),
            ("a::List$LT$T$GT$::push::h0123456789abcdef", "a::List<T>::push"),
            ("_RNvNtCs1234_7mycrate3foo3bar", "mycrate::foo::bar"),
            ("_QMsolverPrelax", "solver::relax"),
            ("_QMsolverFrelaxPsweep", "solver::relax::sweep"),
            ("_QQmain", "main program"),
            ("_Zinvalid", "_Zinvalid"),
        ] {
            assert_eq!(readable_name(symbol), name);
        }
    }

    #[test]
    fn a_name_is_one_short_line_without_control_characters() {
        assert_eq!(readable_name("a\n\x1b[2J\u{202e}b"), "a??[2J?b");
        assert_eq!(readable_name(&"é".repeat(5000)).chars().count(), MAX_CHARS);
        // Each substitution doubles the length of the type.
        let doubling: String =
            "0123456789ABCDEFGHIJKLMNOPQRST".chars().map(|n| format!("S_IS{n}_S{n}_E")).collect();
        assert!(readable_name(&format!("_Z1f1aIiiE{doubling}")).len() <= MAX_CHARS);
    }
}
