//! What faasm-cc builds and what it rejects. The cluster tests run the functions.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use faasm_testkit::guests::{guest, guest_bytes};
use faasm_testkit::ranks::Ranks;
use wasmparser::{Parser, Payload, TypeRef};

use crate::toolchain::{has_debian_toolchain, has_full_toolchain};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

fn faasm_cc() -> Command {
    Command::new(Path::new(ROOT).join("sdk/c/faasm-cc"))
}

fn names_in(directory: &str) -> Vec<String> {
    let entries = std::fs::read_dir(Path::new(ROOT).join(directory)).unwrap();
    let paths = entries.map(|entry| entry.unwrap().path());
    let is_source = |p: &PathBuf| p.extension().is_some_and(|end| end == "c" || end == "cpp");
    paths.filter(is_source).map(|p| p.file_stem().unwrap().to_str().unwrap().to_owned()).collect()
}

/// The module of an import. MPI functions count as a separate module.
fn import_module(import: &wasmparser::Import<'_>) -> String {
    let mpi = ["MPI_", "PMPI_", "MPIX_", "PMPIX_"].iter().any(|it| import.name.starts_with(it));
    (if mpi && import.module == "env" { "mpi" } else { import.module }).to_owned()
}

/// The modules that a wasm file imports from, and the names that it exports.
fn imports_and_exports(wasm: &[u8]) -> (BTreeSet<String>, BTreeSet<String>) {
    let (mut imports, mut exports) = (BTreeSet::new(), BTreeSet::new());
    for payload in Parser::new(0).parse_all(wasm) {
        match payload.unwrap() {
            Payload::ImportSection(section) => {
                // A program with threads imports its memory, which is not an unresolved symbol.
                let all = section.into_imports().map(Result::unwrap);
                imports.extend(
                    all.filter(|i| !matches!(i.ty, TypeRef::Memory(_))).map(|i| import_module(&i)),
                );
            }
            Payload::ExportSection(section) => {
                exports.extend(section.into_iter().map(|e| e.unwrap().name.to_owned()));
            }
            _ => {}
        }
    }
    (imports, exports)
}

/// Writes a source to a new directory, and compiles it with these options.
fn compile(name: &str, source: &str, options: &[&str]) -> (Output, tempfile::TempDir) {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join(name);
    std::fs::write(&path, source).unwrap();
    let out = directory.path().join("out.wasm");
    (faasm_cc().args(options).arg(path).arg("-o").arg(out).output().unwrap(), directory)
}

fn text_of(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
fn every_guest_and_example_has_the_exports_and_imports_that_the_runtime_expects() {
    for name in names_in("tests/guests").into_iter().chain(names_in("examples")) {
        let (imports, exports) = imports_and_exports(&guest_bytes(&name));
        for needed in [
            "_start",
            "memory",
            "malloc",
            "free",
            "__indirect_function_table",
            "__stack_pointer",
            "__wasm_call_ctors",
            "__wasm_call_dtors",
        ] {
            assert!(exports.contains(needed), "{name} does not export {needed}");
        }
        for module in &imports {
            let known =
                ["faasm", "wasi_snapshot_preview1", "env", "mpi"].contains(&module.as_str());
            let strange = name == "unknown_import" && module == "strange";
            assert!(known || strange, "{name} imports from {module}");
        }
        // Undefined symbols are imported from `env`, so only the existing interface may appear
        // there.
        let old = name.starts_with("faasm_") || ["throws", "iostream", "pi"].contains(&&*name);
        assert!(old || !imports.contains("env"), "{name} uses something that is not defined");
    }
}

/// An instance of a module that can compute, but not call its host.
fn instance_of(path: &Path) -> (wasmtime::Store<()>, wasmtime::Instance) {
    let engine = wasmtime::Engine::new(wasmtime::Config::new().wasm_wide_arithmetic(true)).unwrap();
    let module = wasmtime::Module::from_file(&engine, path).unwrap();
    let mut linker = wasmtime::Linker::new(&engine);
    linker.define_unknown_imports_as_traps(&module).unwrap();
    let mut store = wasmtime::Store::new(&engine, ());
    let instance = linker.instantiate(&mut store, &module).unwrap();
    (store, instance)
}

/// malloc does not use memory that other code adds, before or after main's first allocation. This
/// fails if faasm-cc omits the constructor that claims the heap.
#[test]
fn the_heap_does_not_use_memory_that_the_host_maps() {
    let (mut store, instance) = instance_of(&guest("heap"));
    let mut call = |name: &str| {
        let function = instance.get_func(&mut store, name).unwrap();
        let mut results = vec![wasmtime::Val::I32(0); function.ty(&store).results().len()];
        function.call(&mut store, &[], &mut results).unwrap();
        results.first().and_then(wasmtime::Val::i32)
    };
    call("__wasm_call_ctors");
    assert_eq!(call("heap_check"), Some(0), "the step of tests/guests/heap.c that failed");
}

#[test]
fn our_header_and_the_existing_ones_can_be_included_together() {
    let directory = Path::new(ROOT).join("sdk/c/include/faasm");
    let headers = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().file_name());
    let mut includes: Vec<_> =
        headers.map(|h| format!("#include \"faasm/{}\"\n", h.to_str().unwrap())).collect();
    includes.push("#include <faasm.h>\n".to_owned());
    includes.sort();
    for name in ["all.cpp", "all.c"] {
        includes.retain(|line| name.ends_with(".cpp") || !line.contains(".hpp"));
        let backwards: String = includes.iter().rev().cloned().collect();
        for mut source in [includes.concat(), backwards] {
            source += "int main(void) { return await_call(0) + (int)faasmAwaitCall(0); }\n";
            let (output, _directory) = compile(name, &source, &["-Wall", "-Wextra", "-Werror"]);
            assert!(output.status.success(), "{name}: {}", text_of(&output));
        }
    }
}

