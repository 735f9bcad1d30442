//! Builds the SDK library from `sdk/c/src`, once for each toolchain and version of the sources, and
//! keeps it in the cache.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::IsTerminal;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};

use faasm_terminal::out;
use rayon::prelude::*;
use xxhash_rust::xxh3::Xxh3;

use super::abi::Abi;
use super::error::{CcError, CcResult};
use super::flags::BuildContext;
use super::inputs::{hash_files, sorted_entries};
use super::process::{Invocation, read_file, write_file};
use super::wide_arithmetic;

/// The headers that declare host functions without an import attribute, and those functions'
/// prefixes.
const HOST_HEADERS: [&str; 3] = ["mpi.h", "mpi-ext.h", "faasm/host_interface.h"];
const HOST_PREFIXES: [&str; 5] = ["MPI_", "PMPI_", "MPIX_", "PMPIX_", "__faasm_"];
/// In a program without exceptions, the host implements these by aborting the call.
const THROW_FUNCTIONS: [&str; 3] = ["allocate_exception", "throw", "begin_catch"];
const CATCH_FUNCTIONS: [&str; 3] = ["free_exception", "end_catch", "rethrow"];
/// AddressSanitizer takes its memory from the heap of multithreaded programs, even without threads.
const SANITIZER_SOURCES: [&str; 4] =
    ["sanitizers/*.c", "sanitizers/address/*.c", "sanitizers/undefined/*.c", "pthread/heap.c"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LibraryVariant {
    SingleThreaded,
    Threaded,
    /// Only the OpenMP runtime, limited to one thread, for objects that were compiled with
    /// `-fopenmp` but are linked without threads.
    SerialOpenmp,
    /// Only the runtimes of the sanitizers.
    Sanitizers {
        threaded: bool,
    },
}

/// The programs into which an object of the library may be linked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ObjectGroup {
    All,
    CxxWithExceptions,
    CxxWithoutExceptions,
}

pub struct LibraryObject {
    pub source: PathBuf,
    pub group: ObjectGroup,
    /// The file name in the library's directory.
    name: String,
    /// Clang with all options for this source.
    compiler: Invocation,
}

pub struct SdkLibrary {
    pub directory: PathBuf,
    objects: Vec<LibraryObject>,
}

impl SdkLibrary {
    /// Returns the library, and builds it first unless it is cached or this is a dry run.
    pub fn get(context: &BuildContext, variant: LibraryVariant) -> CcResult<Self> {
        let objects = objects(context, variant)?;
        let key = cache_key(context, variant, &objects)?;
        let library = Self { directory: context.cache.join(format!("sdk/{key:032x}")), objects };
        if !context.request.dry_run && !library.directory.exists() {
            library.build(context)?;
        }
        Ok(library)
    }

    /// The objects, each with its path.
    pub fn objects(&self) -> impl Iterator<Item = (&LibraryObject, PathBuf)> {
        self.objects.iter().map(|object| (object, self.directory.join(&object.name)))
    }

    /// A file that lists the functions that may stay undefined, because the host provides them.
    pub fn host_names(&self) -> PathBuf {
        self.directory.join("host.names")
    }

    /// All objects as an archive, which exists only if the toolchain has an archiver.
    pub fn archive(&self) -> PathBuf {
        self.directory.join("libfaasm.a")
    }

    /// A resource directory for clang, which exists only if clang cannot find its runtime library.
    pub fn resources(&self) -> PathBuf {
        self.directory.join("resource")
    }

