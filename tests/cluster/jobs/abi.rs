//! MPI programs with a 64-bit `long`, in a cluster whose upgrade is not finalized.

use faasm_testkit::abi::{Abi, has_lp64};
use faasm_testkit::guests::guest_for;
use faasm_testkit::processes::Processes;

#[test]
fn an_lp64_mpi_program_is_rejected_until_all_nodes_have_its_imports() {
    if !has_lp64() {
        return;
    }
    let cluster = Processes::with_environment(1, "", vec![("FAASM_TEST_PROTOCOL", "13-13".into())]);
    let upload = |name: &str, abi: Abi| {
        let module = guest_for(name, abi);
        cluster.try_run(1, &["upload", "alice/program", module.to_str().expect("a path")])
    };
    let (_, message) = upload("mpi/ring", Abi::Lp64).expect_err("the cluster version is too old");
    assert!(message.contains("faasm upgrade finalize"), "{message}");
    upload("mpi/ring", Abi::Ilp32).expect("a released program should be accepted");
    upload("echo", Abi::Lp64).expect("a function needs no new import");
}
