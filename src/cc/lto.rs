//! Implements `-flto` as a step before the link. A partial link optimizes the LLVM bitcode and
//! generates ordinary objects, which the driver then inspects and patches like any others.

use std::path::Path;

use rayon::prelude::*;

use super::args::Stage;
use super::error::{CcError, CcResult};
use super::flags::{BuildContext, INTERLEAVE};
use super::objects::symbols::ObjectSymbols;
use super::objects::{LinkerInputs, LooseObject};
use super::process::{Invocation, joined};

/// Bitcode does not record the code generator's options for `setjmp` and exceptions.
const SETJMP: &str =
    "-Wl,-mllvm,-wasm-enable-sjlj,-mllvm,-wasm-use-legacy-eh=false,-mllvm,-exception-model=wasm";
const EXCEPTIONS: &str = "-Wl,-mllvm,-wasm-enable-eh";
/// A partial link cannot refer to the thread-local variables of other objects. The linker reports
/// that while it merges the generated objects, and the driver does not use the merged one.
const MERGE_ERROR: &str = "relocation R_WASM_MEMORY_ADDR_TLS_SLEB";

/// The options for linking bitcode into a shared library. Only that link makes it
/// position-independent.
pub fn shared_library_options(context: &BuildContext, inputs: &LinkerInputs) -> Vec<&'static str> {
    if !context.toolchain.has_exceptions() || !inputs.any(|it| it.is_bitcode) {
        return Vec::new();
    }
    let has_exceptions = inputs.any(|it| it.is_bitcode && it.has_exceptions);
    std::iter::once(SETJMP).chain(has_exceptions.then_some(EXCEPTIONS)).collect()
}

/// Replaces the bitcode among the inputs of a program with objects.
pub fn optimize(context: &BuildContext, inputs: &mut LinkerInputs) -> CcResult<()> {
    let request = &context.request;
    // An older linker cannot save the objects, and gets the bitcode itself.
    let is_supported = request.stage == Stage::Program && context.toolchain.has_recent_linker();
    if !is_supported || request.dry_run || !inputs.any(|it| it.is_bitcode) {
        return Ok(());
    }
    let directory = context.temporary.join("lto");
    let wrapped = request.linker_values(&["--wrap", "-wrap"]);
    // Wrappers and shared libraries may need archive members to which no object refers.
    let keeps_unused = !wrapped.is_empty() || !inputs.shared_libraries().is_empty();
    inputs.replace_bitcode(request, &directory, |mut bitcode| {
        bitcode.retain(|(object, _)| keeps_unused || !object.is_lazy);
        // A wrapped function must not be inlined into other files.
        let (separate, joint): (Vec<_>, Vec<_>) = bitcode.into_iter().partition(|(it, symbols)| {
            it.is_lazy || symbols.definitions.iter().any(|it| wrapped.contains(&&*it.name))
        });
        let groups: Vec<_> = std::iter::once(&joint[..]).chain(separate.chunks(1)).collect();
        let objects = groups
            .par_iter()
            .enumerate()
            .map(|(index, group)| compile(context, group, &directory.join(index.to_string())));
        Ok(objects.collect::<CcResult<Vec<_>>>()?.concat())
    })
}

/// Optimizes some objects together. The results take the place of the first.
fn compile(
    context: &BuildContext,
    group: &[(LooseObject, &ObjectSymbols)],
    directory: &Path,
) -> CcResult<Vec<LooseObject>> {
    let Some((first, _)) = group.first() else { return Ok(Vec::new()) };
    std::fs::create_dir_all(directory).map_err(CcError::file(directory))?;
    let prefix = directory.join("optimized");
    let mut output = partial_linker(context)
        .args_if(group.iter().any(|(_, symbols)| symbols.has_exceptions), &[EXCEPTIONS])
        .args(group.iter().flat_map(|(object, _)| [Path::new("-Xlinker"), &object.path]))
        .args(["-Xlinker".into(), joined("--lto-obj-path=", &prefix)])
        .arg("-o")
        .arg(directory.join("merged.o"))
        .capture_stderr()?;
    let messages = String::from_utf8_lossy(&output.stderr).into_owned();
    if messages.contains(MERGE_ERROR) {
        let is_expected = |line: &str| line.contains(MERGE_ERROR) || line.contains("exit code 1 ");
        let others: String = messages.split_inclusive('\n').filter(|it| !is_expected(it)).collect();
        output.code = u8::from(others.contains("error: "));
        output.stderr = others.into_bytes();
    }
    output.report()?;
    // ThinLTO and `--lto-partitions` add numbered files, some of which may be empty.
    let numbered = (1..=usize::MAX).map(|number| directory.join(format!("optimized{number}")));
    let paths = std::iter::once(prefix).chain(numbered.take_while(|path| path.exists()));
    let paths = paths.filter(|path| !path.metadata().is_ok_and(|it| it.len() == 0));
    Ok(paths.map(|path| LooseObject { path, ..*first }).collect())
}

fn partial_linker(context: &BuildContext) -> Invocation {
    let request = &context.request;
    let level = match request.optimization.as_deref() {
        Some("0") => 0,
        Some("" | "1" | "g") => 1,
        None | Some("2" | "s" | "z") => 2,
        Some(_) => 3,
    };
    let mut llvm_options = Vec::from_iter((!request.optimizes_size()).then_some(INTERLEAVE));
    llvm_options.extend(request.linker_values(&["-mllvm"]));
    let is_for_lto = |it: &&str| it.starts_with("--lto-") || it.starts_with("--thinlto-jobs");
    let options = llvm_options.into_iter().flat_map(|option| ["-mllvm", option]);
    let options = options.chain(request.linker_options().filter(is_for_lto));
    let allows_duplicates = request.linker_options().any(|it| it == "--allow-multiple-definition");
    context
        .clang(false, false)
        .args(["-nostdlib", "--no-wasm-opt", "-Wl,--relocatable,--error-limit=0", SETJMP])
        .arg(format!("-Wl,--lto-O{level}"))
        .args_if(allows_duplicates, &["-Wl,--allow-multiple-definition"])
        .args(options.flat_map(|option| ["-Xlinker", option]))
}