    /// Builds in a temporary directory that is then renamed, so that no process sees a part of it.
    fn build(&self, context: &BuildContext) -> CcResult<()> {
        let parent = context.cache.join("sdk");
        let cache_error = |error| CcError::Cache { path: context.cache.clone(), error };
        fs::create_dir_all(&parent).map_err(cache_error)?;
        // Under `make -j`, the other processes wait for this one instead of repeating its work.
        let lock = File::create(self.directory.with_extension("lock")).map_err(cache_error)?;
        lock.lock().map_err(cache_error)?;
        if self.directory.exists() {
            return Ok(());
        }
        if std::io::stderr().is_terminal() {
            out::note("faasm-cc: compiling the SDK library (once per toolchain)");
        }
        // An interrupted build leaves this directory behind, and the next one overwrites its files.
        let building =
            Self { directory: self.directory.with_extension("part"), objects: Vec::new() };
        if building.directory.exists() {
            fs::remove_dir_all(&building.directory).map_err(cache_error)?;
        }
        fs::create_dir(&building.directory).map_err(cache_error)?;
        let path = |object: &LibraryObject| building.directory.join(&object.name);
        self.objects.par_iter().try_for_each(|object| {
            let compiler = object.compiler.clone().arg("-c").arg(&object.source);
            let compiler = compiler.arg("-o").arg(path(object));
            let mut output = compiler.capture()?;
            if output.code == 0
                && context.toolchain.has_wide_arithmetic()
                && wide_arithmetic::must_recompile(&path(object))?
            {
                output = compiler.arg(wide_arithmetic::DISABLE).capture()?;
            }
            output.report().map_err(|_| CcError::SdkLibrary {
                source_file: object.source.clone(),
                toolchain: context.toolchain.description.clone(),
            })
        })?;
        if let Some(archiver) = &context.toolchain.archiver {
            let archiver = Invocation::new(archiver).arg("qcs").arg(building.archive());
            archiver.args(self.objects.iter().map(path)).run()?;
        }
        write_file(&building.host_names(), host_names(context)?)?;
        if let Some(builtins) =
            context.toolchain.debian.as_ref().and_then(|it| it.builtins.as_ref())
        {
            let libraries = building.resources().join("lib/wasm32-unknown-wasip1");
            fs::create_dir_all(&libraries).map_err(cache_error)?;
            symlink(builtins, libraries.join("libclang_rt.builtins.a")).map_err(cache_error)?;
        }
        fs::rename(&building.directory, &self.directory).map_err(cache_error)
    }
}

/// Lists the objects of a variant, and how each is compiled.
fn objects(context: &BuildContext, variant: LibraryVariant) -> CcResult<Vec<LibraryObject>> {
    let (toolchain, sources) = (&context.toolchain, context.sdk.join("src"));
    let threaded =
        matches!(variant, LibraryVariant::Threaded | LibraryVariant::Sanitizers { threaded: true });
    let clang = |exceptions| {
        let clang = context.clang(threaded, exceptions).args_if(threaded, &["-pthread"]);
        let clang = clang.args_if(toolchain.has_wide_arithmetic(), &[wide_arithmetic::ENABLE]);
        clang.args(["-O2", "-Wall", "-Wextra", "-Werror"])
    };
    let mut objects = Vec::new();
    let mut add = |pattern: &str, group, compiler: &Invocation| -> CcResult<()> {
        for source in matching_files(&sources, pattern)? {
            let name = source.strip_prefix(&sources).unwrap_or(&source).with_extension("o");
            let prefix = if group == ObjectGroup::CxxWithExceptions { "eh-" } else { "" };
            let name = format!("{prefix}{}", name.to_string_lossy().replace('/', "-"));
            objects.push(LibraryObject { source, group, name, compiler: compiler.clone() });
        }
        Ok(())
    };

    let uses_sdk_pthreads = threaded && toolchain.uses_sdk_pthreads();
    let c = clang(true).arg("-std=gnu11").args_if(uses_sdk_pthreads, &["-DFAASM_OWN_THREADS"]);
    let patterns: &[&str] = match variant {
        LibraryVariant::SerialOpenmp => {
            let c = c.args(["-matomics", "-mbulk-memory", "-fPIC", "-DFAASM_ONE_THREAD"]);
            add("openmp/*.c", ObjectGroup::All, &c)?;
            return Ok(objects);
        }
        LibraryVariant::Sanitizers { .. } => {
            for pattern in SANITIZER_SOURCES {
                add(pattern, ObjectGroup::All, &c)?;
            }
            return Ok(objects);
        }
        LibraryVariant::SingleThreaded => &["one_thread/*.c"],
        _ if uses_sdk_pthreads => &["openmp/*.c", "pthread/*.c", "pthread/*.S"],
        _ => &["openmp/*.c", "wasi_threads/*.c"],
    };
    let common = ["*.c", "complex/*.c", "conversions/*.c", "libc/*.c", "posix/*.c"];
    let conversions = (toolchain.abi == Abi::Lp64).then_some(&"lp64/*.c");
    for pattern in common.iter().chain(conversions).chain(patterns) {
        add(pattern, ObjectGroup::All, &c)?;
    }

    let cxx = |exceptions, standard| {
        let cxx = clang(exceptions).args(["--driver-mode=g++", standard]);
        cxx.args_if(!exceptions, &["-fno-exceptions"])
    };
    let has_exceptions = toolchain.has_cxx() && toolchain.has_exceptions();
    if toolchain.has_cxx() {
        // The fast paths of streams read private members of the C++ library's classes.
        let cxx = |exceptions| cxx(exceptions, "-std=c++17").arg("-fno-access-control");
        add("conversions/*.cpp", ObjectGroup::CxxWithoutExceptions, &cxx(false))?;
        if has_exceptions {
            add("conversions/*.cpp", ObjectGroup::CxxWithExceptions, &cxx(true))?;
        }
    }
    if toolchain.debian.is_some() && toolchain.has_cxx() {
        add("streams.cpp", ObjectGroup::All, &cxx(false, "-std=c++17"))?;
    }
    if toolchain.debian.as_ref().is_some_and(|debian| debian.lacks_cxx_threads) {
        add("threads/*.cpp", ObjectGroup::CxxWithoutExceptions, &cxx(false, "-std=c++20"))?;
        if has_exceptions {
            add("threads/*.cpp", ObjectGroup::CxxWithExceptions, &cxx(true, "-std=c++20"))?;
        }
    }
    if has_exceptions {
        let cxx = cxx(true, "-std=c++17").arg(format!("-DMAIN=\"{}\"", toolchain.main_symbol()));
        add("uncaught.cpp", ObjectGroup::CxxWithExceptions, &cxx)?;
        if toolchain.exception_libraries(threaded).is_none() {
            add("cxx/*.cpp", ObjectGroup::CxxWithExceptions, &cxx)?;
        }
    }
    objects.retain(|object| match &*object.name {
        "jump.o" | "tags.o" => toolchain.has_exceptions(),
        "clearing.o" => !threaded,
        "malloc_cache.o" => !threaded && toolchain.has_recent_linker(),
        "stack_protector.o" => toolchain.debian.is_some(),
        _ => true,
    });
    Ok(objects)
}

