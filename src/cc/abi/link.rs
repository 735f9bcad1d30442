//! The ABI of a link.

use std::path::Path;

use faasm_rewrite::lowering;

use super::Abi;
use crate::args::Request;
use crate::error::{CcError, CcResult};
use crate::objects::{self, LinkerInputs};
use crate::process::{read_file, write_file};

/// Returns the name and the ABI of an input that the link includes, if there is any. Fails if another
/// one has the other ABI.
pub fn of_inputs(request: &Request, inputs: &LinkerInputs) -> CcResult<Option<(String, Abi)>> {
    let resolution = inputs.resolve(request);
    let included = resolution.included.iter();
    let mut files: Vec<_> =
        included.filter_map(|it| Some((it.name.to_owned(), it.symbols.abi?))).collect();
    for library in inputs.shared_libraries() {
        let name = library.path.display().to_string();
        let is_lowered = lowering::is_lowered(&read_file(&library.path)?);
        let is_lowered = is_lowered.map_err(objects::invalid(&name))?;
        files.push((name, if is_lowered { Abi::Lp64 } else { Abi::Ilp32 }));
    }
    let first_with = |abi| files.iter().find(|file| file.1 == abi).map(|file| file.0.clone());
    match (first_with(Abi::Ilp32), first_with(Abi::Lp64)) {
        (Some(ilp32), Some(lp64)) => Err(CcError::MixedAbis { ilp32, lp64 }),
        _ => Ok(files.into_iter().next()),
    }
}

/// Replaces a module that was linked for wasm64 with its wasm32 form.
pub fn lower(module: &Path) -> CcResult<()> {
    match lowering::lower(&read_file(module)?) {
        Ok(lowered) => write_file(module, lowered),
        Err(error) => {
            // Otherwise make would take the module for complete.
            let _best_effort = std::fs::remove_file(module);
            Err(CcError::Lowering { path: module.to_owned(), error })
        }
    }
}
