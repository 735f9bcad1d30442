//! Libraries that are preloaded into nodes to intercept their calls to the C library.

use std::path::Path;
use std::process::Command;

use faasm_testkit::commands::succeeds;

/// Compiles `source`, which is relative to `tests/faults`, into the shared library `library`.
pub fn build_library(source: &str, library: &Path) {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/faults").join(source);
    let mut cc = Command::new("cc");
    cc.args(["-O1", "-Wall", "-Werror", "-shared", "-fPIC", "-o"]).arg(library).arg(source);
    succeeds(cc.arg("-ldl"));
}