/// The include path must not fall back to the host's headers, which would produce wrong code.
#[test]
fn a_header_that_the_libc_lacks_is_an_error() {
    let (output, _directory) =
        compile("host.c", "#include <sys/epoll.h>\nint main(void) { return 0; }\n", &[]);
    assert!(!output.status.success(), "a header of the host was included");
    assert!(text_of(&output).contains("sys/epoll.h"), "{}", text_of(&output));
}

#[test]
fn sources_objects_and_options_are_forwarded() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    std::fs::create_dir(path("include")).unwrap();
    std::fs::write(path("include/part.h"), "int part(int);\n").unwrap();
    std::fs::write(path("part.c"), "#include <part.h>\nint part(int x) { return x + N; }\n")
        .unwrap();
    std::fs::write(
        path("main.cpp"),
        "extern \"C\" {\n#include <part.h>\n}\n#include <cmath>\n#include <string>\n\
         int main(int c, char **v) { return part(int(std::sin(c)) + std::string(v[0]).size()); }\n",
    )
    .unwrap();
    let run = |arguments: &[&str]| {
        let output = faasm_cc().current_dir(directory.path()).args(arguments).output().unwrap();
        assert!(output.status.success(), "{arguments:?}: {}", text_of(&output));
    };
    run(&["-c", "-O1", "-DN=3", "-Iinclude", "part.c", "-o", "part.o"]);
    run(&["-g", "-I", "include", "main.cpp", "part.o", "-lm", "-o", "with-debug.wasm"]);
    run(&["-Iinclude", "-D", "N=4", "part.c", "main.cpp", "-o", "job.wasm"]);
    let size = |name: &str| std::fs::metadata(path(name)).unwrap().len();
    assert!(size("with-debug.wasm") > size("job.wasm"), "-g keeps nothing more");
    let (_, exports) = imports_and_exports(&std::fs::read(path("job.wasm")).unwrap());
    assert!(exports.contains("part"));
}

#[test]
fn without_a_toolchain_the_error_says_what_to_do() {
    let tools = tempfile::tempdir().unwrap();
    for tool in ["bash", "dirname", "readlink", "cat", "env"] {
        let found = ["/usr/bin", "/bin"].map(|directory| Path::new(directory).join(tool));
        let found = found.iter().find(|path| path.exists()).unwrap();
        std::os::unix::fs::symlink(found, tools.path().join(tool)).unwrap();
    }
    let run = |sdk: Option<&str>| {
        let mut command = faasm_cc();
        command.args(["-milp32", "x.c", "-o", "x.wasm"]).env("PATH", tools.path());
        command.env("FAASM_CACHE", tools.path()).env_remove("WASI_SDK_PATH");
        sdk.map(|path| command.env("WASI_SDK_PATH", path));
        let output = command.output().unwrap();
        assert_eq!(output.status.code(), Some(1));
        text_of(&output)
    };
    assert!(run(None).contains("./scripts/setup"), "{}", run(None));
    assert!(run(Some("/no/such/sdk")).contains("/no/such/sdk/bin/clang"));
}

