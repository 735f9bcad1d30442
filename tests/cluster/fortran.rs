//! The Fortran compiler. The programs in `tests/guests/fortran` must print what they print with
//! gfortran. The tests are skipped unless gfortran is installed and `faasm setup --lang fortran`
//! has been run.

use std::fs;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use faasm_harness::{NO_FORTRAN, require};
use faasm_testkit::commands::binary;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
/// `run` gives the command line of a native program to a module on a temporary node.
const FUNCTIONS: &str = r#"
    faasm() { "$FAASM" "$@"; }
    run() { faasm run --temporary --quiet --output stdout "$1" -- "${@:2}"; }
    run_with_log() { faasm run --temporary --output stdout "$1" -- "${@:2}"; }
"#;

/// A directory with the programs, whose name has a space and is not ASCII.
struct Workspace(tempfile::TempDir);

impl Workspace {
    fn new() -> Option<Self> {
        let directory = tempfile::Builder::new().prefix("fortran é").tempdir();
        let workspace = Self(directory.expect("a directory should be created"));
        let works = |script| workspace.output(script).status.success();
        if !require(works("faasm fc --version"), NO_FORTRAN)
            || !require(works("gfortran --version"), "gfortran is not installed")
        {
            return None;
        }
        workspace.shell(r#"cp "$ROOT"/tests/guests/fortran/* . && mkdir native"#);
        Some(workspace)
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.0.path().join(name), text).expect("the file should be written");
    }

    fn output(&self, script: &str) -> Output {
        let mut command = Command::new("bash");
        command.args(["-ec", &format!("{FUNCTIONS}{script}")]);
        command.env("ROOT", ROOT).env("FAASM", binary());
        command.env("FAASM_SDK_DIR", Path::new(ROOT).join("sdk/c"));
        command.current_dir(&self.0).stdin(Stdio::null()).output().expect("bash should start")
    }

