//! The pure decision of a node's next step in a certificate rotation.
//!
//! Each certificate records the CA generation at which it was issued. A rotation increments the
//! generation, and each node with an older certificate renews it. Every step is derived from the
//! current state alone, so a node resumes correctly after a crash between steps.

use faasm_wire::consensus::members::KeyHash;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CertificateSummary {
    /// The CA generation at which it was issued.
    pub generation: u64,
    pub key: KeyHash,
}

/// The inputs to the decision.
#[derive(Debug, Clone)]
pub struct RotationView<'a> {
    /// The CA's current generation.
    pub generation: u64,
    /// The CA certificates that nodes should trust, in PEM.
    pub desired_roots: &'a str,
    /// The CA certificates that this node currently trusts, in PEM.
    pub installed_roots: &'a str,
    /// The keys that are registered for this node.
    pub keys: &'a [KeyHash],
    /// The certificate in use.
    pub current: CertificateSummary,
    /// Its replacement, once issued.
    pub next: Option<CertificateSummary>,
    /// Whether this node should complete a replacement of the CA: it is the leader, and all members
    /// are known to present certificates of the current generation.
    pub should_complete: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RotationStep {
    Idle,
    /// Install the current CA certificates.
    Trust,
    /// Generate a new key and certificate.
    Issue,
    /// Register a key.
    Register(KeyHash),
    /// Use the new certificate.
    Switch,
    /// Prove the key to the peers, then unregister all other keys.
    Keep(KeyHash),
    /// Stop trusting the previous CA.
    Complete,
}

pub fn next_step(view: &RotationView<'_>) -> RotationStep {
    if view.installed_roots != view.desired_roots {
        return RotationStep::Trust;
    }
    // A session that was opened before the cluster was founded has registered no key.
    if view.keys.is_empty() {
        return RotationStep::Register(view.current.key);
    }
    // Only other keys are registered, so this one was revoked. Its holder must not register it
    // again.
    if !view.keys.contains(&view.current.key) {
        return RotationStep::Idle;
    }
    if view.current.generation < view.generation {
        return match view.next {
            Some(next) if next.generation < view.generation => RotationStep::Issue,
            Some(next) if view.keys.contains(&next.key) => RotationStep::Switch,
            Some(next) => RotationStep::Register(next.key),
            None => RotationStep::Issue,
        };
    }
    if view.keys.len() > 1 {
        return RotationStep::Keep(view.current.key);
    }
    if view.should_complete { RotationStep::Complete } else { RotationStep::Idle }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: KeyHash = KeyHash([1; 32]);
    const NEW: KeyHash = KeyHash([2; 32]);

    fn held(generation: u64, key: KeyHash) -> CertificateSummary {
        CertificateSummary { generation, key }
    }

    fn view(
        keys: &[KeyHash],
        current: CertificateSummary,
        next: Option<CertificateSummary>,
    ) -> RotationView<'_> {
        let (desired_roots, installed_roots) = ("ca", "ca");
        RotationView {
            generation: 2,
            desired_roots,
            installed_roots,
            keys,
            current,
            next,
            should_complete: false,
        }
    }

    #[test]
    fn an_old_certificate_is_replaced_step_by_step() {
        let (old, new) = (held(1, OLD), held(2, NEW));
        let steps = [
            (view(&[OLD], old, None), RotationStep::Issue),
            (view(&[OLD], old, Some(new)), RotationStep::Register(NEW)),
            (view(&[OLD, NEW], old, Some(new)), RotationStep::Switch),
            (view(&[OLD, NEW], new, None), RotationStep::Keep(NEW)),
            (view(&[NEW], new, None), RotationStep::Idle),
        ];
        for (view, step) in steps {
            assert_eq!(next_step(&view), step, "{view:?}");
        }
    }

    #[test]
    fn a_node_that_crashed_before_it_used_its_new_key_makes_another_one() {
        assert_eq!(next_step(&view(&[OLD, NEW], held(1, OLD), None)), RotationStep::Issue);
    }

    #[test]
    fn a_certificate_that_is_outdated_before_use_is_reissued() {
        assert_eq!(next_step(&view(&[OLD], held(0, OLD), Some(held(1, NEW)))), RotationStep::Issue);
    }

    #[test]
    fn trust_comes_first_and_completing_last() {
        let current = held(2, NEW);
        let trusts = RotationView {
            installed_roots: "other",
            should_complete: true,
            ..view(&[OLD], held(1, OLD), None)
        };
        assert_eq!(next_step(&trusts), RotationStep::Trust);
        let completes = RotationView { should_complete: true, ..view(&[NEW], current, None) };
        assert_eq!(next_step(&completes), RotationStep::Complete);
        let first = RotationView { should_complete: true, ..view(&[OLD, NEW], current, None) };
        assert_eq!(next_step(&first), RotationStep::Keep(NEW));
    }

    #[test]
    fn a_node_without_a_registered_key_registers_its_own_and_one_whose_key_was_revoked_does_not() {
        assert_eq!(next_step(&view(&[], held(1, OLD), None)), RotationStep::Register(OLD));
        assert_eq!(next_step(&view(&[NEW], held(1, OLD), None)), RotationStep::Idle);
    }
}
