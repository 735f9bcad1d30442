//! A program that calls every function with random arguments can harm only itself.

use std::fmt::Write;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use faasm::mpi::abi::{AbiParameter, HandleKind, LP64_SUFFIX, PassingMode, functions};
use faasm_testkit::ranks::Ranks;

/// Functions that terminate the rank or free its memory. Other tests cover them.
const EXCLUDED: &[&str] = &["MPI_Abort", "MPI_Finalize", "MPI_Free_mem"];

/// Functions that block on a message or on other ranks, in a world of any size.
const WAITS: &[&str] = &[
    "MPI_Buffer_detach",
    "MPI_Buffer_flush",
    "MPI_Comm_accept",
    "MPI_Comm_connect",
    "MPI_Comm_create_from_group",
    "MPI_Comm_detach_buffer",
    "MPI_Comm_disconnect",
    "MPI_Comm_flush_buffer",
    "MPI_Comm_join",
    "MPI_Intercomm_create",
    "MPI_Intercomm_create_from_groups",
    "MPI_Intercomm_merge",
    "MPI_Mprobe",
    "MPI_Mrecv",
    "MPI_Probe",
    "MPI_Recv",
    "MPI_Rsend",
    "MPI_Send",
    "MPI_Sendrecv",
    "MPI_Sendrecv_replace",
    "MPI_Session_detach_buffer",
    "MPI_Session_flush_buffer",
    "MPI_Ssend",
    "MPI_Wait",
    "MPI_Waitall",
    "MPI_Waitany",
    "MPI_Waitsome",
    "MPI_Win_start",
    "MPI_Win_wait",
];

/// The program has 32-bit pointers, and also calls the imports that are meant for LP64.
fn c_type(pass: PassingMode, is_lp64: bool) -> &'static str {
    match pass {
        PassingMode::Aint | PassingMode::Opaque if is_lp64 => "long long",
        PassingMode::Int | PassingMode::Address | PassingMode::Aint | PassingMode::Opaque => "int",
        PassingMode::Long => "long long",
        PassingMode::Double => "double",
    }
}

fn argument(parameter: &AbiParameter, is_lp64: bool) -> String {
    let kinds = [
        HandleKind::Comm,
        HandleKind::Group,
        HandleKind::Datatype,
        HandleKind::Op,
        HandleKind::Request,
        HandleKind::Message,
        HandleKind::Errhandler,
        HandleKind::Info,
        HandleKind::Win,
        HandleKind::File,
        HandleKind::Session,
    ];
    match (parameter.handle, parameter.mode) {
        (Some(kind), _) => {
            let at = kinds
                .iter()
                .position(|known| *known == kind)
                .expect("all functions should be listed");
            format!("handle({at})")
        }
        (None, PassingMode::Address) if parameter.name.ends_with("_fn") => {
            format!("function(\"{}\")", parameter.name)
        }
        (None, PassingMode::Aint | PassingMode::Opaque) if is_lp64 => "large()".to_owned(),
        (None, PassingMode::Address | PassingMode::Opaque) => "address()".to_owned(),
        (None, PassingMode::Long) => "large()".to_owned(),
        (None, _) => "number()".to_owned(),
    }
}

