//! Certificate rotation in a running cluster. Any node can start a rotation of the node keys or of
//! the certificate authority (CA), and each node then renews its own certificate. [`rotation`]
//! decides the steps.

mod hosts;
mod rotation;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use faasm_config::Host;
use faasm_consensus::membership::members::MemberTable;
use faasm_consensus::{AppliedCommand, Consensus, ProposeError};
use faasm_net::{
    CaBundle, CertificateAuthority, IdentityError, Net, NetError, NodeIdentity, PresentedCert,
};
use faasm_types::id::NodeId;
use faasm_wire::consensus::members::{ClusterCa, MemberCommand};
use faasm_wire::consensus::{CommandResponse, ConsensusCommand};

use rotation::{CertificateSummary, RotationStep, RotationView};

/// How often a node checks for a pending or failed step.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// After this time, a new key is used even if a peer has not accepted it, because the old key may
/// be compromised.
const STEP_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug, thiserror::Error)]
pub enum RotateError {
    /// Certificates are issued externally.
    #[error(
        "the cluster has no CA key, because no founding node had `ca-key.pem` next to its \
         certificate; issue certificates with `faasm cert issue`"
    )]
    NoCaKey,
    /// Only one replacement of the CA can be in progress.
    #[error(
        "the CA is already being replaced; wait for the remaining nodes ({}), or lock them out \
         with `faasm cert rotate --finish`", list(.0)
    )]
    InProgress(Vec<NodeId>),
    #[error(
        "the CA is not being replaced; start a replacement with `faasm cert rotate --authority`"
    )]
    NotInProgress,
    /// The consensus state machine rejected the change.
    #[error("{0}")]
    Rejected(String),
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The transport cannot use the new certificate.
    #[error(transparent)]
    Net(#[from] NetError),
}

