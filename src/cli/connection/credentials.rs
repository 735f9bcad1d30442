//! The token that authenticates the client, and the CA certificate that authenticates the cluster.
//! The first available source is used:
//!
//! | | option | environment | local cluster |
//! |---|---|---|---|
//! | token | `--token` | `FAASM_TOKEN` | `D/admin.token` |
//! | CA certificate | `--ca` | `FAASM_CA` | `D/ca/ca.pem`, `D/certs/ca.pem` |
//!
//! Without a CA certificate, the system's root certificates are trusted.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use faasm_config::{certs_dir, pem};
use faasm_net::ca_cluster_id;
use faasm_types::id::ClusterId;

use super::tls::{self, NodeVerifier, TlsTrust};
use super::{address, token};
use crate::GlobalArgs;
use crate::exit::{CliError, CliResult, file_error};
use crate::local::layout::ClusterDirectory;

#[derive(Clone, Default)]
pub struct ClientCredentials {
    pub token: Option<String>,
    /// The path of the cluster's CA certificate.
    pub ca: Option<PathBuf>,
}

impl ClientCredentials {
    /// Reads the credentials from the options, or else from the environment.
    pub fn from_options(globals: &GlobalArgs) -> Self {
        Self::from_sources(globals, address::env_var)
    }

    /// If `FAASM_CLUSTER` is set, the credentials in the environment belong to that cluster. They
    /// are ignored when `--data-dir` selects a different one.
    fn from_sources(globals: &GlobalArgs, variable: impl Fn(&str) -> Option<String>) -> Self {
        let is_other_cluster = globals.data_dir.is_some()
            && globals.cluster.is_none()
            && variable("FAASM_CLUSTER").is_some();
        let from = |name: &str| variable(name).filter(|_| !is_other_cluster);
        Self {
            token: globals.token.clone().or_else(|| from("FAASM_TOKEN")),
            ca: globals.ca.clone().or_else(|| from("FAASM_CA").map(PathBuf::from)),
        }
    }

    /// Fills in missing credentials from the local cluster's directory. Its admin token must never
    /// be sent to a cluster that was specified by address.
    pub fn or_local(mut self, layout: &ClusterDirectory) -> CliResult<Self> {
        if self.token.is_none() && layout.admin_token().exists() {
            self.token = Some(token::read(&layout.admin_token())?);
        }
        // The second path belongs to a node that bootstrapped or joined on its own.
        let candidates = [layout.ca().join("ca.pem"), certs_dir(layout.root()).join("ca.pem")];
        if self.ca.is_none() {
            self.ca = candidates.into_iter().find(|ca| ca.exists());
        }
        Ok(self)
    }

    /// Returns the cluster that the token is meant for, according to the CA certificate.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.token.as_ref()?;
        ca_cluster_id(&read(self.ca.as_ref()?).ok()?).ok()
    }

    /// Fails if the token would be sent unencrypted to another machine.
    pub fn check(&self, base: &str) -> CliResult<()> {
        let host = base.strip_prefix("http://").map(host_of);
        if self.token.is_some() && host.is_some_and(|host| !is_loopback_host(host)) {
            return Err(CliError::usage(format!(
                "cannot send a token to {base} over an unencrypted connection; use https://"
            )));
        }
        Ok(())
    }

    /// Returns the TLS configuration that verifies nodes.
    pub fn tls(&self) -> CliResult<Arc<NodeVerifier>> {
        let Some(path) = &self.ca else {
            return tls::config(TlsTrust::System).map_err(CliError::local);
        };
        let text = read(path)?;
        tls::config(TlsTrust::Authority(&text))
            .map_err(|reason| CliError::local(format!("{}: {reason}", path.display())))
    }
}

fn read(path: &Path) -> CliResult<String> {
    pem::read(path).map_err(file_error(path))
}

/// Returns the host in `HOST:PORT/…`, without IPv6 brackets.
fn host_of(rest: &str) -> &str {
    let authority = rest.split('/').next().unwrap_or_default();
    let authority = authority.rsplit('@').next().unwrap_or_default();
    match authority.strip_prefix('[') {
        Some(v6) => v6.split(']').next().unwrap_or_default(),
        None => authority.split(':').next().unwrap_or_default(),
    }
}

fn is_loopback_host(host: &str) -> bool {
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exit::ExitCodes;

    #[test]
    fn remote_hosts_get_a_token_only_over_tls() {
        let with = ClientCredentials { token: Some("faasm_x".into()), ca: None };
        for fine in
            ["http://127.0.0.1:80", "http://[::1]:80", "http://localhost:1/", "https://10.0.0.1:1"]
        {
            assert!(with.check(fine).is_ok(), "{fine}");
        }
        for bad in [
            "http://10.0.0.1:80",
            "http://127.0.0.1.example:80",
            "http://[::2]:80",
            "http://localhost@example.org:80",
        ] {
            assert_eq!(with.check(bad).unwrap_err().exit, ExitCodes::Usage, "{bad}");
        }
        assert!(ClientCredentials::default().check("http://10.0.0.1:80").is_ok());
    }

    #[test]
    fn the_local_admin_token_is_the_default() {
        let dir = tempfile::tempdir().unwrap();
        let layout = ClusterDirectory::new(dir.path());
        std::fs::write(layout.admin_token(), "faasm_local\n").unwrap();
        let found = ClientCredentials::default().or_local(&layout).unwrap();
        assert_eq!(found.token.as_deref(), Some("faasm_local"));
        let typed = ClientCredentials { token: Some("faasm_typed".into()), ca: None };
        assert_eq!(typed.or_local(&layout).unwrap().token.as_deref(), Some("faasm_typed"));
    }

    #[test]
    fn an_environment_token_belongs_to_the_environment_cluster() {
        let given = |globals: &GlobalArgs, cluster: Option<&str>| {
            let variable = |name: &str| match name {
                "FAASM_TOKEN" => Some("faasm_theirs".to_owned()),
                "FAASM_CLUSTER" => cluster.map(str::to_owned),
                _ => None,
            };
            ClientCredentials::from_sources(globals, variable).token
        };
        let (theirs, there) = (Some("faasm_theirs".to_owned()), Some("https://10.0.0.2:7001"));
        let none = GlobalArgs::default();
        let dir = GlobalArgs { data_dir: Some("/d".into()), ..GlobalArgs::default() };
        let both = GlobalArgs { cluster: Some("https://10.0.0.3:7001".into()), ..dir.clone() };
        let typed = GlobalArgs { token: Some("faasm_typed".into()), ..dir.clone() };
        assert_eq!(given(&none, there), theirs);
        assert_eq!(given(&both, there), theirs);
        assert_eq!(given(&dir, None), theirs, "a user of the local cluster");
        assert_eq!(given(&dir, there), None);
        assert_eq!(given(&typed, there).as_deref(), Some("faasm_typed"));
    }

    #[test]
    fn the_ca_file_must_contain_a_certificate() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("ca.pem");
        let with = ClientCredentials { token: None, ca: Some(path.clone()) };
        assert!(with.tls().unwrap_err().message.contains("ca.pem"));
        std::fs::write(&path, "nothing").unwrap();
        assert!(with.tls().unwrap_err().message.contains("no certificate"));
        let ca =
            faasm_net::CertificateAuthority::create(faasm_types::id::ClusterId::random()).unwrap();
        std::fs::write(&path, ca.key_pem()).unwrap();
        assert!(with.tls().unwrap_err().message.contains("found a key"));
        std::fs::write(&path, ca.cert_pem()).unwrap();
        assert!(with.tls().is_ok());
    }
}
