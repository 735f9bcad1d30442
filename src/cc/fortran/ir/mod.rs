//! Translates the LLVM IR that flang generates for its stand-in target into IR for WebAssembly.
//! `docs/internals/fortran.md` explains how the two targets differ.
//!
//! | file | responsibility |
//! |---|---|
//! | `syntax` | Tokens, and the structure of modules and calls |
//! | `allowlist` | Rejecting all that the translation does not know |
//! | `sizes` | Variables that exceed the address space |
//! | `complex` | Passing and returning `complex(4)` |
//! | `implicit` | Calls that differ in their number of arguments |
//! | `closures` | Internal procedures as arguments |
//! | `runtime` | Calls to the runtime library |
//! | `target` | Attributes, linkage, and replacements for intrinsics |
//! | `sanitizer` | Preparing the result for AddressSanitizer |

mod allowlist;
mod closures;
mod complex;
mod implicit;
mod runtime;
mod sanitizer;
mod sizes;
pub mod syntax;
mod target;
#[cfg(test)]
mod tests;

pub use runtime::RuntimeSignatures;
pub use sanitizer::sanitize_addresses;
use syntax::Module;

use crate::abi::Abi;

/// A construct that has no translation.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{place}: {construct} is not supported on WebAssembly")]
pub struct Untranslatable {
    /// The procedure or variable.
    place: String,
    construct: String,
}

impl Untranslatable {
    /// Attributes a construct to the procedure or variable with this symbol.
    pub fn new(symbol: &str, construct: impl Into<String>) -> Self {
        Self { place: source_name(symbol), construct: construct.into() }
    }
}

pub fn translate(
    text: &str,
    runtime: &RuntimeSignatures,
    abi: Abi,
) -> Result<String, Untranslatable> {
    let mut module = Module::parse(text);
    allowlist::check(&module)?;
    sizes::check(&mut module, abi)?;
    if abi == Abi::Lp64 {
        complex::unpack_arguments(&mut module);
    }
    complex::unpack_results(&mut module)?;
    implicit::extend_calls(&mut module);
    runtime::adapt_calls(&mut module, runtime, abi)?;
    closures::replace_trampolines(&mut module)?;
    target::retarget(&mut module);
    Ok(module.to_string())
}

/// The Fortran name in a symbol. Flang writes names in lower case, and puts a capital letter before
/// each, as in `_QMmodulePprocedure`.
fn source_name(symbol: &str) -> String {
    let symbol = symbol.trim_start_matches(['@', '%']).trim_matches('"');
    let symbol = symbol.split("..").next().unwrap_or(symbol);
    let name = match symbol.strip_prefix("_Q") {
        Some("Qmain") => return "in the main program".into(),
        Some(path) => path.rsplit(|c: char| c.is_ascii_uppercase()).next().unwrap_or(path),
        None => symbol.strip_suffix('_').unwrap_or(symbol),
    };
    format!("in `{name}`")
}
