//! Adds the routines of BLAS and LAPACK that a link needs.
//!
//! Compiling all of them would take minutes, and most programs use a few dozen.
//! `sdk/toolchains/lapack/build` therefore installs only their sources, an index of their symbols
//! and empty archives. If a link names such an archive, routines are compiled and cached on demand.

use std::collections::{BTreeSet, HashMap};
use std::io::IsTerminal;
use std::path::{Path, PathBuf};

use faasm_terminal::out;
use rayon::prelude::*;
use xxhash_rust::xxh3::Xxh3;

use super::args::Stage;
use super::error::{CcError, CcResult};
use super::flags::{BuildContext, installed_blas};
use super::inputs::hash_files;
use super::objects::LinkerInputs;
use super::process::{Invocation, joined, read_file};

const LIBRARIES: [&str; 5] = ["blas", "cblas", "lapack", "lapacke", "openblas"];
/// To index from 1, f2c moves pointers in front of their arrays, where they may wrap around.
const OPTIONS: [&str; 6] =
    ["-O2", "-w", "-std=gnu11", "-fno-strict-overflow", "-fno-math-errno", "-fvisibility=hidden"];

/// Whether the inputs include one of the empty archives.
pub fn is_linked(context: &BuildContext, inputs: &LinkerInputs) -> bool {
    let home = installed_blas(&context.cache).and_then(|home| home.canonicalize().ok());
    home.is_some_and(|home| {
        inputs
            .empty_archives()
            .any(|path| path.canonicalize().is_ok_and(|it| it.starts_with(&home)))
    })
}

/// Adds the routines that the inputs need but do not define, and those that these need in turn.
pub fn add_routines(context: &BuildContext, inputs: &mut LinkerInputs) -> CcResult<()> {
    let Some(home) = installed_blas(&context.cache) else {
        if LIBRARIES.iter().any(|name| inputs.lacks_library(name)) {
            context.warn("BLAS and LAPACK are not installed; run `faasm setup`");
        }
        return Ok(());
    };
    if context.request.dry_run || !is_linked(context, inputs) {
        return Ok(());
    }
    let index = read_file(&home.join("index"))?;
    let index = String::from_utf8_lossy(&index);
    let mut index: HashMap<_, _> = index.lines().filter_map(|line| line.split_once(' ')).collect();
    let cache = RoutineCache::open(context, &home)?;
    let mut announces = std::io::stderr().is_terminal();
    loop {
        let objects = inputs.resolve(&context.request);
        let needed: BTreeSet<_> = objects.undefined().filter_map(|it| index.remove(it)).collect();
        if needed.is_empty() {
            return Ok(());
        }
        let missing: Vec<_> = needed.iter().filter(|name| !cache.object(name).exists()).collect();
        if !missing.is_empty() && std::mem::take(&mut announces) {
            out::note("faasm-cc: compiling routines of BLAS and LAPACK (once for each routine)");
        }
        missing.par_iter().try_for_each(|name| cache.compile(name))?;
        // Callers declare a routine with various types. Its address is valid only if the linker
        // sees the definition first.
        needed.iter().try_for_each(|name| inputs.prepend_object(&cache.object(name)))?;
    }
}

/// The objects of one compiler with one set of options.
struct RoutineCache<'a> {
    context: &'a BuildContext,
    compiler: Invocation,
    sources: PathBuf,
    objects: PathBuf,
}

impl<'a> RoutineCache<'a> {
    fn open(context: &'a BuildContext, home: &Path) -> CcResult<Self> {
        let kernels = context.sdk.join("blas");
        let mut options = OPTIONS.to_vec();
        options.extend(context.toolchain.threads.is_some().then_some("-matomics"));
        options.extend((context.request.stage == Stage::SharedLibrary).then_some("-fPIC"));
        let includes = [joined("-I", &kernels), joined("-I", home.join("include"))];
        let compiler = context.clang(false, false).args(&options).args(includes);
        // The key has no paths, because packages include objects that another machine has compiled.
        let mut hasher = Xxh3::new();
        hasher.update(options.concat().as_bytes());
        hasher.update(&[context.toolchain.has_recent_linker().into()]);
        hasher.update(context.abi().name().as_bytes());
        hash_files(&mut hasher, vec![kernels])?;
        let objects = home.join(format!("objects/{:016x}", hasher.digest()));
        std::fs::create_dir_all(&objects)
            .map_err(|error| CcError::Cache { path: objects.clone(), error })?;
        Ok(Self { context, compiler, sources: home.join("src"), objects })
    }

    fn object(&self, name: &str) -> PathBuf {
        self.objects.join(format!("{name}.o"))
    }

    /// Clang renames its output into place, so concurrent links need no lock.
    fn compile(&self, name: &str) -> CcResult<()> {
        let source_file = self.sources.join(format!("{name}.c"));
        let clang = self.compiler.clone().arg("-c").arg(&source_file);
        clang.arg("-o").arg(self.object(name)).capture()?.report().map_err(|_| {
            CcError::SdkLibrary {
                source_file,
                toolchain: self.context.toolchain.description.clone(),
            }
        })
    }
}
