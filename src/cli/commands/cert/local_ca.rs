//! Updates the CA files in a local cluster's directory when the CA is replaced.

use std::path::Path;

use faasm_config::pem;
use faasm_net::{CertificateAuthority, IdentityError, ca_hash};
use faasm_node::setup::{MemberClient, write_atomically, write_secret};

use crate::GlobalArgs;
use crate::client::{self, ClusterClient};
use crate::connection::named;
use crate::exit::{CliError, CliResult, file_error};
use crate::local::layout::ClusterDirectory;

/// Returns the local cluster's directory, if the command targets that cluster and the directory has
/// CA files. A node that bootstrapped or joined updates its own copies.
fn layout(globals: &GlobalArgs) -> CliResult<Option<ClusterDirectory>> {
    let globals = &named::resolve(globals)?;
    if globals.cluster.is_some() {
        return Ok(None);
    }
    let layout = ClusterDirectory::new(&client::data_dir(globals)?);
    Ok(layout.ca().join("ca.pem").exists().then_some(layout))
}

/// Saves the CA certificates that the cluster currently trusts.
pub fn save_certificate(globals: &GlobalArgs, client: &ClusterClient) -> CliResult<()> {
    if let Some(layout) = layout(globals)? {
        write_atomically(&layout.ca().join("ca.pem"), fetch_trusted(client)?.as_bytes())?;
    }
    Ok(())
}

/// Saves the CA certificates and the CA key, once the nodes have it. Returns a message that says
/// what was done and what the user still has to do.
pub fn save_certificate_and_key(globals: &GlobalArgs, client: &ClusterClient) -> CliResult<String> {
    save_certificate(globals, client)?;
    let Some(layout) = layout(globals)? else {
        let text = "Clients need the new CA certificate, which `faasm cert ca` prints";
        return Ok(match named::resolve(globals)?.ca {
            None => text.to_owned(),
            Some(file) => format!("{text}; {} still contains the previous one", file.display()),
        });
    };
    let ca = layout.ca();
    let done = format!(
        "Saved the new CA certificate to {}. Other clients need it too; `faasm cert ca` prints \
         it",
        ca.join("ca.pem").display()
    );
    Ok(match update_key(&layout)? {
        true => done,
        false => format!(
            "{done}\nRemoved {}: the previous CA is no longer valid, and the nodes hold the key \
             of the new one",
            ca.join("ca-key.pem").display()
        ),
    })
}

fn fetch_trusted(client: &ClusterClient) -> CliResult<String> {
    let pem = String::from_utf8_lossy(&client.ca_certs()?).into_owned();
    // Validate the response before it replaces what clients trust.
    ca_hash(&pem).map_err(CliError::local)?;
    Ok(pem)
}

/// Updates the CA key to match the saved certificate, by copying it from a founding node on this
/// machine. If no such node has the key, removes the stale key and returns `false`.
fn update_key(layout: &ClusterDirectory) -> CliResult<bool> {
    let (ca, key) = (layout.ca(), layout.ca().join("ca-key.pem"));
    if !key.try_exists().map_err(file_error(&key))? {
        return Ok(true);
    }
    match CertificateAuthority::load(&ca) {
        Ok(_) => return Ok(true),
        // Both files were read, and the key is not that of the certificate.
        Err(IdentityError::Invalid { .. }) => {}
        Err(error) => return Err(CliError::local(error)),
    }
    let founders = layout.load()?.voters();
    let found =
        founders.into_iter().find_map(|founder| load_matching_ca(&ca, &layout.certs(founder)));
    match found {
        Some(authority) => write_secret(&key, authority.key_pem().trim_end())?,
        None => std::fs::remove_file(&key).map_err(file_error(&key))?,
    }
    Ok(key.exists())
}

/// Loads the CA in `theirs`, including its key, if it matches the certificate in `ours`.
fn load_matching_ca(ours: &Path, theirs: &Path) -> Option<CertificateAuthority> {
    let expected = pem::read(&ours.join("ca.pem")).ok()?;
    let authority = CertificateAuthority::load(theirs).ok()?;
    let is_match = ca_hash(authority.cert_pem()).ok()? == ca_hash(&expected).ok()?;
    is_match.then_some(authority)
}

#[cfg(test)]
mod tests {
    use faasm_types::id::NodeId;

    use super::*;
    use crate::commands::cluster::create::{NewClusterSpec, create_cluster, issue_certificates};

    /// Returns a cluster directory whose CA certificate was replaced, and the new CA.
    fn replaced() -> (tempfile::TempDir, ClusterDirectory, CertificateAuthority) {
        let dir = tempfile::tempdir().unwrap();
        let layout = ClusterDirectory::new(dir.path());
        let config = create_cluster(
            &layout,
            &NewClusterSpec { name: "test", nodes: 3, config: None, zones: &[] },
        )
        .unwrap();
        issue_certificates(&layout, &config).unwrap();
        let next = CertificateAuthority::create(config.cluster_id().unwrap()).unwrap();
        std::fs::write(layout.ca().join("ca.pem"), next.cert_pem()).unwrap();
        (dir, layout, next)
    }

    #[test]
    fn the_new_ca_key_is_copied_from_a_founding_node() {
        let (_dir, layout, next) = replaced();
        let certs = layout.certs(NodeId(2));
        std::fs::write(certs.join("ca.pem"), next.cert_pem()).unwrap();
        std::fs::write(certs.join("ca-key.pem"), next.key_pem()).unwrap();
        assert!(update_key(&layout).unwrap());
        let kept = CertificateAuthority::load(&layout.ca()).unwrap();
        assert_eq!(kept.key_pem(), next.key_pem());
        assert!(update_key(&layout).unwrap(), "the update should be idempotent");
    }

    #[test]
    fn a_stale_key_is_removed() {
        let (_dir, layout, _) = replaced();
        assert!(CertificateAuthority::load(&layout.ca()).is_err());
        assert!(!update_key(&layout).unwrap());
        assert!(!layout.ca().join("ca-key.pem").exists());
    }
}