/// The files under `root` that match a path, or a pattern of the form `DIRECTORY/*.EXTENSION`.
fn matching_files(root: &Path, pattern: &str) -> CcResult<Vec<PathBuf>> {
    let Some((directory, extension)) = pattern.split_once("*.") else {
        return Ok(vec![root.join(pattern)]);
    };
    let mut files = sorted_entries(&root.join(directory))?;
    files.retain(|path| path.extension().is_some_and(|it| it == extension));
    Ok(files)
}

/// Hashes all that the library depends on. The location of the SDK is left out, so that copies of
/// it share a library.
fn cache_key(
    context: &BuildContext,
    variant: LibraryVariant,
    objects: &[LibraryObject],
) -> CcResult<u128> {
    let mut hasher = Xxh3::new();
    let clang = &context.toolchain.clang;
    let clang = fs::metadata(clang).map_err(CcError::file(clang))?;
    hasher.update(format!("{} {}", clang.mtime(), clang.size()).as_bytes());
    let mut compilers: Vec<_> = objects.iter().map(|object| &object.compiler).collect();
    compilers.dedup();
    for compiler in compilers {
        hasher.update(compiler.to_string().replace(&*context.sdk.to_string_lossy(), "").as_bytes());
    }
    objects.iter().for_each(|object| hasher.update(object.name.as_bytes()));
    let mut inputs = sorted_entries(&context.sdk.join("src"))?;
    if !matches!(variant, LibraryVariant::Sanitizers { .. }) {
        inputs.retain(|path| !path.ends_with("sanitizers"));
    }
    inputs.push(context.sdk.join("include"));
    hash_files(&mut hasher, inputs)?;
    Ok(hasher.digest128())
}

fn host_names(context: &BuildContext) -> CcResult<String> {
    let mut names = BTreeSet::new();
    for header in HOST_HEADERS {
        let text = read_file(&context.sdk.join("include").join(header))?;
        for before_parenthesis in String::from_utf8_lossy(&text).split('(') {
            let mut words = before_parenthesis.rsplit(|c: char| !c.is_alphanumeric() && c != '_');
            let is_host = |name: &&str| HOST_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
            names.extend(words.next().filter(is_host).map(|name| format!("{name}\n")));
        }
    }
    let catching = CATCH_FUNCTIONS.iter().filter(|_| !context.toolchain.has_exceptions());
    names.extend(THROW_FUNCTIONS.iter().chain(catching).map(|name| format!("__cxa_{name}\n")));
    Ok(names.into_iter().collect())
}
