//! Job scripts that were written for Open MPI or MPICH, and combine MPI with OpenMP.

use std::process::{Command, Output, Stdio};

use faasm_testkit::guests::guest;
use faasm_testkit::processes::Processes;

use super::USAGE;

/// Runs the SDK's `mpirun` with `OMP_NUM_THREADS=5` exported.
fn launch(cluster: &Processes, options: &str) -> Output {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut command = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/sdk/c/bin/mpirun"));
    command.env("FAASM", cluster.command(&[]).get_program()).env("FAASM_DATA_DIR", cluster.dir());
    command.args(["--timeout", "60"]).args(options.split(' '));
    command.arg(guest("threads/omp_mpi_placement")).env("OMP_NUM_THREADS", "5");
    command.current_dir(&directory).stdin(Stdio::null()).output().expect("mpirun should start")
}

#[test]
fn placement_options_and_openmp_variables_take_effect() {
    let cluster = Processes::reordering(2, "");
    for (options, ranks) in [
        ("-H n1,n2 -ppn 2 --threads 3", "n1/0/3/5 n1/1/3/5 n2/0/3/5 n2/1/3/5"),
        ("-H n2,n1 --map-by ppr:1:node:PE=2 -genvnone", "n2/0/2/2 n1/0/2/2"),
        (
            "-H n1:2,n2 -bynode -n3 -cpus-per-proc 1 -env OMP_NUM_THREADS 4",
            "n1/0/1/4 n2/0/1/4 n1/1/1/4",
        ),
    ] {
        let output = launch(&cluster, options);
        assert_eq!(String::from_utf8_lossy(&output.stdout).trim(), ranks, "{options}: {output:?}");
    }
    let unbound = launch(&cluster, "-pernode --bind-to core");
    assert_eq!(String::from_utf8_lossy(&unbound.stdout).split(' ').count(), 2, "{unbound:?}");
    assert!(String::from_utf8_lossy(&unbound.stderr).contains("--bind-to core"), "{unbound:?}");
    let impossible = launch(&cluster, "-n 3 -npernode 1");
    assert_eq!(impossible.status.code(), Some(USAGE), "{impossible:?}");
    assert!(String::from_utf8_lossy(&impossible.stderr).contains("only 2 on 2 nodes"));
}
