//! Node certificates and the cluster's certificate authority (CA).
//!
//! A node's certificate identifies the node and its cluster by the DNS name
//! `n3.<cluster id>.faasm`. Certificates do not expire: a node is trusted for as long as its CA is,
//! and an expiry date would stop a healthy cluster.

use std::fmt;
use std::net::IpAddr;
use std::path::Path;

use faasm_config::Host;
use faasm_types::id::{ClusterId, NodeId};
use faasm_wire::consensus::members::KeyHash;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PublicKeyData, SanType,
};
use rustls_pki_types::CertificateDer;
use x509_parser::extensions::GeneralName;

use crate::certificates::error::IdentityError;
use crate::certificates::metadata::{
    CertName, CertificateStamp, PresentedCert, key_hash, parse_der, pem_to_der,
};
use crate::certificates::pem_files::{self, CA_CERT, CA_KEY, NODE_CERT, NODE_KEY};

/// The prefix of the CA's common name, which the cluster id follows.
const CA_NAME: &str = "faasm cluster ";

/// A node's certificate and private key, and the certificates of the CAs that it trusts, in PEM.
#[derive(Clone)]
pub struct NodeIdentity {
    pub ca_pem: String,
    pub cert_pem: String,
    pub key_pem: String,
}

impl fmt::Debug for NodeIdentity {
    /// Omits the private key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Identity").field("cert_pem", &self.cert_pem).finish_non_exhaustive()
    }
}

impl NodeIdentity {
    /// Reads `ca.pem`, `node.pem` and `node-key.pem`.
    pub fn load(dir: &Path) -> Result<Self, IdentityError> {
        pem_files::apply_journal(dir)?;
        let read = |name| pem_files::read(&dir.join(name));
        Ok(Self { ca_pem: read(CA_CERT)?, cert_pem: read(NODE_CERT)?, key_pem: read(NODE_KEY)? })
    }

    /// Writes or overwrites the files that [`NodeIdentity::load`] reads, and creates the directory
    /// if necessary. Only the owner can read the key. The update is atomic with respect to crashes.
    pub fn save(&self, dir: &Path) -> Result<(), IdentityError> {
        pem_files::write_journal(dir, [&self.key_pem, &self.cert_pem, &self.ca_pem])?;
        pem_files::apply_journal(dir)
    }

    /// The node and cluster that the certificate names.
    pub fn name(&self) -> Result<CertName, IdentityError> {
        CertName::from_der(&self.der()?)
    }

    /// The hash of the public key in the certificate.
    pub fn key(&self) -> Result<KeyHash, IdentityError> {
        key_hash(&self.der()?)
    }

    /// The certificate's metadata, as peers see it.
    pub fn presented_cert(&self) -> Result<PresentedCert, IdentityError> {
        PresentedCert::from_der(&self.der()?)
    }

    /// The certificate's subject alternative names, except for the name of the node.
    pub fn hosts(&self) -> Result<Vec<Host>, IdentityError> {
        let der = self.der()?;
        let cert = parse_der("node certificate", &der)?;
        let names = cert.subject_alternative_name();
        let names = names.map_err(|error| IdentityError::invalid("node certificate", error))?;
        let names = names.iter().flat_map(|names| &names.value.general_names);
        Ok(names.filter_map(host_of).collect())
    }

    fn der(&self) -> Result<CertificateDer<'static>, IdentityError> {
        pem_to_der("node certificate", &self.cert_pem)
    }
}

/// The CA that signs the node certificates of one cluster.
pub struct CertificateAuthority {
    cluster: ClusterId,
    cert_pem: String,
    key: KeyPair,
    generation: u64,
}

impl CertificateAuthority {
    /// Creates a CA with a new key and a self-signed certificate.
    pub fn create(cluster: ClusterId) -> Result<Self, IdentityError> {
        let key = KeyPair::generate()?;
        let cert_pem = ca_params(cluster).self_signed(&key)?.pem();
        Ok(Self { cluster, cert_pem, key, generation: 1 })
    }

    /// Sets the CA generation that is recorded in the certificates issued from now on.
    pub fn with_generation(self, generation: u64) -> Self {
        Self { generation, ..self }
    }

