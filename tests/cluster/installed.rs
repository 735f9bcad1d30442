//! The installed binary, outside the checkout: projects, the embedded SDKs and packages.

mod packages;
mod projects;
mod rust_sdk;
mod uploads;
mod web_sdk;
mod webhooks;

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use faasm_testkit::commands::{binary, succeeds};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

/// The home of a new user: no cluster and no settings, but this machine's compilers.
struct Home(tempfile::TempDir);

impl Home {
    fn new() -> Self {
        Self(tempfile::Builder::new().prefix("a home ").tempdir().unwrap())
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        std::fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        std::fs::write(self.path(name), content).unwrap();
    }

    fn faasm(&self, line: &str) -> Command {
        let mut command = Command::new(binary());
        command.args(line.split(' ')).current_dir(&self.0).stdin(Stdio::null());
        let real = std::env::home_dir().unwrap_or_default();
        for (name, directory) in
            [("XDG_CACHE_HOME", ".cache"), ("RUSTUP_HOME", ".rustup"), ("CARGO_HOME", ".cargo")]
        {
            command.env(name, std::env::var_os(name).unwrap_or(real.join(directory).into()));
        }
        for name in [
            "FAASM_DATA_DIR",
            "FAASM_CLUSTER",
            "FAASM_TOKEN",
            "XDG_CONFIG_HOME",
            "CARGO_TARGET_DIR",
        ] {
            command.env_remove(name);
        }
        command.env("HOME", self.0.path());
        command
    }

    fn ok(&self, line: &str) -> String {
        succeeds(&mut self.faasm(line))
    }

    fn fails(&self, line: &str, code: i32, words: &str) {
        let output = self.faasm(line).output().unwrap();
        let message = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.code() == Some(code) && message.contains(words),
            "{line}: {output:?}"
        );
    }
}

fn source(path: &str) -> Vec<u8> {
    std::fs::read(Path::new(ROOT).join(path)).unwrap()
}