/// Makefiles and configure scripts assume a native mpicc. Options that apply only there are
/// ignored, and missing functions fail to link.
#[test]
fn mpicc_behaves_like_other_wrappers() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    let mpicc = |arguments: &[&str]| {
        let mut command = Command::new(Path::new(ROOT).join("sdk/c/faasm-mpicc"));
        command.current_dir(directory.path()).args(arguments).output().unwrap()
    };
    let run = |arguments: &[&str]| {
        let output = mpicc(arguments);
        assert!(output.status.success(), "{arguments:?}: {}", text_of(&output));
        text_of(&output)
    };
    let part = "#include <netdb.h>\n#include <time.h>\nint part(int x) { return x + N; }\n";
    std::fs::write(path("part.c"), part).unwrap();
    std::fs::write(
        path("main.c"),
        "#include <mpi.h>\n#include <omp.h>\n#ifndef _OPENMP\n#error no OpenMP\n#endif\n\
         int part(int);\nstatic MPI_Datatype type = MPI_INT;\n\
         int MPI_Send(const void *b, int n, MPI_Datatype t, int d, int g, MPI_Comm c)\n\
         { return PMPI_Send(b, n, t, d, g, c); }\n\
         int main(int c, char **v)\n\
         { (void)v; MPI_Init(0, 0); MPI_Send(&c, 1, type, 0, 0, MPI_COMM_WORLD);\n\
         return part(c); }\n",
    )
    .unwrap();
    std::fs::write(path("flags"), "-DN=3 -O3\n-march=native '-Wl,-rpath,/a b'\n").unwrap();
    run(&["-std=c99", "-Wall", "-Werror", "-MMD", "-fPIC", "-pthread", "-c", "@flags", "part.c"]);
    assert!(path("part.o").exists() && path("part.d").exists());
    run(&["-fopenmp", "-Wall", "-Werror", "-c", "main.c"]);
    // The libc has a library of this name too, and main may be in one.
    let mut archive = Command::new("ar");
    archive.current_dir(directory.path()).args(["rcs", "libutil.a", "part.o", "main.o"]);
    assert!(archive.status().unwrap().success());
    run(&[
        "-static",
        "-rdynamic",
        "-L.",
        "-lutil",
        "-lm",
        "-lpthread",
        "-lmpi",
        "-lrt",
        "-Wl,-z,now,-rpath,/x,--as-needed",
        "-Wl,--start-group",
        "-o",
        "prog",
    ]);
    let (imports, _) = imports_and_exports(&std::fs::read(path("prog")).unwrap());
    assert!(!imports.contains("env"), "something was not found");
    std::fs::write(path("missing.c"), "char no_such_call(); int main(void) { no_such_call(); }\n")
        .unwrap();
    let missing = mpicc(&["missing.c", "-o", "missing"]);
    assert!(text_of(&missing).contains("undefined symbol: no_such_call"), "{missing:?}");
    assert!(!missing.status.success());
    let shown = String::from_utf8(mpicc(&["-show"]).stdout).unwrap();
    assert!(shown.trim().ends_with("sdk/c/faasm-cc"), "{shown}");
}

/// The available toolchains: the newer one if it is installed, and Debian's.
fn toolchains() -> Vec<&'static str> {
    if has_debian_toolchain() { vec!["", "debian"] } else { vec![""] }
}

