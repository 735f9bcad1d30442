//! The CA certificates that a function trusts, converted from the forms in which users have them.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rustls::RootCertStore;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;

use super::{pem, text};

#[derive(Debug, thiserror::Error)]
pub enum CaBundleError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("no certificate found; expected PEM (-----BEGIN CERTIFICATE-----) or DER")]
    Empty,
    #[error("the PEM text is truncated or damaged")]
    Damaged,
    #[error("certificate {0} is not a valid X.509 certificate")]
    Invalid(usize),
}

/// Reads a file in PEM or DER format, and returns its certificates as [`normalize`] does.
pub fn read(path: &Path) -> Result<String, CaBundleError> {
    let mut bytes = Vec::new();
    File::open(path)?.take(pem::MAX_FILE_BYTES).read_to_end(&mut bytes)?;
    // DER starts with the tag of a SEQUENCE, and a length of one or two bytes.
    match bytes.as_slice() {
        [0x30, 0x81 | 0x82, ..] => encode(&[CertificateDer::from(bytes.as_slice())]),
        _ => normalize(&text::decode(&bytes).map_err(|_| CaBundleError::Empty)?),
    }
}

/// Validates the certificates in PEM text and returns them in strict form. All other blocks are
/// dropped, so that a private key in the same file is never stored.
pub fn normalize(text: &str) -> Result<String, CaBundleError> {
    let strict = pem::normalize(text).ok_or(CaBundleError::Damaged)?;
    let certificates: Result<Vec<_>, _> =
        CertificateDer::pem_slice_iter(strict.as_bytes()).collect();
    encode(&certificates.map_err(|_| CaBundleError::Damaged)?)
}

fn encode(certificates: &[CertificateDer<'_>]) -> Result<String, CaBundleError> {
    if certificates.is_empty() {
        return Err(CaBundleError::Empty);
    }
    let mut blocks = String::new();
    for (index, der) in certificates.iter().enumerate() {
        RootCertStore::empty().add(der.clone()).map_err(|_| CaBundleError::Invalid(index + 1))?;
        let body = STANDARD.encode(&der[..]);
        blocks += &format!("-----BEGIN CERTIFICATE-----\n{body}\n-----END CERTIFICATE-----\n");
    }
    pem::normalize(&blocks).ok_or(CaBundleError::Damaged)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_bytes(bytes: &[u8]) -> Result<String, CaBundleError> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), bytes).unwrap();
        read(file.path())
    }

    #[test]
    fn every_form_yields_the_certificate_and_never_the_key() {
        let made = rcgen::generate_simple_self_signed(["a.org".to_owned()]).unwrap();
        let (pem, key) = (made.cert.pem(), made.signing_key.serialize_pem());
        let windows = format!("\u{feff}{}", pem.replace('\n', "\r\n"));
        let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let both = format!("{key}{pem}");
        for bytes in [windows.as_bytes(), &utf16[..], both.as_bytes(), &made.cert.der()[..]] {
            assert_eq!(read_bytes(bytes).unwrap(), pem);
        }
        assert!(matches!(normalize(&key), Err(CaBundleError::Empty)));
        assert!(matches!(normalize(&pem[..100]), Err(CaBundleError::Damaged)));
        assert!(matches!(read_bytes(&made.cert.der()[..100]), Err(CaBundleError::Invalid(1))));
    }
}