    /// Cross-signs `successor`, so that nodes that trust only this CA also trust it. Returns the
    /// certificate in PEM.
    pub fn cross_sign(&self, successor: &Self) -> Result<String, IdentityError> {
        let issuer = Issuer::from_ca_cert_pem(&self.cert_pem, &self.key)?;
        Ok(ca_params(self.cluster).signed_by(&successor.key, &issuer)?.pem())
    }

    /// Reads `ca.pem` and `ca-key.pem`.
    pub fn load(dir: &Path) -> Result<Self, IdentityError> {
        let key_pem = pem_files::read(&dir.join(CA_KEY))?;
        Self::from_pem(pem_files::read(&dir.join(CA_CERT))?, &key_pem)
    }

    /// Parses a CA from its certificate and matching key. If `cert_pem` contains several
    /// certificates, the first is used.
    pub fn from_pem(cert_pem: String, key_pem: &str) -> Result<Self, IdentityError> {
        let key = KeyPair::from_pem(key_pem)?;
        let (cluster, certified) = parse_ca_cert(&cert_pem)?;
        if KeyHash::of(&key.subject_public_key_info()) != certified {
            let reason = "it does not match the CA certificate; the CA may have been rotated";
            return Err(IdentityError::invalid("CA key", reason));
        }
        Ok(Self { cluster, cert_pem, key, generation: 1 })
    }

    /// Overwrites the CA key in `dir`, if there is one, because a rotation makes it obsolete.
    pub fn refresh_key(dir: &Path, key_pem: &str) -> Result<(), IdentityError> {
        let path = dir.join(CA_KEY);
        if !path.exists() || pem_files::read(&path)?.trim() == key_pem.trim() {
            return Ok(());
        }
        pem_files::write_secret(&path, key_pem)
    }

    /// Writes the files that [`Self::load`] reads, and creates the directory if necessary. Only the
    /// owner can read the key. Fails if the directory already contains a CA key.
    pub fn save(&self, dir: &Path) -> Result<(), IdentityError> {
        let key = dir.join(CA_KEY);
        if key.exists() {
            return Err(IdentityError::Exists(key.display().to_string()));
        }
        pem_files::write(&dir.join(CA_CERT), &self.cert_pem)?;
        pem_files::write_secret(&key, &self.key.serialize_pem())
    }

    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// The CA certificate, in PEM, which a client needs to verify the cluster's nodes.
    pub fn cert_pem(&self) -> &str {
        &self.cert_pem
    }

    /// The CA's private key, in PEM.
    pub fn key_pem(&self) -> String {
        self.key.serialize_pem()
    }

    /// Generates a key and issues a certificate for a node. The certificate also lists `hosts`, at
    /// which clients reach the node.
    pub fn issue(&self, node: NodeId, hosts: &[Host]) -> Result<NodeIdentity, IdentityError> {
        let key = KeyPair::generate()?;
        let cert_pem = self.certify(&key, node, hosts)?;
        Ok(NodeIdentity { ca_pem: self.cert_pem.clone(), cert_pem, key_pem: key.serialize_pem() })
    }

    /// Issues a certificate, in PEM, for the node and key of `identity`, with other hosts.
    pub fn reissue(
        &self,
        identity: &NodeIdentity,
        hosts: &[Host],
    ) -> Result<String, IdentityError> {
        self.certify(&KeyPair::from_pem(&identity.key_pem)?, identity.name()?.node, hosts)
    }

    /// Issues a certificate, in PEM, for a node's public key.
    pub(crate) fn certify(
        &self,
        key: &impl PublicKeyData,
        node: NodeId,
        hosts: &[Host],
    ) -> Result<String, IdentityError> {
        let name = CertName { node, cluster: self.cluster }.to_string();
        let mut params = CertificateParams::new(vec![name.clone()])?;
        for host in hosts {
            let alt_name = match host {
                Host::Ip(ip) => SanType::IpAddress(*ip),
                // A certificate must not identify a second node.
                Host::Name(name) if CertName::parse(name).is_some() => continue,
                Host::Name(name) => SanType::DnsName(name.to_string().try_into()?),
            };
            if !params.subject_alt_names.contains(&alt_name) {
                params.subject_alt_names.push(alt_name);
            }
        }
        params.distinguished_name = common_name(name);
        let stamp = CertificateStamp::now(self.generation).text();
        params.distinguished_name.push(DnType::OrganizationalUnitName, stamp);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        let issuer = Issuer::from_ca_cert_pem(&self.cert_pem, &self.key)?;
        Ok(params.signed_by(key, &issuer)?.pem())
    }
}