/// Makefiles use gcc's options for optimisation, warnings and processors, also with `-Werror`. An
/// option that would change a program's meaning is rejected by name.
#[test]
fn gcc_only_options_are_ignored_unless_they_change_semantics() {
    let source = "int main(void) { return 0; }\n";
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("main.c"), source).unwrap();
    std::fs::write(directory.path().join("flags"), "-fopt-info-vec -mfpmath=sse\n").unwrap();
    let run = |compiler: &str, toolchain: &str, options: &str| {
        let mut command = Command::new(Path::new(ROOT).join("sdk/c").join(compiler));
        command.current_dir(directory.path()).env("FAASM_TOOLCHAIN", toolchain);
        command.args(options.split(' ')).args(["main.c", "-o", "main.wasm"]).output().unwrap()
    };
    let passed = [
        "-ftree-vectorizer-verbose=0 -fopt-info-vec -fopt-info-vec-optimized=notes -fipa-pta",
        "-Ofast -fno-tree-pre -funroll-all-loops -fprefetch-loop-arrays -fweb -fgcse-las -O6",
        "-Wlogical-op -Wno-maybe-uninitialized -Wduplicated-cond -Wno-error=stringop-overflow",
        "-march=native -mtune=skylake -mavx2 -mno-avx512f -mfma -m64 -fdump-tree-vect -pthread",
        "-flto=4 -fuse-ld=gold -Wl,-rpath -Wl,/lib -Wl,-O1 -Xlinker --as-needed @flags -gstabs",
    ];
    for toolchain in toolchains() {
        for compiler in ["faasm-cc", "faasm-mpicc"] {
            for options in passed {
                let output = run(compiler, toolchain, &format!("-Wall -Werror {options}"));
                assert!(output.status.success(), "{compiler} {options}: {}", text_of(&output));
            }
            for option in [
                "-funsigned-bitfields",
                "-fsingle-precision-constant",
                "-fsso-struct=big-endian",
                "-mlong-double-64",
                "-fno-exeptions",
            ] {
                let output = run(compiler, toolchain, option);
                assert!(!output.status.success(), "{compiler} takes {option}");
                assert!(text_of(&output).contains(option), "{}", text_of(&output));
            }
        }
    }
}

/// With `-fcommon`, tentative definitions in several files become one object, with the largest size
/// and any initializer.
#[test]
fn common_symbols_of_several_files_are_merged() {
    let directory = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| std::fs::write(directory.path().join(name), text).unwrap();
    write(
        "one.c",
        "int column[2], five, behind;\nint one(void) { return column[0] + five + behind; }\n",
    );
    write(
        "two.c",
        "int column[4], five = 5;\nint two(void) { return column[3] = column[0] = 7; }\n",
    );
    write(
        "main.c",
        "int column[3], two(void), one(void);\nint main(void) { return two() + one(); }\n",
    );
    for toolchain in toolchains() {
        let run = |arguments: &[&str]| {
            let mut command = faasm_cc();
            command.current_dir(directory.path()).env("FAASM_TOOLCHAIN", toolchain).args(arguments);
            command.output().unwrap()
        };
        let made = |arguments: &[&str]| {
            let output = run(arguments);
            assert!(output.status.success(), "{arguments:?}: {}", text_of(&output));
        };
        made(&["-fcommon", "main.c", "two.c", "one.c", "-o", "at-once.wasm"]);
        made(&["-fcommon", "-c", "one.c", "two.c", "main.c"]);
        made(&["one.o", "main.o", "two.o", "-oparts.wasm"]);
        assert!(!run(&["main.c", "two.c", "one.c", "-o", "twice.wasm"]).status.success());
        for module in ["at-once.wasm", "parts.wasm"] {
            let (mut store, instance) = instance_of(&directory.path().join(module));
            let mut call = |name| {
                let function = instance.get_typed_func::<(), i32>(&mut store, name).unwrap();
                function.call(&mut store, ()).unwrap()
            };
            assert_eq!((call("two"), call("one")), (7, 12), "{module}, toolchain {toolchain:?}");
        }
    }
}

