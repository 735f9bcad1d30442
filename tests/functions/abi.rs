//! How a build selects its ABI, and what only LP64 has to get right.

use faasm::mpi::abi::LP64_SUFFIX;
use faasm_testkit::abi::has_lp64;
use wasmparser::{Parser, Payload};

use crate::build::Build;

const WIDTH: &str = "#include <stdio.h>\nint main(void) { printf(\"%zu\", sizeof(long)); }\n";
const SUM: &str = "long sum(int n) { long s = 0; while (n) s += n--; return s; }\n";
const MAIN: &str = "int part(void); int main(void) { return part(); }\n";
const PART: &str = "int part(void) { return 0; }\n";

#[test]
fn an_option_overrides_the_environment_and_the_default_has_32_bits() {
    if !has_lp64() {
        return;
    }
    let build = Build::with(&[("main.c", WIDTH)]);
    for (line, width) in [
        ("unset FAASM_ABI; cc main.c", "4"),
        ("export FAASM_ABI=LP64; cc main.c", "8"),
        ("export FAASM_ABI=lp64; cc -milp32 main.c", "4"),
        ("export FAASM_ABI=ilp32; cc -milp32 -mlp64 main.c", "8"),
        // Many makefiles pass their options only to the compiler.
        ("unset FAASM_ABI; cc -mlp64 -c main.c; cc main.o", "8"),
    ] {
        build.shell(line);
        assert_eq!(build.run().1, width, "{line}");
    }
    let output = build.try_shell("export FAASM_ABI=64; cc main.c");
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && message.contains("must be lp64 or ilp32"), "{message}");
}

#[test]
fn a_build_that_chooses_nothing_gets_one_note_if_it_uses_long() {
    let makefile = "all: sum.o parse.o part.o\n";
    let parse = "#include <stdlib.h>\nint parse(char *text) { return atol(text) > 0; }\n";
    let files = [("sum.c", SUM), ("conftest.c", SUM), ("parse.c", parse), ("part.c", PART)];
    let build = Build::with(&[&files[..], &[("Makefile", makefile)]].concat());
    let notes = |line: &str| {
        build.shell(&format!("unset FAASM_ABI; {line}")).matches("FAASM_ABI=lp64").count()
    };
    assert_eq!(notes("cc -Wall -Werror -c sum.c"), 1);
    assert_eq!(notes("cc -c parse.c"), 1);
    assert_eq!(notes("cc -c sum.c parse.c"), 1);
    assert_eq!(notes("make -B -j2 CC=\"$DRIVER\""), 1);
    assert_eq!(notes("cc -c part.c"), 0);
    assert_eq!(notes("cc -milp32 -c sum.c"), 0);
    assert_eq!(notes("cc -c conftest.c"), 0);
}

#[test]
fn a_link_of_both_abis_fails_and_names_a_file_of_each() {
    if !has_lp64() {
        return;
    }
    let build = Build::with(&[("main.c", MAIN), ("part.c", PART)]);
    build.shell("cc -mlp64 -c main.c; cc -milp32 -c part.c; ar rcs libold.a part.o");
    build.shell("cc -milp32 -shared part.c -o libshared.so; cc -milp32 -flto -c part.c -o lto.o");
    for (line, ilp32, lp64) in [
        ("cc main.o part.o", "part.o", "main.o"),
        ("cc main.o lto.o", "lto.o", "main.o"),
        ("cc -mlp64 main.c -L. -lold", "libold.a", "main.c"),
        ("cc main.o -L. -lshared", "libshared.so", "main.o"),
    ] {
        let output = build.try_shell(line);
        let message = String::from_utf8_lossy(&output.stderr);
        let (first, second) = message.split_once("has 32 bits, with").expect(&message);
        assert!(first.contains(ilp32) && second.contains(lp64), "{message}");
        assert!(!output.status.success() && !build.0.path().join("a.out").exists());
    }
}

#[test]
fn a_query_of_the_linker_leaves_an_existing_output_unchanged() {
    if !has_lp64() {
        return;
    }
    let build = Build::with(&[("main.c", WIDTH), ("a.out", "another program")]);
    for option in ["-mlp64", "-milp32"] {
        build.shell(&format!("cc {option} -Wl,--version main.c"));
        assert_eq!(build.read("a.out"), b"another program");
    }
}

/// The node rejects a module if the type of an import differs from its own.
#[test]
fn with_lp64_every_function_of_mpi_has_the_type_that_the_host_expects() {
    if !has_lp64() {
        return;
    }
    let names = faasm::mpi::abi::functions().iter().map(|function| function.name);
    let addresses: String = names.map(|name| format!("{name}, P{name},\n")).collect();
    let source = format!(
        "#include <mpi.h>\n#include <mpi-ext.h>\nvoid *volatile all[] = {{{addresses}}};\n\
         int main(void) {{ return all[0] == 0; }}\n"
    );
    let build = Build::with(&[("main.c", &source)]);
    assert_eq!(build.shell("cc -mlp64 -Wno-deprecated-declarations main.c"), "");
    assert_eq!(build.run(), ("Ok(0)".into(), String::new()));
    for payload in Parser::new(0).parse_all(&build.read("a.out")) {
        if let Payload::ImportSection(imports) = payload.unwrap() {
            let is_wide =
                |name: &str| name.ends_with(LP64_SUFFIX) && name.starts_with("MPI_Win_create");
            assert!(imports.into_imports().any(|import| is_wide(import.unwrap().name)));
        }
    }
}
