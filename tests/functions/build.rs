//! A directory of sources, in which a test runs the compiler driver.

use std::path::Path;
use std::process::{Command, Output};

use faasm_testkit::abi::Abi;
use faasm_testkit::ranks::Ranks;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

pub struct Build(pub tempfile::TempDir);

impl Build {
    pub fn with(files: &[(&str, &str)]) -> Self {
        let directory = tempfile::tempdir().unwrap();
        for (name, text) in files {
            std::fs::write(directory.path().join(name), text).unwrap();
        }
        Self(directory)
    }

    /// Runs a shell command in which `cc` is the driver.
    pub fn try_shell(&self, line: &str) -> Output {
        let mut shell = Command::new("sh");
        shell.args(["-ec", &format!("cc() {{ \"$DRIVER\" \"$@\"; }}; {line}")]);
        shell.env("DRIVER", Path::new(ROOT).join("sdk/c/faasm-cc"));
        shell.env("FAASM_ABI", Abi::usual().name());
        shell.current_dir(self.0.path()).output().unwrap()
    }

    /// Runs a command that must succeed, and returns its stderr.
    #[track_caller]
    pub fn shell(&self, line: &str) -> String {
        let output = self.try_shell(line);
        let messages = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success(), "{line}: {messages}");
        messages
    }

    pub fn read(&self, name: &str) -> Vec<u8> {
        std::fs::read(self.0.path().join(name)).unwrap()
    }

    /// Runs `a.out`, and returns its result and what it printed.
    pub fn run(&self) -> (String, String) {
        let module = self.read("a.out").into();
        let outcome = Ranks::new().run_module("a.out", &module, 1, &[]).remove(0);
        (format!("{:?}", outcome.result), String::from_utf8_lossy(&outcome.log).into_owned())
    }

    /// Checks that a command builds the same program with the driver and with gcc.
    #[track_caller]
    pub fn agrees_with_gcc(&self, line: &str) {
        let native =
            self.try_shell(&format!("cc() {{ gcc \"$@\"; }}; {line}; ./a.out; rm -f *.[oa]"));
        assert!(native.status.success(), "{native:?}");
        assert_eq!(self.shell(line), "");
        assert_eq!(
            self.run(),
            ("Ok(0)".into(), String::from_utf8(native.stdout).unwrap()),
            "{line}"
        );
    }
}
