//! What the C toolchain supports. Each function reports a skip if it returns false.

use std::process::Command;

use faasm_harness::require;

const REMEDY: &str = "run `faasm setup --toolchain clang-22`";

fn description() -> String {
    let compiler = concat!(env!("CARGO_MANIFEST_DIR"), "/sdk/c/faasm-cc");
    let output = Command::new(compiler).arg("--print-toolchain").output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Whether programs can use `setjmp` and catch their own exceptions.
pub fn has_exceptions() -> bool {
    let is_supported = !description().contains("clang-19");
    require(is_supported, format!("the toolchain lacks exceptions; {REMEDY}"))
}

/// Whether programs can start threads and catch the exceptions of the C++ library.
pub fn has_full_toolchain() -> bool {
    let is_supported = description().contains("full C++ exceptions and threads");
    require(is_supported, format!("the toolchain lacks threads; {REMEDY}"))
}

/// Whether Debian's toolchain is installed, which takes root and dpkg. Reports a skip if it is not.
pub fn has_debian_toolchain() -> bool {
    let mut driver = Command::new(faasm_harness::repository().join("sdk/c/faasm-cc"));
    driver
        .env("FAASM_TOOLCHAIN", "debian")
        .env_remove("WASI_SDK_PATH")
        .args(["-milp32", "--print-toolchain"]);
    let is_installed = driver.output().expect("faasm-cc should start").status.success();
    faasm_harness::require(is_installed, "Debian's toolchain is not installed")
}
