//! MPI programs in Fortran. Their output must be that of Open MPI with gfortran, on one node and on
//! three. The tests are skipped unless `faasm setup --lang fortran` has been run.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use faasm_harness::{NO_FORTRAN, require};
use faasm_testkit::commands::binary;
use faasm_testkit::processes::Processes;
use faasm_testkit::ranks::{Ranks, RestoreSchedule};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
/// The macros with which `interface.h` selects `mpif.h`, `use mpi` and `use mpi_f08`.
const INTERFACES: [&str; 3] = ["-DMPIF", "-DMPI", "-DF08"];
const PLACEMENTS: [&str; 2] = ["--hosts n1", "--map-by node"];
const OPEN_MPI_FORTRAN: &str = "mpifort.openmpi";
const OPEN_MPI_FLAGS: &str = "-w -fallow-argument-mismatch -fcray-pointer -ffree-line-length-none";
const OPEN_MPI_RUN: &str = "timeout 60 mpirun.openmpi --allow-run-as-root --oversubscribe \
    --mca mpi_yield_when_idle 1 --mca btl_tcp_if_include lo -n 3";

/// Whether `program --version` succeeds. Otherwise reports a skip.
fn is_installed(program: &str, reason: &str) -> bool {
    let output = Command::new(program).arg("--version").env("FAASM", binary()).output();
    require(output.is_ok_and(|output| output.status.success()), reason)
}

/// A cluster of three nodes, and a directory with the sources of `tests/guests/fortran_mpi`.
struct Workspace {
    cluster: Processes,
    directory: tempfile::TempDir,
}

