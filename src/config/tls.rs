//! Validation of the settings that name the operator's own certificate.

use std::path::{Path, PathBuf};

use super::{ConfigProblem, GatewayOptions, WebOptions};

/// The PEM files of a certificate chain and its private key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateFiles {
    pub chain: PathBuf,
    pub key: PathBuf,
}

impl CertificateFiles {
    fn new(chain: Option<&Path>, key: Option<&Path>) -> Option<Self> {
        Some(Self { chain: chain?.to_owned(), key: key?.to_owned() })
    }
}

impl GatewayOptions {
    /// The operator's certificate, if there is one.
    pub fn certificate_files(&self) -> Option<CertificateFiles> {
        CertificateFiles::new(self.tls_cert.as_deref(), self.tls_key.as_deref())
    }

    /// Whether TLS is used on loopback addresses too.
    pub fn forces_tls(&self) -> bool {
        self.tls || self.tls_cert.is_some()
    }
}

impl WebOptions {
    /// The operator's certificate for the web listener alone, if there is one.
    pub fn certificate_files(&self) -> Option<CertificateFiles> {
        CertificateFiles::new(self.tls_cert.as_deref(), self.tls_key.as_deref())
    }
}

pub(super) fn validate(gateway: &GatewayOptions, web: &WebOptions) -> Result<(), ConfigProblem> {
    for (setting, path, (other_setting, other)) in [
        ("gateway.tls_cert", &gateway.tls_cert, ("gateway.tls_key", &gateway.tls_key)),
        ("gateway.tls_key", &gateway.tls_key, ("gateway.tls_cert", &gateway.tls_cert)),
        ("web.tls_cert", &web.tls_cert, ("web.tls_key", &web.tls_key)),
        ("web.tls_key", &web.tls_key, ("web.tls_cert", &web.tls_cert)),
    ] {
        let Some(path) = path else { continue };
        if other.is_none() {
            return Err(ConfigProblem::new(setting, format!("requires {other_setting}")));
        }
        // A node is restarted from other working directories, and with a copy of the settings.
        if !path.is_absolute() {
            let reason = format!("must be an absolute path, but is `{}`", path.display());
            return Err(ConfigProblem::new(setting, reason));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::NodeOptions;

    #[test]
    fn a_certificate_needs_its_key_and_absolute_paths() {
        let check = |text: &str| {
            toml::from_str::<NodeOptions>(text).unwrap().validate().map_err(|it| it.to_string())
        };
        assert_eq!(check("gateway = { tls_cert = '/c', tls_key = '/k' }"), Ok(()));
        assert!(check("web = { tls_cert = '/c' }").unwrap_err().contains("requires web.tls_key"));
        let relative = check("gateway = { tls_cert = '/c', tls_key = 'k' }");
        assert!(relative.unwrap_err().contains("absolute"));
    }
}
