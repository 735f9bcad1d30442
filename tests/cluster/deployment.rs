//! A node under the restrictions that the files in `cluster/` put on it.

mod allocations;
mod system_calls;

use std::path::Path;
use std::process::{Child, Command};

use faasm_testkit::commands::binary;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};

/// The arguments of a new one-node cluster, except for its data directory.
const BOOTSTRAP: [&str; 4] = ["node", "--bootstrap", "--http=127.0.0.1:0", "--quic=127.0.0.1:0"];

/// A `faasm` command that ignores the cluster that the environment selects.
fn faasm(data_dir: &Path) -> Command {
    let mut command = Command::new(binary());
    command.env("FAASM_DATA_DIR", data_dir);
    for name in ["FAASM_CLUSTER", "FAASM_TOKEN", "FAASM_CA"] {
        command.env_remove(name);
    }
    command
}

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// What a node has derived from its limits.
#[derive(Debug, PartialEq, Eq)]
struct Resources {
    cores: u64,
    memory_mib: u64,
}

impl Resources {
    /// `None` if the node has not started yet.
    fn from_log(log: &str) -> Option<Self> {
        let line = log.split_inclusive('\n').find(|line| line.contains("memory_limit_mib="))?;
        let field = |key| line.split_once(key)?.1.split_once([' ', '\n'])?.0.parse().ok();
        Some(Self { cores: field("cores=")?, memory_mib: field("memory_limit_mib=")? })
    }
}

fn wait_for_start(node: &mut Child, log: &Path) -> Resources {
    wait_for("the node starts", WAIT_TIMEOUT, || {
        assert_eq!(node.try_wait().unwrap(), None, "{}", read(log));
        Resources::from_log(&read(log))
    })
}
