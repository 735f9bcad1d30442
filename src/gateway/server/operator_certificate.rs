//! The operator's own certificate for a listener, which is reloaded when its files change.
//!
//! The files are polled by path and compared by content. Change notifications and modification
//! times would miss the replacement of a symbolic link, which is how Kubernetes and certbot renew.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use faasm_config::{CertificateFiles, Host, pem};
use faasm_util::clock::now_ms;
use rustls::sign::CertifiedKey;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use tokio::runtime::Handle;
use x509_parser::extensions::GeneralName;

use crate::metrics::{CERTIFICATE_EXPIRY, CERTIFICATE_RELOAD_FAILED};

/// Reading two small files this often costs nothing, and a renewal seems immediate.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug, thiserror::Error)]
#[error("cannot use {} for HTTPS: {reason}", path.display())]
pub struct UnusableCertificate {
    path: PathBuf,
    reason: String,
}

fn unusable(path: &Path, reason: impl ToString) -> UnusableCertificate {
    UnusableCertificate { path: path.to_owned(), reason: reason.to_string() }
}

/// A certificate chain with its key.
pub struct LoadedCertificate {
    pub key: Arc<CertifiedKey>,
    /// Whether it is valid for any IP address.
    pub has_ip_address: bool,
    dns_names: Vec<Host>,
    /// The earliest expiry in the chain, in seconds since 1970.
    expires_s: i64,
}

impl LoadedCertificate {
    fn read(files: &CertificateFiles) -> Result<Self, UnusableCertificate> {
        let chain = read_chain(&files.chain)?;
        let (mut expires_s, mut has_ip_address) = (i64::MAX, false);
        let mut dns_names = Vec::new();
        for (index, der) in chain.iter().enumerate() {
            let (_, parsed) = x509_parser::parse_x509_certificate(der)
                .map_err(|error| unusable(&files.chain, format!("invalid certificate: {error}")))?;
            expires_s = expires_s.min(parsed.validity().not_after.timestamp());
            if index == 0 {
                let Ok(Some(names)) = parsed.subject_alternative_name() else {
                    let reason = "the first certificate has no subject alternative name, so clients \
                         would reject it; the server's certificate must come before its issuers";
                    return Err(unusable(&files.chain, reason));
                };
                let is_address = |name: &GeneralName<'_>| matches!(name, GeneralName::IPAddress(_));
                has_ip_address = names.value.general_names.iter().any(is_address);
                dns_names.extend(names.value.general_names.iter().filter_map(|name| match name {
                    GeneralName::DNSName(name) => name.parse::<Host>().ok(),
                    _ => None,
                }));
            }
        }
        let provider = faasm_util::tls::crypto_provider();
        let key = provider.key_provider.load_private_key(read_key(&files.key)?).map_err(|_| {
            let reason = "invalid or unsupported key; use RSA with 2048 to 4096 bits, ECDSA with \
                 P-256 or P-384, or Ed25519";
            unusable(&files.key, reason)
        })?;
        let key = CertifiedKey::new(chain, key);
        key.keys_match().map_err(|error| match error {
            rustls::Error::InconsistentKeys(_) => {
                let chain = files.chain.display();
                unusable(
                    &files.key,
                    format!("it is not the key of the first certificate in {chain}"),
                )
            }
            error => unusable(&files.chain, error),
        })?;
        Ok(Self { key: Arc::new(key), has_ip_address, dns_names, expires_s })
    }

    fn is_expired(&self) -> bool {
        u64::try_from(self.expires_s).ok().is_none_or(|expires_s| expires_s <= now_ms() / 1000)
    }
}

/// The DNS names that the certificate is valid for, without wildcards.
pub fn dns_names(files: &CertificateFiles) -> Result<Vec<Host>, UnusableCertificate> {
    LoadedCertificate::read(files).map(|loaded| loaded.dns_names)
}

fn read_chain(path: &Path) -> Result<Vec<CertificateDer<'static>>, UnusableCertificate> {
    let text = pem::read(path).map_err(|error| unusable(path, error))?;
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    match chain.map_err(|error| unusable(path, format!("invalid PEM: {error}")))? {
        chain if chain.is_empty() => Err(unusable(path, "it contains no PEM certificate")),
        chain => Ok(chain),
    }
}

fn read_key(path: &Path) -> Result<PrivateKeyDer<'static>, UnusableCertificate> {
    let text = pem::read(path).map_err(|error| unusable(path, error))?;
    // The parser's error can quote the key.
    PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|_| match text.contains("ENCRYPTED") {
        true => unusable(path, "the key is encrypted; decrypt it with `openssl pkey`"),
        false => unusable(path, "it contains no valid PEM private key"),
    })
}

