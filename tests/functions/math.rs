//! The accuracy of the mathematical functions, and the warnings about what differs from Linux.

use std::process::Command;

use crate::toolchain::has_full_toolchain;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
/// For each function and precision, in addition to the special values.
const RANDOM_SAMPLES: &str = "500";

#[test]
fn every_mathematical_function_agrees_with_glibc() {
    if !has_full_toolchain() {
        return;
    }
    let mut sweep = Command::new("python3");
    sweep.arg(format!("{ROOT}/tests/guests/math/sweep.py"));
    let output = sweep.args([env!("CARGO_BIN_EXE_faasm"), RANDOM_SAMPLES]).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn the_driver_warns_about_unsupported_floating_point_features() {
    if !has_full_toolchain() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let source = "#include <cfenv>\n#include <cmath>\n\
        int main(int n, char **) { return fesetround(n) + fetestexcept(n) + std::betal(n, n); }";
    std::fs::write(directory.path().join("main.cpp"), source).unwrap();
    let mut compiler = Command::new(format!("{ROOT}/sdk/c/faasm-c++"));
    let output = compiler.arg("main.cpp").current_dir(directory.path()).output().unwrap();
    let messages = String::from_utf8_lossy(&output.stderr);
    for expected in ["no floating-point exception flags", "rounds to nearest", "special functions"]
    {
        assert!(output.status.success() && messages.contains(expected), "{messages}");
    }
}