    /// Runs a script that must succeed without messages, and returns its stdout.
    #[track_caller]
    fn shell(&self, script: &str) -> String {
        let output = self.output(script);
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success() && stderr.is_empty(), "{script}\n{stderr}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Builds `native/program`. The modules of the two compilers must not meet.
    #[track_caller]
    fn build_natively(&self, arguments: &str) {
        self.shell(&format!(
            "rm -f ./*.mod && gfortran -w -J native {arguments} -Wl,--no-warn-execstack \
             -o native/program 2>/dev/null"
        ));
    }
}

#[track_caller]
fn assert_prints_as_with_gfortran(arguments: &str) {
    let Some(workspace) = Workspace::new() else { return };
    workspace.build_natively(arguments);
    let expected = workspace.shell("cd native && ./program");
    assert!(!expected.is_empty(), "the native program should print its results");
    for level in ["-O0 -g", "-O3"] {
        workspace.shell(&format!("faasm fc -w {level} {arguments} -o program.wasm"));
        assert_eq!(workspace.shell("run program.wasm"), expected, "with {level}");
    }
}

#[test]
fn intrinsic_functions_of_all_kinds() {
    assert_prints_as_with_gfortran("numbers.f90");
}

#[test]
fn intrinsic_functions_of_huge_and_tiny_arguments() {
    assert_prints_as_with_gfortran("extremes.F90");
}

#[test]
fn quadruple_precision() {
    assert_prints_as_with_gfortran("quad.f90");
}

#[test]
fn array_expressions_and_arrays_larger_than_the_stack() {
    assert_prints_as_with_gfortran("arrays.f90");
}

#[test]
fn matrix_products_and_lapack() {
    assert_prints_as_with_gfortran("-fopenmp matmul.f90 -llapack -lblas");
}

#[test]
fn assignments_of_sections_of_any_shape() {
    assert_prints_as_with_gfortran("sections.f90");
}

#[test]
fn derived_types_and_polymorphism() {
    assert_prints_as_with_gfortran("objects.f90");
}

#[test]
fn internal_procedures_as_arguments() {
    assert_prints_as_with_gfortran("closures.f90");
}

#[test]
fn all_kinds_of_input_and_output() {
    assert_prints_as_with_gfortran("files.f90");
}

#[test]
fn legacy_code_with_mismatched_calls_and_common_blocks() {
    assert_prints_as_with_gfortran("-std=legacy -fcray-pointer legacy.f legacy_library.f");
}

#[test]
fn calls_between_fortran_and_c() {
    assert_prints_as_with_gfortran("interop.f90 interop.c");
}

#[test]
fn structures_and_complex_numbers_by_value() {
    assert_prints_as_with_gfortran("by_value.f90 by_value.c");
}

#[test]
fn kinds_wide_indices_and_complex_values_in_indirect_calls() {
    assert_prints_as_with_gfortran("target.f90");
}

#[test]
fn a_variable_that_exceeds_the_address_space_stops_the_program() {
    let Some(workspace) = Workspace::new() else { return };
    workspace.shell("faasm fc -w oversized.f90 -o heap.wasm");
    workspace.shell("faasm fc -w -fstack-arrays oversized.f90 -o stack.wasm");
    for (command, expected) in [
        ("heap.wasm allocatable", "memory"),
        ("heap.wasm automatic", "out of memory"),
        ("heap.wasm product", "out of memory"),
        ("heap.wasm temporary", "out of memory"),
        ("heap.wasm text", "out of memory"),
        ("heap.wasm structure", "too large for the stack"),
        ("stack.wasm automatic", "too large for the stack"),
        ("stack.wasm product", "too large for the stack"),
    ] {
        let output = workspace.output(&format!("run_with_log {command} 2>&1"));
        let messages = String::from_utf8_lossy(&output.stdout).to_lowercase();
        assert!(!output.status.success() && messages.contains(expected), "{command}\n{messages}");
    }
}

#[test]
fn default_initialization_with_variable_lower_bounds_and_wide_default_integers() {
    assert_prints_as_with_gfortran("-fdefault-integer-8 defaults.f90");
}

#[test]
fn ieee_modules() {
    assert_prints_as_with_gfortran("ieee.f90");
}

#[test]
fn openmp_constructs() {
    assert_prints_as_with_gfortran("-fopenmp openmp.f90");
}

#[test]
fn openmp_constructs_that_the_driver_repairs() {
    assert_prints_as_with_gfortran("-fopenmp openmp_repairs.F90 openmp_fixed.f");
}

#[test]
fn openmp_generated_cases() {
    let Some(workspace) = Workspace::new() else { return };
    workspace.shell(
        r#"python3 -B "$ROOT/tests/guests/fortran_openmp/compare.py" \
            --count "${FAASM_OPENMP_CASES:-60}""#,
    );
}

#[test]
fn openmp_without_a_repair_is_a_compile_error() {
    let Some(workspace) = Workspace::new() else { return };
    let reduction = "!$omp declare reduction(join: real: omp_out = omp_in) initializer(omp_priv =";
    let reductions = format!("{reduction} 0)\nend\nsubroutine other\n{reduction} 1)");
    for (code, expected) in [
        ("real a(0:)\n!$omp teams private(a)\na = 1\n!$omp end teams", "which has lower bounds"),
        ("type t\nend type\nclass(t) a\n!$omp task private(a)\n!$omp end task", "polymorphic"),
        ("real a(*)\n!$omp parallel reduction(+:a(1:3))\n!$omp end parallel", "assumed-size"),
        (reductions.as_str(), "a second `declare reduction`"),
    ] {
        workspace.write("bad.f90", &format!("subroutine solve(a)\n{code}\nend\n"));
        let output = workspace.output("faasm fc -fopenmp -c bad.f90");
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && stderr.contains(expected), "{code}\n{stderr}");
    }
}

#[test]
fn undeclared_gnu_intrinsics_long_rows_and_shared_files() {
    assert_prints_as_with_gfortran("extensions.f90 extensions_implicit.f");
}

#[test]
fn file_commands_run_without_a_shell() {
    assert_prints_as_with_gfortran("commands.f90");
}

#[test]
fn exceeded_limits_are_errors_and_random_streams_are_independent() {
    let Some(workspace) = Workspace::new() else { return };
    workspace.shell("faasm fc -w limits.F90 -o program.wasm");
    assert_eq!(workspace.shell("run program.wasm"), "done\n");
    for (statement, expected) in [
        ("allocate", "Memory allocation failed"),
        ("spread", "SPREAD"),
        ("repeat", "REPEAT"),
        ("transfer", "TRANSFER"),
        ("program", "`gnuplot` is not supported"),
        ("pipe", "`| cat` is not supported"),
        ("option", "`-l` is not supported"),
        ("variable", "`$OUT\"` is not supported"),
    ] {
        let output = workspace.output(&format!("run_with_log program.wasm {statement}"));
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{statement}\n{stderr}");
        assert!(output.stdout.is_empty() && stderr.contains(expected), "{statement}\n{stderr}");
    }
}

