//! The frames of Python code in stacks and profiles.

use faasm_harness::{cache_directory, require};

use super::profiles::share;
use super::{DebugSession, assert_contains, marked};

#[test]
fn stacks_and_profiles_have_pythons_functions_and_lines() {
    let session = DebugSession::new(1);
    let has_runtime = cache_directory().join("python/python.wasm").exists();
    if !require(has_runtime, "the Python runtime is not built: run `faasm setup --lang python`") {
        return;
    }
    let at = |mark| marked("stuck.py", mark);
    let table = session.run_ok("run --profile stuck.py").stderr;
    assert!(share(&table, "Solver.größe (stuck.py)") > 0.5, "{table}");
    assert_contains(&table, &format!("{} in Solver.größe", at("sum")));

    let call = session.run_ok("invoke --async stuck -- hang").stdout.trim().to_owned();
    session.wait_for_stack(&call, &[&at("wait"), &at("background")]);
    let stacks = session.stacks(&call);
    let python_frames = |group: usize| {
        let frames = stacks.groups[group].frames.iter().filter(|frame| frame.is_python());
        let places = frames.map(|frame| (frame.function.clone(), frame.location().unwrap()));
        places
            .map(|(function, place)| format!("{function} {}", place.rsplit('/').next().unwrap()))
            .collect::<Vec<_>>()
    };
    assert_eq!(
        python_frames(0)[..2],
        [format!("Solver.wait {}", at("wait")), format!("<module> {}", at("module"))]
    );
    assert_eq!(python_frames(1)[0], format!("background {}", at("background")));
    assert!(python_frames(1)[1].starts_with("Thread.run threading.py:"), "{stacks:?}");
}
