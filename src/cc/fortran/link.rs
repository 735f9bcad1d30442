//! Adds Fortran's libraries to a link, and interprets the linker's warnings about calls whose type
//! differs from that of the function.

use std::collections::HashMap;

use super::super::args::Stage;
use super::super::error::{CcError, CcResult};
use super::super::flags::BuildContext;
use super::super::objects::symbols::{ObjectSymbols, SymbolBinding};
use super::super::objects::{LinkerInputs, SymbolResolution};
use super::libraries::{FortranToolchain, installed_compiler};

/// Fortran keeps arrays of a fixed size on the stack, and programs are run with `ulimit -s` raised.
pub const STACK_BYTES: u32 = 64 << 20;
/// The prefixes of the symbols of the runtime library, of modules, and of the MPI bindings.
const SYMBOL_PREFIXES: [&str; 4] = ["_Fortran", "_QM", "mpi_", "CFI_"];
const MISMATCH: &str = "warning: function signature mismatch: ";

/// Adds the libraries if the program contains Fortran, and returns whether it does.
pub fn add_libraries(context: &BuildContext, inputs: &mut LinkerInputs) -> CcResult<bool> {
    let request = &context.request;
    let needs_libraries = || {
        let objects = inputs.resolve(request);
        SYMBOL_PREFIXES.iter().any(|prefix| objects.needs_prefix(prefix))
    };
    let has_fortran = request.has_fortran()
        || request.names_fortran_library
        || installed_compiler(&context.cache, context.abi()).is_some() && needs_libraries();
    if has_fortran {
        let objects = inputs.resolve(request);
        if let Some(name) = objects.find(needs_flang_19) {
            return Err(CcError::OutdatedFortranObject(name.to_owned()));
        }
        check_static_size(&objects)?;
    }
    // A shared library takes the runtime from the program that loads it.
    if has_fortran && request.stage == Stage::Program {
        for archive in
            FortranToolchain::get(&context.sdk, &context.cache, context.abi())?.archives()?
        {
            inputs.add_object(&archive)?;
        }
    }
    Ok(has_fortran)
}

/// Whether an object from flang 19, which did not record its name, calls the runtime library or has
/// tables for derived types.
fn needs_flang_19(object: &ObjectSymbols) -> bool {
    let is_type_table =
        |name: &str| name.starts_with("_Q") && (name.contains(".dt.") || name.contains("XdtX"));
    !object.names_compiler
        && !object.is_bitcode
        && (object.references.iter().any(|name| name.starts_with("_Fortran"))
            || object.definitions.iter().any(|symbol| is_type_table(&symbol.name)))
}

/// Each source has been checked on its own, but the total must fit into 32 bits too.
fn check_static_size(objects: &SymbolResolution<'_>) -> CcResult<()> {
    let (mut bytes, mut common_blocks) = (0, HashMap::new());
    for object in &objects.included {
        bytes += object.symbols.variable_bytes;
        for symbol in &object.symbols.definitions {
            if let SymbolBinding::Common { size, .. } = symbol.binding {
                let largest = common_blocks.entry(&symbol.name).or_insert(0);
                *largest = u64::from(size).max(*largest);
            }
        }
    }
    bytes += common_blocks.values().sum::<u64>();
    if bytes > u64::from(u32::MAX) { Err(CcError::TooMuchStaticData(bytes >> 20)) } else { Ok(()) }
}

/// Removes the warnings about calls through implicit interfaces that the node repairs. Fails if C
/// and Fortran disagree on how a structure is returned, which it cannot repair.
pub fn review_warnings(messages: &[u8]) -> CcResult<Vec<u8>> {
    let text = String::from_utf8_lossy(messages);
    let lines: Vec<_> = text.split_inclusive('\n').collect();
    let (mut kept, mut rest) = (String::new(), &lines[..]);
    while let [line, following @ ..] = rest {
        rest = following;
        if let Some((_, name)) = line.trim_end().split_once(MISMATCH)
            && let [first, second, following @ ..] = following
            && let (Some(first), Some(second)) = (signature(first), signature(second))
        {
            let is_external = name.ends_with('_');
            if !is_external && (returns_directly(first, second) || returns_directly(second, first))
            {
                return Err(CcError::ScalarStructureResult(name.to_owned()));
            }
            // Flang passes the lengths of characters even to a procedure with `bind(c)`.
            let has_extra = first.0.starts_with(second.0) || second.0.starts_with(first.0);
            let is_harmless = has_extra && first.1 == second.1;
            if is_harmless
                || is_external && (first.1 == second.1 || first.1 == "void" || second.1 == "void")
            {
                rest = following.strip_prefix(&["\n"]).unwrap_or(following);
                continue;
            }
        }
        kept += line;
    }
    Ok(kept.into_bytes())
}

/// The parameters and the result in a line such as `>>> defined as (i32, f64) -> void in a.o`.
fn signature(line: &str) -> Option<(&str, &str)> {
    let (parameters, rest) = line.strip_prefix(">>> defined as (")?.split_once(") -> ")?;
    Some((parameters, rest.split(' ').next()?))
}

/// Whether the first signature returns a value for which the second takes a leading pointer.
fn returns_directly(direct: (&str, &str), indirect: (&str, &str)) -> bool {
    let rest = ["i32", "i64"].into_iter().find_map(|pointer| indirect.0.strip_prefix(pointer));
    let rest = rest.map(|rest| rest.trim_start_matches(", "));
    direct.1 != "void" && indirect.1 == "void" && rest == Some(direct.0)
}
