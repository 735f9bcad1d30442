//! The identity file of a data directory: its node, its cluster and the node's incarnation.

use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::path::{Path, PathBuf};

use faasm_types::id::{ClusterId, Incarnation, NodeId};
use serde::{Deserialize, Serialize};

pub const IDENTITY_FILE: &str = "identity.json";
/// Format version of the file.
const FORMAT: u32 = 1;
/// Maximum number of bytes read from the file.
const MAX_FILE_BYTES: u64 = 4096;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct DataIdentity {
    format: u32,
    cluster: String,
    node: u64,
    incarnation: u64,
}

/// Why a data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DataIdentityError {
    /// The directory belongs to another node or cluster.
    #[error(
        "{path} belongs to {found}, not to {expected}; use a different --data-dir, or start the \
         node that the directory belongs to. If the node is the same and only one character of \
         the cluster's id differs, the file is damaged; correct it"
    )]
    Foreign { path: PathBuf, found: String, expected: String },
    #[error(
        "{path} is corrupt ({reason}); do not recreate it, because a node that has lost its \
         history must not vote again. Replace the node from an empty directory (`faasm node \
         --join ADDR --replace ID`); if it is the only node, start a new cluster and run \
         `faasm restore`"
    )]
    Corrupt { path: PathBuf, reason: String },
    #[error("failed to read or write {path}: {error}")]
    Io { path: PathBuf, error: std::io::Error },
}

/// Whether a node has been started with this directory. An error counts as `false`, so this must
/// not decide whether something is created or deleted.
pub fn has_identity(dir: &Path) -> bool {
    dir.join(IDENTITY_FILE).exists()
}

/// The node and the cluster that `dir` belongs to, or `None` if it is unused.
pub fn read_identity(dir: &Path) -> Result<Option<(NodeId, ClusterId)>, DataIdentityError> {
    let path = dir.join(IDENTITY_FILE);
    let text = read(&path).map_err(|error| DataIdentityError::Io { path: path.clone(), error })?;
    let Some(text) = text else { return Ok(None) };
    let found = parse(&path, &text)?;
    let reason = format!("invalid cluster id `{}`", found.cluster);
    let cluster = found.cluster.parse().map_err(|_| DataIdentityError::Corrupt { path, reason })?;
    Ok(Some((NodeId(found.node), cluster)))
}

/// Whether `dir` has an identity. Fails if it is that of another node or cluster.
pub fn check_identity(
    dir: &Path,
    node: NodeId,
    cluster: ClusterId,
) -> Result<bool, DataIdentityError> {
    let path = dir.join(IDENTITY_FILE);
    let text = read(&path).map_err(|error| DataIdentityError::Io { path: path.clone(), error })?;
    text.map_or(Ok(false), |text| check(&path, &text, node, cluster).map(|_| true))
}

/// Checks that `dir` is unused or belongs to this node and cluster, then increments and returns the
/// incarnation. Blocks until the new incarnation is durable.
pub fn next_incarnation(
    dir: &Path,
    node: NodeId,
    cluster: ClusterId,
) -> Result<Incarnation, DataIdentityError> {
    let path = dir.join(IDENTITY_FILE);
    let io = |error| DataIdentityError::Io { path: path.clone(), error };
    fs::create_dir_all(dir).map_err(io)?;
    let previous = match read(&path).map_err(io)? {
        None => 0,
        Some(text) => check(&path, &text, node, cluster)?,
    };
    let incarnation = previous.checked_add(1).ok_or_else(|| DataIdentityError::Corrupt {
        path: path.clone(),
        reason: format!("incarnation {previous} is out of range"),
    })?;
    let identity =
        DataIdentity { format: FORMAT, cluster: cluster.to_string(), node: node.0, incarnation };
    let text = serde_json::to_string(&identity).map_err(|error| io(error.into()))?;
    replace_atomically(dir, &path, text.as_bytes()).map_err(io)?;
    Ok(Incarnation(incarnation))
}

