//! The IP addresses and DNS names in a node's certificate.

use faasm_config::Host;
use faasm_net::{CaBundle, CertificateAuthority, IdentityError, NodeIdentity};
use faasm_wire::consensus::members::ClusterCa;

/// How many hosts a reissued certificate keeps from its predecessor. Without a limit, it would grow
/// with every move.
const MAX_KEPT_HOSTS: usize = 16;

/// The hosts of the next certificate, or `None` if `listed` already has all that are `wanted`. The
/// oldest hosts are kept, because an operator may have chosen them.
pub fn extend(mut listed: Vec<Host>, wanted: &[Host]) -> Option<Vec<Host>> {
    if wanted.iter().all(|host| listed.contains(host)) {
        return None;
    }
    listed.retain(|host| !wanted.contains(host));
    listed.truncate(MAX_KEPT_HOSTS);
    listed.extend_from_slice(wanted);
    Some(listed)
}

/// Replaces the certificate of `current` with one for the same key that lists `hosts`.
pub fn reissue(
    authority: &ClusterCa,
    current: &NodeIdentity,
    hosts: &[Host],
) -> Result<NodeIdentity, IdentityError> {
    let bundle = CaBundle::new(&authority.cert_pem, authority.previous.as_deref())?;
    let ca = CertificateAuthority::from_pem(authority.cert_pem.clone(), &authority.key_pem)?;
    let cert_pem = ca.with_generation(authority.generation).reissue(current, hosts)?;
    Ok(NodeIdentity { cert_pem: cert_pem + &bundle.cross_signed, ..current.clone() })
}

/// Explains what to do in a cluster whose certificates are issued externally.
pub fn warn_of_missing(listed: &[Host], wanted: &[Host]) {
    for host in wanted.iter().filter(|host| !host.is_loopback() && !listed.contains(host)) {
        tracing::warn!(
            "clients cannot verify this node at {host}, because its certificate does not list that \
             address and the cluster has no CA key; create a certificate with `faasm cert issue \
             --keep-key`"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(last: u8) -> Host {
        Host::Ip([10, 0, 0, last].into())
    }

    #[test]
    fn the_original_hosts_survive_any_number_of_moves() {
        let mut listed = vec![host(0), host(1)];
        assert_eq!(extend(listed.clone(), &[host(1)]), None);
        for last in 2..100 {
            listed = extend(listed, &[host(last)]).unwrap();
        }
        assert_eq!(listed.len(), MAX_KEPT_HOSTS + 1);
        assert_eq!((listed.first(), listed.last()), (Some(&host(0)), Some(&host(99))));
    }
}