impl Workspace {
    fn new() -> Option<Self> {
        is_installed(&format!("{ROOT}/sdk/c/faasm-fc"), NO_FORTRAN).then(|| {
            let directory = tempfile::tempdir().expect("a directory should be created");
            let workspace = Self { cluster: Processes::reordering(3, ""), directory };
            workspace.shell(r#"cp -r "$ROOT"/tests/guests/fortran_mpi/* ."#);
            workspace
        })
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn command(&self, script: &str) -> Command {
        let mut command = Command::new("bash");
        command.args(["-ec", &format!("faasm() {{ \"$FAASM\" \"$@\"; }}\n{script}")]);
        command.env("ROOT", ROOT).env("FAASM", binary()).env("FAASM_DATA_DIR", self.cluster.dir());
        command.env_remove("FAASM_CLUSTER").env_remove("FAASM_TOKEN");
        command.env("FAASM_SDK_DIR", Path::new(ROOT).join("sdk/c"));
        command.current_dir(&self.directory).stdin(Stdio::null());
        command
    }

    /// Runs a script that must succeed, and returns its stdout.
    #[track_caller]
    fn shell(&self, script: &str) -> String {
        let output = self.command(script).output().expect("bash should start");
        let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{script}\n{stdout}\n{stderr}");
        stdout
    }

    /// Builds a program, and returns its output, which must not depend on the placement.
    #[track_caller]
    fn run(&self, sources: &str) -> String {
        self.shell(&format!("faasm mpifort -DFAASM {sources} -o program.wasm"));
        let [together, apart] = PLACEMENTS.map(|placement| {
            self.shell(&format!("faasm mpirun --timeout 120s -n 3 {placement} program.wasm"))
        });
        assert_eq!(together, apart, "{sources}");
        together
    }

    #[track_caller]
    fn run_and_compare(&self, sources: &str) -> String {
        let output = self.run(sources);
        if is_installed(OPEN_MPI_FORTRAN, "Open MPI for Fortran is not installed") {
            // The two compilers cannot read each other's module files. Open MPI 4.1 sometimes hangs
            // in a spawn, which says nothing about faasm.
            let expected = self.shell(&format!(
                "rm -f *.mod; {OPEN_MPI_FORTRAN} {OPEN_MPI_FLAGS} {sources} -o native; rm -f *.mod
                 for attempt in 1 2 3; do
                     status=0; {OPEN_MPI_RUN} ./native >expected || status=$?
                     [ $status = 124 ] || break
                 done
                 cat expected; exit $status"
            ));
            assert_eq!(output, expected, "{sources}");
        }
        output
    }
}

fn passes_in_all_interfaces(source: &str) {
    let Some(workspace) = Workspace::new() else { return };
    for interface in INTERFACES {
        let output = workspace.run_and_compare(&format!("{interface} {source}"));
        assert!(output.ends_with("passed\n"), "{interface}: {output}");
    }
}

#[test]
fn messages_and_datatypes_match_open_mpi() {
    passes_in_all_interfaces("messages.F90");
}

#[test]
fn strings_attributes_and_callbacks_match_open_mpi() {
    passes_in_all_interfaces("objects.F90");
}

#[test]
fn windows_match_open_mpi() {
    passes_in_all_interfaces("windows.F90");
}

#[test]
fn files_match_open_mpi() {
    passes_in_all_interfaces("files.F90");
}

#[test]
fn spawned_programs_receive_their_arguments() {
    passes_in_all_interfaces("spawn.F90");
}

#[test]
fn array_sections_work_in_non_blocking_calls() {
    let Some(workspace) = Workspace::new() else { return };
    assert_eq!(workspace.run("-DF08 sections.F90"), "passed\n");
    // The result of gfortran on one rank. On more, Open MPI 4.1 loses the rows in transit.
    let heat = workspace.run(r#""$ROOT"/examples/heat_mpi.f90"#);
    assert_eq!(heat, "Mean temperature after 500 iterations: 5.695213\n");
}

#[test]
fn a_section_whose_request_is_completed_in_c_causes_a_warning() {
    let Some(workspace) = Workspace::new() else { return };
    workspace.shell("faasm mpifort foreign_wait.f90 foreign_wait_c.c -o program.wasm");
    let output = workspace.shell("faasm mpirun --timeout 120s -n 1 program.wasm 2>&1");
    assert!(output.contains("no call from Fortran completed the operation"), "{output}");
}

#[test]
fn a_solver_continues_from_checkpoints_on_other_nodes() {
    let Some(workspace) = Workspace::new() else { return };
    workspace.shell(r#"faasm mpifort "$ROOT"/examples/heat_mpi.f90 -o heat.wasm"#);
    let module = fs::read(workspace.path("heat.wasm")).expect("the module should exist").into();
    let mut nodes = Ranks::linked(2);
    nodes.place(&[1, 2, 1]);
    let schedule = RestoreSchedule { count: 10, growth: 1.2 };
    let job = nodes.run_restoring(("heat", &module), 3, &[], schedule);
    assert_eq!(job.outcomes[0].log, "Mean temperature after 500 iterations: 5.695213\n");
    assert_eq!(job.restores, schedule.count, "{:?}", job.skipped);
}

#[test]
fn an_old_program_shares_objects_with_c_and_links_only_its_own_bindings() {
    let Some(workspace) = Workspace::new() else { return };
    assert!(workspace.run_and_compare("legacy.f legacy_c.c").ends_with("passed\n"));
    let module = fs::read(workspace.path("program.wasm")).expect("the module should exist");
    let contains = |name: &str| module.windows(name.len()).any(|bytes| bytes == name.as_bytes());
    assert!(contains("pmpi_comm_dup_") && !contains("pmpi_send_"));
}

#[test]
fn the_last_message_precedes_an_abort() {
    let Some(workspace) = Workspace::new() else { return };
    let source = "use mpi_f08\ncall MPI_Init()\nwrite (*, '(a)', advance='no') 'bad input'\n\
                  call MPI_Abort(MPI_COMM_WORLD, 7)\nend\n";
    fs::write(workspace.path("abort.f90"), source).expect("the source should be written");
    let output = workspace.command("faasm mpirun -n 1 abort.f90").output();
    let output = output.expect("bash should start");
    assert_eq!(output.status.code(), Some(7), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stdout).contains("bad input"), "{output:?}");
}

#[test]
fn projects_are_created_and_built_in_the_order_of_their_modules() {
    let Some(workspace) = Workspace::new() else { return };
    let output = workspace.shell("faasm new hello --lang fortran; faasm run hello -n 3");
    assert!(output.contains("The ranks add up to 3\n"), "{output}");
    assert_eq!(workspace.shell("faasm run project -n 3"), "total 42, threads 1\n");
    assert!(!workspace.path("project/series.mod").exists());
}

#[test]
fn autoconf_and_cmake_build_a_project_with_c_and_openmp() {
    let Some(workspace) = Workspace::new() else { return };
    for (tools, build) in [
        ("autoreconf", "autoreconf -i; ./configure; make; cp total .."),
        ("cmake", "cmake -B made; cmake --build made; cp made/total .."),
        ("cmake ninja", "cmake -G Ninja -B ninja; cmake --build ninja; cp ninja/total .."),
    ] {
        if tools.split(' ').all(|tool| is_installed(tool, "a build")) {
            let activate = r#". "$ROOT"/sdk/c/activate"#;
            workspace.shell(&format!("{activate}; rm -f total project/*.mod; cd project; {build}"));
            let output = workspace.shell(&format!("{activate}; mpirun -np 3 --threads 2 ./total"));
            assert_eq!(output, "total 42, threads 2\n", "{build}");
        }
    }
}
