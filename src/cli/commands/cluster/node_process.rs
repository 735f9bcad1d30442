//! The command line of a local cluster's nodes, and the end of their logs.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::path::Path;
use std::process::Command;

use faasm_embedded::cache::artifact_cache_dir;
use faasm_telemetry::LogFormat;

use super::create;
use crate::exit::{CliError, CliResult};
use crate::local::layout::ClusterDirectory;

/// The number of log lines shown in an error.
const TAIL_LINES: usize = 20;
/// The number of bytes read to find those lines.
const TAIL_BYTES: u64 = 16 << 10;

/// `faasm node` with the options that all nodes of the cluster share.
pub fn node_command(layout: &ClusterDirectory, format: LogFormat) -> CliResult<Command> {
    let binary = std::env::current_exe()
        .map_err(|error| CliError::local(format!("failed to locate the faasm binary: {error}")))?;
    let mut command = Command::new(binary);
    command.arg("node").arg("--detach").arg("--log").arg(format.to_string());
    // A cluster does not need a home directory.
    if let Ok(cache) = artifact_cache_dir() {
        command.arg("--artifact-cache").arg(cache);
    }
    if create::exists(&layout.options())? {
        command.arg("--options").arg(layout.options());
    }
    Ok(command)
}

/// The last lines that were written to a log after offset `from`.
pub fn tail(path: &Path, from: u64) -> String {
    let read = || -> std::io::Result<Vec<u8>> {
        let mut file = File::open(path)?;
        let length = file.metadata()?.len();
        file.seek(SeekFrom::Start(from.max(length.saturating_sub(TAIL_BYTES))))?;
        let mut bytes = Vec::new();
        file.take(TAIL_BYTES).read_to_end(&mut bytes)?;
        Ok(bytes)
    };
    let text = match read() {
        Ok(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
        Err(error) => return format!("  ({error})"),
    };
    let lines: Vec<String> = text.lines().map(|line| format!("  {line}")).collect();
    lines[lines.len().saturating_sub(TAIL_LINES)..].join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_tail_starts_at_the_offset() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("node.log");
        let old = "old\n";
        let new: String = (1..=30).map(|n| format!("line {n}\n")).collect();
        std::fs::write(&path, format!("{old}{new}")).unwrap();
        let text = tail(&path, old.len() as u64);
        assert_eq!(text.lines().count(), TAIL_LINES);
        assert!(text.starts_with("  line 11\n") && text.ends_with("  line 30"), "{text}");
        std::fs::write(&path, "old\n").unwrap();
        assert_eq!(tail(&path, 4), "");
        assert!(tail(&dir.path().join("none"), 0).contains("No such file"));
    }
}