fn ca_params(cluster: ClusterId) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = common_name(format!("{CA_NAME}{cluster}"));
    // Forbid intermediate CAs, so that a node's certificate cannot sign others.
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::DigitalSignature];
    // All CAs of a cluster have the same name. Without this extension, clients that look up the
    // issuer by name alone, such as OpenSSL, would confuse the old CA with the new one.
    params.use_authority_key_identifier_extension = true;
    params
}

fn host_of(name: &GeneralName<'_>) -> Option<Host> {
    match name {
        GeneralName::DNSName(dns) if CertName::parse(dns).is_none() => dns.parse().ok(),
        _ => ip_of(name).map(Host::Ip),
    }
}

fn ip_of(name: &GeneralName<'_>) -> Option<IpAddr> {
    let GeneralName::IPAddress(bytes) = name else { return None };
    let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from)).ok()
}

fn common_name(name: String) -> DistinguishedName {
    let mut names = DistinguishedName::new();
    names.push(DnType::CommonName, name);
    names
}

/// The cluster id in a CA certificate.
pub fn ca_cluster_id(ca_pem: &str) -> Result<ClusterId, IdentityError> {
    parse_ca_cert(ca_pem).map(|(cluster, _)| cluster)
}

/// The cluster id in a CA certificate, and the hash of its public key.
fn parse_ca_cert(ca_pem: &str) -> Result<(ClusterId, KeyHash), IdentityError> {
    let der = pem_to_der("CA certificate", ca_pem)?;
    let cert = parse_der("CA certificate", &der)?;
    let name = cert.subject().iter_common_name().next().and_then(|name| name.as_str().ok());
    let Some(cluster) = name.and_then(|name| name.strip_prefix(CA_NAME)?.parse().ok()) else {
        let reason = format!("expected the common name `{CA_NAME}<cluster id>`");
        return Err(IdentityError::invalid("CA certificate", reason));
    };
    Ok((cluster, KeyHash::of(cert.public_key().raw)))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use x509_parser::extensions::ParsedExtension;

    use super::*;

    #[test]
    fn an_authority_and_an_identity_survive_the_disk() {
        let dir = tempfile::tempdir().unwrap();
        let cluster = ClusterId::random();
        CertificateAuthority::create(cluster).unwrap().save(&dir.path().join("ca")).unwrap();
        let ca = CertificateAuthority::load(&dir.path().join("ca")).unwrap();
        assert_eq!(ca.cluster(), cluster);

        let home = dir.path().join("n3");
        let addrs = ["127.0.0.1", "::1", "faasm-0.faasm"].map(|host| host.parse::<Host>().unwrap());
        ca.issue(NodeId(3), &addrs).unwrap().save(&home).unwrap();
        assert_eq!(NodeIdentity::load(&home).unwrap().hosts().unwrap(), addrs);
        ca.issue(NodeId(3), &["127.0.0.1".parse().unwrap()]).unwrap().save(&home).unwrap();
        let identity = NodeIdentity::load(&home).unwrap();
        assert_eq!(identity.name().unwrap(), CertName { node: NodeId(3), cluster });
        assert_eq!(identity.ca_pem, ca.cert_pem());
    }

    #[test]
    fn keys_are_for_their_owner_only_and_an_authority_is_never_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let ca = CertificateAuthority::create(ClusterId::random()).unwrap();
        ca.save(dir.path()).unwrap();
        ca.issue(NodeId(1), &[]).unwrap().save(dir.path()).unwrap();
        // Written again over the old one: the mode must hold then, too.
        ca.issue(NodeId(1), &[]).unwrap().save(dir.path()).unwrap();
        for key in [CA_KEY, NODE_KEY] {
            let mode = std::fs::metadata(dir.path().join(key)).unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600, "{key}");
        }
        assert!(matches!(ca.save(dir.path()), Err(IdentityError::Exists(_))));
    }

    #[test]
    fn a_ca_key_must_match_its_certificate_and_is_refreshed_only_if_present() {
        let dir = tempfile::tempdir().unwrap();
        let cluster = ClusterId::random();
        let [old, new] = [(); 2].map(|()| CertificateAuthority::create(cluster).unwrap());
        CertificateAuthority::refresh_key(dir.path(), &new.key_pem()).unwrap();
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
        old.save(dir.path()).unwrap();
        // During a rotation the file holds both certificates, the new one first.
        let both = format!("{}{}", new.cert_pem(), old.cert_pem());
        std::fs::write(dir.path().join(CA_CERT), both).unwrap();
        let error = CertificateAuthority::load(dir.path()).err().unwrap().to_string();
        assert!(error.contains("the CA may have been rotated"), "{error}");
        CertificateAuthority::refresh_key(dir.path(), &new.key_pem()).unwrap();
        let loaded = CertificateAuthority::load(dir.path()).unwrap();
        assert_eq!(loaded.key_pem(), new.key_pem());
        let mode = std::fs::metadata(dir.path().join(CA_KEY)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }

    /// The identifiers of a certificate's own key and of the one that signed it.
    fn key_ids(pem: &str) -> (Option<Vec<u8>>, Option<Vec<u8>>) {
        let der = pem_to_der("certificate", pem).unwrap();
        let (_, cert) = x509_parser::parse_x509_certificate(&der).unwrap();
        let (mut own, mut signer) = (None, None);
        for extension in cert.extensions() {
            match extension.parsed_extension() {
                ParsedExtension::SubjectKeyIdentifier(id) => own = Some(id.0.to_vec()),
                ParsedExtension::AuthorityKeyIdentifier(id) => {
                    signer = id.key_identifier.as_ref().map(|id| id.0.to_vec());
                }
                _ => {}
            }
        }
        (own, signer)
    }

    #[test]
    fn certificates_tell_authorities_of_one_name_apart() {
        let cluster = ClusterId::random();
        let [old, new] = [(); 2].map(|()| CertificateAuthority::create(cluster).unwrap());
        let (old_key, new_key) = (key_ids(old.cert_pem()).0, key_ids(new.cert_pem()).0);
        assert!(old_key.is_some() && old_key != new_key);
        assert_eq!(key_ids(&new.issue(NodeId(1), &[]).unwrap().cert_pem).1, new_key);
        assert_eq!(key_ids(&old.cross_sign(&new).unwrap()), (new_key, old_key));
    }

    #[test]
    fn a_crash_while_an_identity_is_written_leaves_a_whole_one() {
        let dir = tempfile::tempdir().unwrap();
        let ca = CertificateAuthority::create(ClusterId::random()).unwrap();
        let [old, new] = [ca.issue(NodeId(1), &[]).unwrap(), ca.issue(NodeId(1), &[]).unwrap()];
        old.save(dir.path()).unwrap();
        pem_files::write_journal(dir.path(), [&new.key_pem, &new.cert_pem, &new.ca_pem]).unwrap();
        // The crash comes after the first of the three files.
        std::fs::write(dir.path().join(NODE_KEY), &new.key_pem).unwrap();
        let loaded = NodeIdentity::load(dir.path()).unwrap();
        assert_eq!((loaded.cert_pem, loaded.key_pem), (new.cert_pem, new.key_pem));
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 3);
    }

    #[test]
    fn malformed_names_are_rejected() {
        let cluster = "0123456789abcdef0123456789abcdef";
        assert!(CertName::parse(&format!("n3.{cluster}.faasm")).is_some());
        for invalid in [
            "n3.faasm".to_owned(),
            format!("n0.{cluster}.faasm"),
            format!("n3.{cluster}.example"),
            format!("n3.{cluster}.faasm.example"),
            format!("x.n3.{cluster}.faasm"),
        ] {
            assert_eq!(CertName::parse(&invalid), None, "{invalid}");
        }
    }
}