/// The declarations that glibc's headers add to those of POSIX.
#[test]
fn headers_declare_what_glibc_declares() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(
        directory.path().join("names.c"),
        "#include <stdlib.h>\n#include <string.h>\n\
         __int8_t small; __uint64_t large; __off_t place; __pid_t who;\n\
         int status(int it) { return WIFEXITED(it) ? WEXITSTATUS(it) : -1; }\n\
         int name(void) { return basename(\"/a/b.c\")[0] + *basename(\"a/\"); }\n\
         int main(void) { return status(0x300) == 3 && name() == 'b' ? 0 : 1; }\n",
    )
    .unwrap();
    // A program's own definition and the POSIX one take precedence over GNU's.
    std::fs::write(
        directory.path().join("own.c"),
        "#include <string.h>\nstatic char *basename(const char *it) { return (char *)it; }\n\
         int own(void) { return *basename(\"x/y\") == 'x'; }\n",
    )
    .unwrap();
    std::fs::write(
        directory.path().join("posix.cpp"),
        "#include <string.h>\n#include <libgen.h>\n#include <stdint.h>\n#include <termios.h>\n\
         #include <algorithm>\n\
         int posix(char *it) { char *(*take)(char *) = basename; return *take(it) + *basename(it); }\n\
         size_t least(size_t it) { return std::min(it, SIZE_MAX); }\n\
         intptr_t most(intptr_t it) { return std::max({it, INTPTR_MIN, INTPTR_MAX}); }\n\
         tcflag_t raw(tcflag_t it) { return (it & ~(CSIZE | PARODD | ECHOCTL)) | CS8 | B57600; }\n",
    )
    .unwrap();
    for toolchain in toolchains() {
        let mut command = faasm_cc();
        command.current_dir(directory.path()).env("FAASM_TOOLCHAIN", toolchain);
        command.args([
            "-Wall",
            "-Wextra",
            "-Werror",
            "names.c",
            "own.c",
            "posix.cpp",
            "-o",
            "out.wasm",
        ]);
        let output = command.output().unwrap();
        assert!(output.status.success(), "{}", text_of(&output));
        let (mut store, instance) = instance_of(&directory.path().join("out.wasm"));
        let main = instance.get_func(&mut store, "name").unwrap();
        let main = main.typed::<(), i32>(&store).unwrap();
        assert_eq!(main.call(&mut store, ()).unwrap(), i32::from(b'b'));
    }
}

/// The newer parts of the library, and those for threads, which a libc++ without threads lacks.
#[test]
fn programs_of_newer_cplusplus_compile_and_link() {
    let directory = tempfile::tempdir().unwrap();
    let out = directory.path().join("out.wasm");
    let output = Command::new(Path::new(ROOT).join("sdk/c/faasm-mpicxx"))
        .args(["-std=c++20", "-Wall", "-Werror", "-o"])
        .arg(&out)
        .arg(Path::new(ROOT).join("tests/guests/mpi/port_threads.cpp"))
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", text_of(&output));
}

/// No option is needed, because the program has a `catch`. Debian's library does not support this.
#[test]
fn all_that_the_cplusplus_library_throws_can_be_caught() {
    if has_full_toolchain() {
        Ranks::new().passes("library/throws", 1);
    }
}

#[test]
fn programs_find_what_other_compilers_and_libraries_have() {
    let node = Ranks::new();
    for program in ["library/tools", "library/numbers", "library/vectors"] {
        node.passes(program, 1);
    }
}

/// A value that needs a 64-bit long causes a warning with a remedy. Other values do not.
#[test]
fn overflowing_longs_cause_a_warning() {
    let message = |body: &str| {
        let source =
            "#include <stdint.h>\n#include <stdio.h>\n#include <time.h>\n#include <vector>\n";
        let source = format!("{source}void run(int64_t large, FILE *file, long it) {{ {body} }}\n");
        let (output, _directory) =
            compile("longs.cpp", &source, &["-milp32", "-c", "-Wall", "-Werror"]);
        (output.status.success(), text_of(&output))
    };
    for body in ["it = large * 2;", "it = time(nullptr) * 1000;", "fread(&it, sizeof it, 1, file);"]
    {
        let (compiles, text) = message(body);
        assert!(compiles && text.contains("a long has 4 bytes"), "{body}: {text}");
    }
    let (_, text) = message("it = 5000000000;");
    assert!(text.contains("a long has 4 bytes"), "{text}");
    let fits = "it = time(nullptr); it = std::vector<int>(large).size(); int n = large; \
                printf(\"%ld %ld %d\", large, it, n); fwrite(&large, sizeof large, 1, file);";
    assert_eq!(message(fits), (true, String::new()));
}

/// Both toolchains provide the same features, because many machines have only Debian's.
#[test]
fn posix_functions_also_link_with_debians_toolchain() {
    if !has_debian_toolchain() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let output = Command::new(Path::new(ROOT).join("sdk/c/faasm-mpicc"))
        .envs([("FAASM_TOOLCHAIN", "debian"), ("FAASM_ABI", "ilp32")])
        .env_remove("WASI_SDK_PATH")
        .args(["-Wall", "-Wextra", "-Wno-unused-parameter", "-Werror", "-o"])
        .arg(directory.path().join("out.wasm"))
        .arg(Path::new(ROOT).join("tests/guests/mpi/port_names.c"))
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", text_of(&output));
}