fn list(nodes: &[NodeId]) -> String {
    nodes.iter().map(NodeId::to_string).collect::<Vec<_>>().join(", ")
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RotationKind {
    /// New keys and certificates for all nodes.
    Keys,
    /// A new CA as well.
    Authority,
    /// Completes a replacement of the CA without the nodes that are down.
    Finish,
}

/// Starts a rotation and returns the CA's generation. Nodes renew their certificates
/// asynchronously.
pub async fn rotate(
    consensus: &Consensus,
    net: &Net,
    what: RotationKind,
    deadline: Instant,
) -> Result<u64, RotateError> {
    let membership = consensus.membership();
    let current = membership.ca().ok_or(RotateError::NoCaKey)?;
    let next = match what {
        RotationKind::Finish if current.previous.is_none() => {
            return Err(RotateError::NotInProgress);
        }
        RotationKind::Finish => ClusterCa { previous: None, ..current.clone() },
        RotationKind::Keys => ClusterCa { generation: current.generation + 1, ..current.clone() },
        RotationKind::Authority if current.previous.is_some() => {
            return Err(RotateError::InProgress(outdated_members(&membership, net)?));
        }
        RotationKind::Authority => next_ca(current)?,
    };
    let generation = next.generation;
    tracing::info!(generation, ?what, "rotating certificates");
    propose_change(consensus, MemberCommand::SetCa(next), deadline).await?;
    if what == RotationKind::Authority {
        revoke_join_tokens(consensus, deadline).await?;
    }
    Ok(generation)
}

/// A join token pins the CA that the new node expects, so tokens for the previous CA are unusable
/// and should not be listed.
async fn revoke_join_tokens(consensus: &Consensus, deadline: Instant) -> Result<(), RotateError> {
    for token in consensus.membership().join_tokens() {
        let name = token.hash.short_id();
        let revoke = ConsensusCommand::Member(MemberCommand::RemoveJoinToken(name));
        // The response is ignored: a token that no longer exists was used or revoked.
        consensus.propose(revoke, deadline).await?;
    }
    Ok(())
}

fn next_ca(current: &ClusterCa) -> Result<ClusterCa, IdentityError> {
    let previous = CertificateAuthority::from_pem(current.cert_pem.clone(), &current.key_pem)?;
    let next = CertificateAuthority::create(previous.cluster())?;
    Ok(ClusterCa {
        generation: current.generation + 1,
        cert_pem: next.cert_pem().to_owned(),
        key_pem: next.key_pem(),
        previous: Some(CaBundle::previous_bundle(&previous, &next)?),
    })
}

/// The certificates that this node and its connected peers present.
pub fn presented_certificates(net: &Net) -> Result<Vec<PresentedCert>, IdentityError> {
    let own = net.identity().borrow().presented_cert()?;
    Ok(net.peer_certs().into_iter().chain([own]).collect())
}

/// The members that are not known to present a certificate of the current generation.
pub fn outdated_members(membership: &MemberTable, net: &Net) -> Result<Vec<NodeId>, IdentityError> {
    let generation = membership.ca().map_or(0, |authority| authority.generation);
    let presented = presented_certificates(net)?;
    let is_current = |node: &NodeId| {
        let has_renewed = |presented: &PresentedCert| {
            presented.name.node == *node && presented.stamp.generation >= generation
        };
        presented.iter().any(has_renewed)
    };
    Ok(membership.all().keys().copied().filter(|node| !is_current(node)).collect())
}

async fn propose_change(
    consensus: &Consensus,
    command: MemberCommand,
    deadline: Instant,
) -> Result<AppliedCommand, RotateError> {
    let applied = consensus.propose(ConsensusCommand::Member(command), deadline).await?;
    match applied.response {
        CommandResponse::Rejected(reason) => Err(RotateError::Rejected(reason)),
        CommandResponse::NotFound => {
            Err(RotateError::Rejected("the node is no longer a member".into()))
        }
        _ => Ok(applied),
    }
}

/// Renews this node's certificate whenever the CA's generation changes or it lacks one of `hosts`,
/// until consensus stops.
pub async fn run_renewal(
    me: NodeId,
    dir: PathBuf,
    net: Net,
    consensus: Consensus,
    hosts: Vec<Host>,
) {
    let mut renewer = CertificateRenewer { me, dir, net, consensus, hosts, next: None };
    let mut changes = renewer.consensus.watch_membership();
    let mut ticks = tokio::time::interval(POLL_INTERVAL);
    let mut last_error = String::new();
    loop {
        tokio::select! {
            changed = changes.changed() => if changed.is_err() { return },
            _ = ticks.tick() => {}
        }
        loop {
            match renewer.step().await {
                Ok(RotationStep::Idle) => break last_error.clear(),
                Ok(step) => tracing::debug!(?step, "completed a certificate rotation step"),
                Err(error) => {
                    // Log each error once, not on every retry.
                    let reason = error.to_string();
                    if reason != last_error {
                        tracing::warn!(
                            error = reason,
                            "failed to renew this node's certificate; retrying"
                        );
                        last_error = reason;
                    }
                    break;
                }
            }
        }
    }
}

struct CertificateRenewer {
    me: NodeId,
    dir: PathBuf,
    net: Net,
    consensus: Consensus,
    /// The hosts that the certificate has yet to be checked for.
    hosts: Vec<Host>,
    /// A certificate that has been issued but is not yet in use.
    next: Option<NodeIdentity>,
}

impl CertificateRenewer {
    /// Performs the next step and returns it.
    async fn step(&mut self) -> Result<RotationStep, RotateError> {
        self.add_missing_hosts()?;
        if !self.consensus.session_is_live() {
            return Ok(RotationStep::Idle);
        }
        let membership = self.consensus.membership();
        let current = self.net.identity().borrow().clone();
        let (Some(authority), Some(member)) = (membership.ca(), membership.get(self.me)) else {
            return Ok(RotationStep::Idle);
        };
        let handover = CaBundle::new(&authority.cert_pem, authority.previous.as_deref())?;
        let step = rotation::next_step(&RotationView {
            generation: authority.generation,
            desired_roots: &handover.trusted,
            installed_roots: &current.ca_pem,
            keys: &member.keys,
            current: summarize(&current)?,
            next: self.next.as_ref().map(summarize).transpose()?,
            should_complete: self.should_complete(&membership)?,
        });
        let deadline = Instant::now() + STEP_TIMEOUT;
        match step {
            RotationStep::Idle => {}
            RotationStep::Trust => {
                let trusting = NodeIdentity { ca_pem: handover.trusted, ..(*current).clone() };
                self.use_identity(trusting)?;
            }
            RotationStep::Issue => {
                // The CA certificate was saved in an earlier step; this makes the key file match
                // it.
                CertificateAuthority::refresh_key(&self.dir, &authority.key_pem)?;
                self.next = Some(issue(authority, &handover, self.me, &current)?);
            }
            RotationStep::Register(key) => {
                let add = MemberCommand::AddKey { node: self.me, key };
                let applied = propose_change(&self.consensus, add, deadline).await?;
                self.consensus.wait_applied_everywhere(applied.index, deadline).await?;
            }
            RotationStep::Switch => {
                if let Some(next) = self.next.take() {
                    self.use_identity(next)?;
                }
            }
            RotationStep::Keep(key) => {
                for (peer, reason) in self.net.renew(deadline).await {
                    tracing::warn!(%peer, reason, "the peer did not accept the new key; reconnecting");
                }
                let keep = MemberCommand::RetainKey { node: self.me, key };
                propose_change(&self.consensus, keep, Instant::now() + STEP_TIMEOUT).await?;
                tracing::info!(generation = authority.generation, "rotated this node's key");
            }
            RotationStep::Complete => {
                let last = ClusterCa { previous: None, ..authority.clone() };
                let set = MemberCommand::SetCa(last);
                propose_change(&self.consensus, set, deadline).await?;
                tracing::info!("the previous CA is no longer trusted");
            }
        }
        Ok(step)
    }

    /// Reissues the certificate if it lacks a host, as it does after a move. The key stays the
    /// same, so this needs no quorum.
    fn add_missing_hosts(&mut self) -> Result<(), RotateError> {
        let membership = self.consensus.membership();
        // A pending certificate would replace the reissued one.
        if self.hosts.is_empty() || !membership.is_bootstrapped() || self.next.is_some() {
            return Ok(());
        }
        let current = self.net.identity().borrow().clone();
        match (hosts::extend(current.hosts()?, &self.hosts), membership.ca()) {
            (None, _) => {}
            (Some(hosts), Some(authority)) => {
                // The log is still being replayed, or a rotation must complete first.
                if authority.generation != summarize(&current)?.generation {
                    return Ok(());
                }
                self.use_identity(hosts::reissue(authority, &current, &hosts)?)?;
                tracing::info!("reissued this node's certificate for its addresses");
            }
            (Some(_), None) => hosts::warn_of_missing(&current.hosts()?, &self.hosts),
        }
        self.hosts.clear();
        Ok(())
    }

    fn should_complete(&self, membership: &MemberTable) -> Result<bool, IdentityError> {
        let in_progress = membership.ca().is_some_and(|ca| ca.previous.is_some());
        let is_leader = self.consensus.status().leader == Some(self.me);
        Ok(in_progress && is_leader && outdated_members(membership, &self.net)?.is_empty())
    }

    /// Saves the identity before using it, because a node that lost its key in a crash would be
    /// locked out.
    fn use_identity(&self, identity: NodeIdentity) -> Result<(), RotateError> {
        let key = identity.key()?;
        identity.save(&self.dir)?;
        self.net.set_identity(identity)?;
        self.consensus.set_key(key);
        Ok(())
    }
}

fn summarize(identity: &NodeIdentity) -> Result<CertificateSummary, IdentityError> {
    let presented = identity.presented_cert()?;
    Ok(CertificateSummary { generation: presented.stamp.generation, key: presented.key })
}

/// Issues a certificate for the same addresses as the previous one.
fn issue(
    authority: &ClusterCa,
    handover: &CaBundle,
    node: NodeId,
    previous: &NodeIdentity,
) -> Result<NodeIdentity, IdentityError> {
    let ca = CertificateAuthority::from_pem(authority.cert_pem.clone(), &authority.key_pem)?;
    let fresh = ca.with_generation(authority.generation).issue(node, &previous.hosts()?)?;
    let cert_pem = format!("{}{}", fresh.cert_pem, handover.cross_signed);
    Ok(NodeIdentity { ca_pem: handover.trusted.clone(), cert_pem, ..fresh })
}
