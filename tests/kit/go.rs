//! Builds of Go guests. Their modules contain no path of this machine, so that the cache of native
//! code finds them again in another directory or checkout.

use std::path::Path;
use std::process::Command;

use faasm_harness::cache_directory;

/// Makes the `go build` that `command` runs use the tests' cache, and omit paths and commits.
pub fn configure(command: &mut Command) -> &mut Command {
    command.env("GOCACHE", cache_directory().join("go-build"));
    command.env("GOFLAGS", "-trimpath -buildvcs=false")
}

/// Writes the `go.mod` of a project that needs this `version` of Go and the package in `sdk`.
pub fn write_module(project: &Path, name: &str, version: &str, sdk: &Path) {
    std::fs::create_dir_all(project).expect("the project's directory should be created");
    // Go records the path of a replacement in the module, even with `-trimpath`.
    std::os::unix::fs::symlink(sdk, project.join("sdk")).expect("the link should be created");
    let module =
        format!("module {name}\ngo {version}\nrequire faasm v0.0.0\nreplace faasm => ./sdk\n");
    std::fs::write(project.join("go.mod"), module).expect("go.mod should be written");
}