#[test]
fn arguments_stdin_extensions_and_exit_codes() {
    let Some(workspace) = Workspace::new() else { return };
    workspace.build_natively("environment.F90");
    workspace.shell("faasm fc -w environment.F90 -o program.wasm");
    for end in ["end", "stop", "code", "text", "error", "failure", "exit", "runtime"] {
        let [native, ours] = ["native/program", "run program.wasm"].map(|program| {
            let output = workspace.output(&format!("seq 4 | {program} {end} 'two words'"));
            (output.status.code(), String::from_utf8_lossy(&output.stdout).into_owned())
        });
        assert_eq!(ours, native, "ending with {end}");
    }
}

#[test]
fn a_makefile_compiles_with_gfortrans_options_and_links_with_the_c_compiler() {
    let Some(workspace) = Workspace::new() else { return };
    workspace.write("size.h", "#define SIZE 3\n");
    workspace.write(
        "grid.F90",
        "#include \"size.h\"\nmodule grid\nreal :: cells(SIZE*FACTOR)\nend module\n",
    );
    let long_line = format!("print '(3i2)',{:60}size(cells), kind(cells), kind(1)", "");
    workspace.write("uses.inc", "      use grid\n");
    workspace.write("main.f", &format!("      include 'uses.inc'\n      {long_line}\n      end\n"));
    let output = workspace.shell(
        "options='-O2 -Wall -std=f2008 -march=native -mcmodel=medium -fPIC -fcheck=all -fbacktrace
            -fallow-argument-mismatch -ffree-line-length-none -ffixed-line-length-132 -cpp -MMD
            -fdefault-real-8 -fdefault-integer-8 -DFACTOR=2'
        mkdir modules
        faasm fc -c $options -J modules grid.F90 2>warnings
        faasm fc -c $options -Imodules main.f 2>>warnings
        grep -q -e '-fcheck=all is ignored' warnings
        sed '/-fcheck=all is ignored/d' warnings >&2
        faasm cc main.o grid.o -lgfortran -lquadmath -lm -o program.wasm
        cat grid.d main.d
        run program.wasm",
    );
    let rules =
        "modules/grid.mod grid.o: grid.F90 size.h\nmain.o: main.f modules/grid.mod uses.inc\n";
    assert_eq!(output, format!("{rules} 6 8 8\n"));
}

#[test]
fn what_cannot_be_translated_is_a_compile_error() {
    let Some(workspace) = Workspace::new() else { return };
    workspace.write("wrap.c", "struct t { double x; } wrap(void) { return (struct t){1}; }");
    // Like an object from flang 19, this one calls the runtime library and names no compiler.
    workspace.write("old.c", "void _FortranAAbort(void); void old_(void) { _FortranAAbort(); }");
    workspace.shell("faasm cc -c -fno-ident old.c");
    let wrap = "type, bind(c) :: t; real(8) x; end type
        interface; type(t) function wrap() bind(c); import; end; end interface
        print *, wrap()";
    for (code, options, expected) in [
        ("real(16) x; read *, x; print *, bessel_j0(x)", "", "`j0` in quadruple precision"),
        ("real(10) x; read *, x", "", "REAL(KIND=10) is not an enabled type"),
        ("real, save :: x(32768, 32768); read *, x", "", "in `x`: static data of 4 GiB"),
        (
            "use ieee_exceptions; logical l; call ieee_get_flag(ieee_invalid, l)",
            "",
            "ieee_get_flag",
        ),
        ("real x(2_8**31, 2_8**30); read *, x(1, :9)", "", "in `x`: an array of 4 GiB"),
        ("common n, x(2_8**31, 2_8**31); read *, x(1, :9)", "", "in `x`: an array of 4 GiB"),
        (wrap, "wrap.c", "the result of wrap in different ways"),
        ("call old", "old.o", "old.o was compiled with flang 19"),
        ("call missing", "", "undefined symbol: missing_"),
        ("", "-finit-local-zero", "-finit-local-zero is not supported"),
    ] {
        workspace.write("bad.f90", &format!("subroutine solve\n{code}\nend\ncall solve\nend\n"));
        let output = workspace.output(&format!("faasm fc bad.f90 {options} -o bad.wasm"));
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && stderr.contains(expected), "{code}\n{stderr}");
        assert!(!workspace.0.path().join("bad.wasm").exists(), "{code} should leave no module");
    }
}