/// The certificate that a listener currently presents, and where it comes from.
pub struct OperatorCertificate {
    files: CertificateFiles,
    current: ArcSwap<LoadedCertificate>,
    /// `gateway` or `web`, for logs and metrics.
    listener: &'static str,
}

impl OperatorCertificate {
    /// Reads the files. An expired certificate is accepted, so that it cannot keep a node down.
    pub fn load(
        files: CertificateFiles,
        listener: &'static str,
    ) -> Result<Arc<Self>, UnusableCertificate> {
        let loaded = LoadedCertificate::read(&files)?;
        if loaded.is_expired() {
            tracing::warn!(listener, file = %files.chain.display(), "the TLS certificate has expired");
        }
        Ok(Arc::new(Self { files, current: ArcSwap::from_pointee(loaded), listener }))
    }

    pub fn current(&self) -> Arc<LoadedCertificate> {
        self.current.load_full()
    }

    /// Reads the files again, and returns whether the certificate was replaced. After an error, the
    /// previous one remains in use.
    fn reload(&self) -> Result<bool, UnusableCertificate> {
        let (current, loaded) = (self.current(), LoadedCertificate::read(&self.files)?);
        if loaded.key.cert == current.key.cert {
            return Ok(false);
        }
        if loaded.is_expired() && !current.is_expired() {
            return Err(unusable(&self.files.chain, "a certificate in it has expired"));
        }
        self.current.store(Arc::new(loaded));
        Ok(true)
    }

    /// Keeps the certificate and its metrics up to date. Never completes.
    pub async fn watch(self: Arc<Self>, runtime: Handle) {
        let listener = self.listener;
        let mut last_error = None;
        loop {
            let expires_s = self.current().expires_s;
            metrics::gauge!(CERTIFICATE_EXPIRY, "listener" => listener).set(expires_s as f64);
            let failed = metrics::gauge!(CERTIFICATE_RELOAD_FAILED, "listener" => listener);
            failed.set(u8::from(last_error.is_some()));
            tokio::time::sleep(POLL_INTERVAL).await;
            let this = self.clone();
            let error = match runtime.spawn_blocking(move || this.reload()).await {
                Ok(Ok(false)) => None,
                Ok(Ok(true)) => {
                    tracing::info!(listener, "reloaded the TLS certificate");
                    None
                }
                Ok(Err(error)) => Some(error.to_string()),
                Err(error) => Some(error.to_string()),
            };
            if let Some(error) = error.as_ref().filter(|_| error != last_error) {
                tracing::warn!(listener, %error, "failed to reload the TLS certificate; still using the previous one");
            }
            last_error = error;
        }
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair, date_time_ymd};

    use super::*;

    /// A certificate that expires in `year`, and its key.
    fn pair(year: i32) -> (String, String) {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(vec!["faasm.test".to_owned()]).unwrap();
        params.not_after = date_time_ymd(year, 1, 1);
        (params.self_signed(&key).unwrap().pem(), key.serialize_pem())
    }

    #[test]
    fn only_a_usable_pair_replaces_the_certificate() {
        let dir = tempfile::tempdir().unwrap();
        let files = CertificateFiles { chain: dir.path().join("c"), key: dir.path().join("k") };
        let write = |chain: &str, key: &str| {
            std::fs::write(&files.chain, chain).unwrap();
            std::fs::write(&files.key, key).unwrap();
        };
        let (first, second, expired) = (pair(2100), pair(2101), pair(2001));
        write(&first.0, &first.1);
        let certificate = OperatorCertificate::load(files.clone(), "gateway").unwrap();
        assert!(!certificate.reload().unwrap());
        let encrypted = second.1.replace("PRIVATE", "ENCRYPTED PRIVATE");
        for (chain, key, reason) in [
            (&second.0[..], &first.1[..], "not the key of the first certificate"),
            (&second.0[..200], &second.1[..], "truncated"),
            ("", &second.1[..], "no PEM certificate"),
            (&second.0[..], &second.0[..], "no valid PEM private key"),
            (&second.0[..], &encrypted[..], "encrypted"),
            (&expired.0[..], &expired.1[..], "expired"),
        ] {
            write(chain, key);
            let error = certificate.reload().unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
            assert_eq!(certificate.current().expires_s, 4_102_444_800, "{reason}");
        }
        let combined = format!("\u{feff}{}{}", second.1, second.0).replace('\n', "\r\n");
        write(&combined, &combined);
        assert!(certificate.reload().unwrap());
        assert_eq!(certificate.current().expires_s, 4_133_980_800);
    }
}
