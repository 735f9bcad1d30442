//! Records whether the gateway serves HTTPS. At a loopback address that depends on settings, which
//! a client that has only the data directory cannot see.

use std::io;
use std::path::Path;

/// An empty file in a node's data directory. The Python client reads it too.
const HTTPS_MARKER: &str = "https";

/// Whether the node with this data directory served HTTPS when it last started.
pub fn serves_https(data_dir: &Path) -> bool {
    data_dir.join(HTTPS_MARKER).exists()
}

/// A failure is only logged, because a node with a full disk must still start.
pub(super) fn record(data_dir: &Path, is_https: bool) {
    let path = data_dir.join(HTTPS_MARKER);
    let recorded: io::Result<()> = match (serves_https(data_dir), is_https) {
        (false, true) => std::fs::write(&path, ""),
        (true, false) => std::fs::remove_file(&path),
        _ => Ok(()),
    };
    if let Err(error) = recorded {
        tracing::warn!(path = %path.display(), %error, "failed to record the gateway's scheme; clients need --cluster URL");
    }
}
