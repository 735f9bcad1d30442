//! The operator's own certificate on the gateway and the web listener.

use std::net::TcpStream;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Output;
use std::sync::Arc;

use faasm_testkit::processes::Processes;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustls::{ClientConfig, ClientConnection, RootCertStore};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, ServerName};

/// A CA of the operator's, and a certificate from it for `names`.
struct OperatorFiles {
    ca: String,
    chain: String,
    key: String,
}

impl OperatorFiles {
    fn new(names: &[&str]) -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, "operator");
        let ca = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        let key = KeyPair::generate().unwrap();
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let leaf = CertificateParams::new(names).unwrap().signed_by(&key, &ca).unwrap();
        Self { ca: ca.pem(), chain: leaf.pem(), key: key.serialize_pem() }
    }

    /// Publishes the files in `root/live` by swapping a symbolic link, as Kubernetes does.
    fn install(&self, root: &Path, version: &str) {
        let dir = root.join(version);
        std::fs::create_dir(&dir).unwrap();
        for (name, text) in [("ca.crt", &self.ca), ("tls.crt", &self.chain), ("tls.key", &self.key)]
        {
            std::fs::write(dir.join(name), text).unwrap();
        }
        symlink(version, root.join("next")).unwrap();
        std::fs::rename(root.join("next"), root.join("live")).unwrap();
    }
}

/// Whether a client that trusts `ca` accepts the listener at `url` under `name`.
fn accepts(url: &str, name: &str, ca: &str) -> bool {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(ca.as_bytes()).unwrap()).unwrap();
    let provider = Arc::new(faasm::tls::crypto_provider());
    let config =
        ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = config.unwrap().with_root_certificates(roots).with_no_client_auth();
    let name = ServerName::try_from(name.to_owned()).unwrap();
    let mut session = ClientConnection::new(Arc::new(config), name).unwrap();
    let mut socket = TcpStream::connect(url.strip_prefix("https://").unwrap()).unwrap();
    socket.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    session.complete_io(&mut socket).is_ok()
}

#[test]
fn the_operators_certificate_is_served_and_reloaded_beside_the_clusters() {
    let files = tempfile::tempdir().unwrap();
    let (root, live) = (files.path(), files.path().join("live"));
    let first = OperatorFiles::new(&["localhost", "127.0.0.1"]);
    first.install(root, "1");
    let options = format!(
        "[gateway]\ntls_cert = '{0}/tls.crt'\ntls_key = '{0}/tls.key'\ntls_names = ['inner.test']",
        live.display()
    );
    // This and every later command with the data directory trust only the cluster's CA.
    let cluster = Processes::with_options(1, &options);
    let status: serde_json::Value =
        serde_json::from_str(&cluster.run_ok(&["cluster", "status", "--json"])).unwrap();
    let (api, web) = (cluster.base(1), status["nodes"][0]["web"].as_str().unwrap());
    let cluster_ca = cluster.run_ok(&["cert", "ca"]);
    for url in [api, web] {
        assert!(accepts(url, "localhost", &first.ca) && accepts(url, "127.0.0.1", &first.ca));
        wait_for("the further name is certified", WAIT_TIMEOUT, || {
            accepts(url, "inner.test", &cluster_ca).then_some(())
        });
    }

    let (by_name, ca) = (api.replace("127.0.0.1", "localhost"), cluster.dir().join("ca/ca.pem"));
    cluster.run_ok(&["cert", "ca", "--cluster", &by_name, "--ca", ca.to_str().unwrap()]);

    let with_system_roots = |roots: &Path| -> Output {
        let mut command = cluster.command(&["nodes", "--cluster", api, "--token"]);
        command.arg(cluster.admin().token).env("SSL_CERT_FILE", roots).env_remove("SSL_CERT_DIR");
        command.output().unwrap()
    };
    assert!(with_system_roots(&live.join("ca.crt")).status.success());
    let untrusted = with_system_roots(&cluster.dir().join("ca/ca.pem"));
    assert!(String::from_utf8_lossy(&untrusted.stderr).contains("--ca FILE"));

    let second = OperatorFiles::new(&["localhost"]);
    let mismatched = OperatorFiles { key: first.key.clone(), ..OperatorFiles::new(&["localhost"]) };
    mismatched.install(root, "2");
    wait_for("the mismatch is logged", WAIT_TIMEOUT, || {
        let log = std::fs::read_to_string(cluster.dir().join("n1/node.log")).unwrap();
        log.contains("not the key of the first certificate").then_some(())
    });
    assert!(accepts(api, "localhost", &first.ca));
    second.install(root, "3");
    for url in [api, web] {
        wait_for("the certificate is reloaded", WAIT_TIMEOUT, || {
            accepts(url, "localhost", &second.ca).then_some(())
        });
        assert!(accepts(url, "127.0.0.1", &cluster_ca), "the new certificate has no IP address");
    }
}