/// Generates a C function that makes the nth call.
fn calls() -> String {
    let included = functions().iter().filter(|function| !EXCLUDED.contains(&function.base_name));
    let lp64 = included.clone().filter(|function| function.has_lp64_form()).map(|it| (it, true));
    let called: Vec<_> = included.map(|function| (function, false)).chain(lp64).collect();
    let (mut declared, mut made, mut waits) = (String::new(), String::new(), String::new());
    let names: Vec<_> =
        called.iter().map(|(function, _)| format!("\"{}\"", function.name)).collect();
    for (at, &(function, is_lp64)) in called.iter().enumerate() {
        let suffix = if is_lp64 { LP64_SUFFIX } else { "" };
        // Some are called by their profiling name.
        let name = format!("{}{}{suffix}", ["", "P"][at % 2], function.name);
        let types: Vec<_> = function.parameters.iter().map(|p| c_type(p.mode, is_lp64)).collect();
        let types = if types.is_empty() { "void".to_owned() } else { types.join(", ") };
        writeln!(
            declared,
            "__attribute__((import_module(\"env\"), import_name(\"{name}\")))\n\
             extern {} raw_{at}({types});",
            c_type(function.result, is_lp64)
        )
        .unwrap();
        let arguments: Vec<_> =
            function.parameters.iter().map(|it| argument(it, is_lp64)).collect();
        // A function without a handle that could be invalid is called only where it may block.
        let handles = function.parameters.iter().any(|parameter| parameter.handle.is_some());
        let may = if handles { "" } else { "if (!wary) " };
        writeln!(
            made,
            "    case {at}: {may}well += raw_{at}({}) == 0; break;",
            arguments.join(", ")
        )
        .unwrap();
        if WAITS.contains(&function.base_name) {
            write!(waits, "which == {at} || ").unwrap();
        }
    }
    format!(
        "#define FUNCTIONS {}\nstatic const char *names[] = {{{}}};\n{declared}\n\
         static void call(int which) {{\n    switch (which) {{\n\
         {made}    }}\n}}\n\nstatic int waits(int which) {{\n    return {waits}0;\n}}\n",
        called.len(),
        names.join(", ")
    )
}

/// Builds the module.
fn hostile() -> Bytes {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let directory = tempfile::tempdir().expect("a temporary directory");
    std::fs::write(directory.path().join("calls.h"), calls()).expect("the calls are written");
    let module = directory.path().join("hostile.wasm");
    let output = Command::new(root.join("sdk/c/faasm-mpicc"))
        .args(["-milp32", "-Wall", "-Werror", "-O1", "-I"])
        .arg(directory.path())
        .arg("-o")
        .args([&module, &root.join("tests/guests/mpi/hostile.c")])
        .output()
        .expect("faasm-mpicc could not be started");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "the program does not compile:\n{errors}");
    Bytes::from(std::fs::read(module).expect("the module should exist"))
}

/// Counts the panics outside test threads.
fn count_panics() -> Arc<AtomicUsize> {
    let panics = Arc::new(AtomicUsize::new(0));
    let (count, before) = (panics.clone(), std::panic::take_hook());
    let test = std::thread::current().id();
    std::panic::set_hook(Box::new(move |info| {
        if std::thread::current().id() != test {
            count.fetch_add(1, Ordering::Relaxed);
        }
        before(info);
    }));
    panics
}

#[test]
fn every_function_handles_arbitrary_arguments() {
    let panics = count_panics();
    let (node, module) = (Ranks::new(), hostile());
    let mut whole = 0;
    for seed in 1..=8_u32 {
        faasm_harness::announce_seed(seed.into());
        let args = [&seed.to_string(), "3000", "0"];
        let ended = node.run_for(&module, 1, &args, Duration::from_secs(20));
        for outcome in ended {
            let log = String::from_utf8_lossy(&outcome.log);
            let last = log.lines().last().unwrap_or_default();
            eprintln!("seed {seed}: {:?} at {last}", outcome.result);
            assert_eq!(panics.load(Ordering::Relaxed), 0, "seed {seed}, at {last}");
            whole += usize::from(outcome.result == Ok(0));
        }
    }
    // The other runs corrupted their own memory or passed an invalid callback.
    assert!(whole >= 3, "only {whole} programs of 8 made all their calls");
    node.wait_until_idle();
}

#[test]
fn a_hostile_world_does_not_disturb_another() {
    let panics = count_panics();
    let (node, module) = (Ranks::new(), hostile());
    std::thread::scope(|scope| {
        for seed in 100..104_u32 {
            let (node, module) = (&node, &module);
            scope.spawn(move || {
                let args = [&seed.to_string(), "3000", "1"];
                node.run_for(module, 3, &args, Duration::from_secs(3));
            });
        }
        for _ in 0..3 {
            node.passes("mpi/p2p_order", 3);
        }
    });
    assert_eq!(panics.load(Ordering::Relaxed), 0);
    node.wait_until_idle();
    node.passes("mpi/ring", 5);
}
