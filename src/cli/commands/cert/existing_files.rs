//! Keeps `faasm cert` from overwriting keys that it did not create, or that a node depends on.

use std::io::ErrorKind;
use std::path::Path;

use faasm_config::pem;
use faasm_net::{NodeIdentity, ca_cluster_id};
use faasm_node::setup::SetupError;
use faasm_types::id::ClusterId;

use crate::exit::{CliError, CliResult, file_error};

/// Checks that `dir` has none of the files of a CA.
pub fn check_init(dir: &Path) -> CliResult<()> {
    for name in ["ca-key.pem", "ca.pem", "admin.token"] {
        let path = dir.join(name);
        if path.try_exists().map_err(file_error(&path))? {
            return Err(SetupError::WouldReplace(path).into());
        }
    }
    Ok(())
}

/// Checks that a new certificate in `out` replaces at most one that no node has started with.
pub fn check_issue(out: &Path, cluster: ClusterId) -> CliResult<()> {
    let in_the_way = |name: &str| Err(SetupError::WouldReplace(out.join(name)).into());
    if let Some(ca_pem) = read(&out.join("ca.pem"))? {
        let has_key = read(&out.join("ca-key.pem"))?.is_some();
        if !ca_cluster_id(&ca_pem).is_ok_and(|found| found == cluster || !has_key) {
            return in_the_way("ca.pem");
        }
    }
    let has_key = read(&out.join("node-key.pem"))?.is_some();
    let is_issued = match read(&out.join("node.pem"))? {
        None => !has_key,
        Some(cert_pem) => {
            NodeIdentity { ca_pem: String::new(), cert_pem, key_pem: String::new() }.name().is_ok()
        }
    };
    if !is_issued {
        return in_the_way(if has_key { "node-key.pem" } else { "node.pem" });
    }
    if has_key && belongs_to_started_node(out)? {
        return Err(CliError::local(format!(
            "{} has the key of a node that has been started, and its cluster accepts no other; \
             pass --keep-key, or choose another directory",
            out.display()
        )));
    }
    Ok(())
}

/// A node may reach its certificates through a link, and the user through another one.
fn belongs_to_started_node(certs: &Path) -> CliResult<bool> {
    let named = std::path::absolute(certs).map_err(file_error(certs))?;
    let resolved = certs.canonicalize().map_err(file_error(certs))?;
    Ok([named, resolved].iter().any(|path| {
        path.ends_with(faasm_node::TLS_DIR) && path.parent().is_some_and(faasm_node::has_started)
    }))
}

fn read(path: &Path) -> CliResult<Option<String>> {
    match pem::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        text => text.map(Some).map_err(file_error(path)),
    }
}