fn read(path: &Path) -> std::io::Result<Option<String>> {
    let file = match File::open(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        file => file?,
    };
    let mut bytes = Vec::new();
    file.take(MAX_FILE_BYTES).read_to_end(&mut bytes)?;
    Ok(Some(String::from_utf8_lossy(&bytes).into_owned()))
}

fn parse(path: &Path, text: &str) -> Result<DataIdentity, DataIdentityError> {
    let corrupt = |reason: String| DataIdentityError::Corrupt { path: path.to_owned(), reason };
    let found: DataIdentity =
        serde_json::from_str(text).map_err(|error| corrupt(error.to_string()))?;
    if found.format != FORMAT {
        return Err(corrupt(format!(
            "its format version is {}, but this build supports only {FORMAT}",
            found.format
        )));
    }
    Ok(found)
}

fn check(
    path: &Path,
    text: &str,
    node: NodeId,
    cluster: ClusterId,
) -> Result<u64, DataIdentityError> {
    let found = parse(path, text)?;
    if found.node != node.0 || found.cluster != cluster.to_string() {
        return Err(DataIdentityError::Foreign {
            path: path.to_owned(),
            found: format!("n{} of cluster {}", found.node, found.cluster),
            expected: format!("{node} of cluster {cluster}"),
        });
    }
    Ok(found.incarnation)
}

pub fn replace_atomically(dir: &Path, path: &Path, bytes: &[u8]) -> std::io::Result<()> {
    let temporary = path.with_extension("new");
    let mut file = File::create(&temporary)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(&temporary, path)?;
    File::open(dir)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLUSTER: ClusterId = ClusterId(7);

    #[test]
    fn an_overflowing_incarnation_is_corruption() {
        let dir = tempfile::tempdir().unwrap();
        next_incarnation(dir.path(), NodeId(1), CLUSTER).unwrap();
        let path = dir.path().join(IDENTITY_FILE);
        let text = fs::read_to_string(&path).unwrap();
        let last = u64::MAX.to_string();
        fs::write(&path, text.replace("\"incarnation\":1", &format!("\"incarnation\":{last}")))
            .unwrap();
        let error = next_incarnation(dir.path(), NodeId(1), CLUSTER).unwrap_err().to_string();
        assert!(error.contains(&last), "{error}");
    }

    #[test]
    fn each_start_is_counted() {
        let dir = tempfile::tempdir().unwrap();
        for start in 1..=3 {
            let got = next_incarnation(dir.path(), NodeId(2), CLUSTER).unwrap();
            assert_eq!(got, Incarnation(start));
        }
    }

    #[test]
    fn a_foreign_directory_is_rejected_and_unchanged() {
        let dir = tempfile::tempdir().unwrap();
        next_incarnation(dir.path(), NodeId(2), CLUSTER).unwrap();
        let previous = fs::read(dir.path().join(IDENTITY_FILE)).unwrap();
        for (node, cluster) in [(NodeId(3), CLUSTER), (NodeId(2), ClusterId(8))] {
            let error = next_incarnation(dir.path(), node, cluster).unwrap_err().to_string();
            assert!(error.contains("belongs to n2 of cluster") && error.contains("--data-dir"));
        }
        assert_eq!(fs::read(dir.path().join(IDENTITY_FILE)).unwrap(), previous);
    }

    #[test]
    fn a_damaged_file_is_an_error_and_not_a_first_start() {
        let dir = tempfile::tempdir().unwrap();
        for bad in ["", "{", "{\"format\":9}", "\u{0}"] {
            fs::write(dir.path().join(IDENTITY_FILE), bad).unwrap();
            let error = next_incarnation(dir.path(), NodeId(2), CLUSTER).unwrap_err();
            assert!(matches!(error, DataIdentityError::Corrupt { .. }), "{error}");
        }
    }
}
