//! Certificate rotation in a running cluster. Any node can start a rotation of the node keys or of
//! the certificate authority (CA), and each node then renews its own certificate. [`rotation`]
//! decides the steps.

mod rotation;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use crate::consensus::membership::members::MemberTable;
use crate::consensus::{AppliedCommand, Consensus, ProposeError};
use crate::id::NodeId;
use crate::net::{
    AuthorityHandover, CertificateAuthority, IdentityError, Net, NetError, NodeIdentity, ShownStamp,
};
use crate::wire::consensus::{CommandResponse, ConsensusCommand};
use crate::wire::members::{ClusterAuthority, MemberCommand};
use rotation::{HeldCertificate, RotationStep, RotationView};

/// How often a node checks for a pending or failed step.
const LOOK: Duration = Duration::from_secs(1);
/// After this time, a new key is used even if a peer has not accepted it, because the old key may
/// be compromised.
const STEP: Duration = Duration::from_secs(20);

#[derive(Debug, thiserror::Error)]
pub enum RotateError {
    /// Certificates are issued externally.
    #[error(
        "the cluster has no CA key, because no founding node had `ca-key.pem` next to its \
         certificate; issue certificates with `faasm cert issue`"
    )]
    NoAuthority,
    /// Only one replacement of the CA can be in progress.
    #[error(
        "the CA is already being replaced; wait for the remaining nodes ({}), or lock them out \
         with `faasm cert rotate --finish`", list(.0)
    )]
    UnderWay(Vec<NodeId>),
    #[error(
        "the CA is not being replaced; start a replacement with `faasm cert rotate --authority`"
    )]
    NotUnderWay,
    /// The consensus state machine rejected the change.
    #[error("{0}")]
    Refused(String),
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
    let now = membership.authority().ok_or(RotateError::NoAuthority)?;
    let next = match what {
        RotationKind::Finish if now.previous.is_none() => return Err(RotateError::NotUnderWay),
        RotationKind::Finish => ClusterAuthority { previous: None, ..now.clone() },
        RotationKind::Keys => ClusterAuthority { generation: now.generation + 1, ..now.clone() },
        RotationKind::Authority if now.previous.is_some() => {
            return Err(RotateError::UnderWay(behind(&membership, net)?));
        }
        RotationKind::Authority => successor(now)?,
    };
    let generation = next.generation;
    tracing::info!(generation, ?what, "rotating certificates");
    change(consensus, MemberCommand::SetAuthority(next), deadline).await?;
    if what == RotationKind::Authority {
        revoke_join_tokens(consensus, deadline).await?;
    }
    Ok(generation)
}

/// A join token pins the CA that the new node expects, so tokens for the previous CA are unusable
/// and should not be listed.
async fn revoke_join_tokens(consensus: &Consensus, deadline: Instant) -> Result<(), RotateError> {
    for token in consensus.membership().join_tokens() {
        let name = token.hash.name();
        let revoke = ConsensusCommand::Member(MemberCommand::RemoveJoinToken(name));
        // The response is ignored: a token that no longer exists was used or revoked.
        consensus.propose(revoke, deadline).await?;
    }
    Ok(())
}

fn successor(now: &ClusterAuthority) -> Result<ClusterAuthority, IdentityError> {
    let before = CertificateAuthority::from_pem(now.cert_pem.clone(), &now.key_pem)?;
    let next = CertificateAuthority::create(before.cluster())?;
    Ok(ClusterAuthority {
        generation: now.generation + 1,
        cert_pem: next.cert_pem().to_owned(),
        key_pem: next.key_pem(),
        previous: Some(AuthorityHandover::previous(&before, &next)?),
    })
}

/// The certificates that this node and its connected peers present.
pub fn shown(net: &Net) -> Result<Vec<ShownStamp>, IdentityError> {
    let own = net.identity().borrow().shown()?;
    Ok(net.shown().into_iter().chain([own]).collect())
}

/// The members that are not known to present a certificate of the current generation.
pub fn behind(membership: &MemberTable, net: &Net) -> Result<Vec<NodeId>, IdentityError> {
    let generation = membership.authority().map_or(0, |authority| authority.generation);
    let shown = shown(net)?;
    let follows = |node: &NodeId| {
        let is =
            |shown: &ShownStamp| shown.name.node == *node && shown.stamp.generation >= generation;
        shown.iter().any(is)
    };
    Ok(membership.all().keys().copied().filter(|node| !follows(node)).collect())
}

async fn change(
    consensus: &Consensus,
    command: MemberCommand,
    deadline: Instant,
) -> Result<AppliedCommand, RotateError> {
    let applied = consensus.propose(ConsensusCommand::Member(command), deadline).await?;
    match applied.response {
        CommandResponse::Refused(why) => Err(RotateError::Refused(why)),
        CommandResponse::NotFound => {
            Err(RotateError::Refused("the node is no longer a member".into()))
        }
        _ => Ok(applied),
    }
}

/// Renews this node's certificate whenever the CA's generation changes, until consensus stops.
pub async fn follow(me: NodeId, dir: PathBuf, net: Net, consensus: Consensus) {
    let mut keeper = CertificateKeeper { me, dir, net, consensus, next: None };
    let mut changes = keeper.consensus.watch_membership();
    let mut looks = tokio::time::interval(LOOK);
    let mut complaint = String::new();
    loop {
        tokio::select! {
            changed = changes.changed() => if changed.is_err() { return },
            _ = looks.tick() => {}
        }
        loop {
            match keeper.step().await {
                Ok(RotationStep::Rest) => break complaint.clear(),
                Ok(step) => tracing::debug!(?step, "completed a certificate rotation step"),
                Err(error) => {
                    // Log each error once, not on every retry.
                    let why = error.to_string();
                    if why != complaint {
                        tracing::warn!(
                            error = why,
                            "failed to renew this node's certificate; retrying"
                        );
                        complaint = why;
                    }
                    break;
                }
            }
        }
    }
}

struct CertificateKeeper {
    me: NodeId,
    dir: PathBuf,
    net: Net,
    consensus: Consensus,
    /// A certificate that has been issued but is not yet in use.
    next: Option<NodeIdentity>,
}

impl CertificateKeeper {
    /// Performs the next step and returns it.
    async fn step(&mut self) -> Result<RotationStep, RotateError> {
        if !self.consensus.session_is_live() {
            return Ok(RotationStep::Rest);
        }
        let membership = self.consensus.membership();
        let current = self.net.identity().borrow().clone();
        let (Some(authority), Some(member)) = (membership.authority(), membership.get(self.me))
        else {
            return Ok(RotationStep::Rest);
        };
        let handover = AuthorityHandover::of(&authority.cert_pem, authority.previous.as_deref())?;
        let step = rotation::next(&RotationView {
            generation: authority.generation,
            trusted: &handover.trusted,
            trusts: &current.ca_pem,
            keys: &member.keys,
            current: held(&current)?,
            next: self.next.as_ref().map(held).transpose()?,
            completes: self.completes(&membership)?,
        });
        let deadline = Instant::now() + STEP;
        match step {
            RotationStep::Rest => {}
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
                let applied = change(&self.consensus, add, deadline).await?;
                self.consensus.wait_applied_everywhere(applied.index, deadline).await?;
            }
            RotationStep::Switch => {
                if let Some(next) = self.next.take() {
                    self.use_identity(next)?;
                }
            }
            RotationStep::Keep(key) => {
                for (peer, why) in self.net.renew(deadline).await {
                    tracing::warn!(%peer, why, "the peer did not accept the new key; reconnecting");
                }
                let keep = MemberCommand::KeepKey { node: self.me, key };
                change(&self.consensus, keep, Instant::now() + STEP).await?;
                tracing::info!(generation = authority.generation, "rotated this node's key");
            }
            RotationStep::Complete => {
                let last = ClusterAuthority { previous: None, ..authority.clone() };
                let set = MemberCommand::SetAuthority(last);
                change(&self.consensus, set, deadline).await?;
                tracing::info!("the previous CA is no longer trusted");
            }
        }
        Ok(step)
    }

    fn completes(&self, membership: &MemberTable) -> Result<bool, IdentityError> {
        let under_way = membership.authority().is_some_and(|now| now.previous.is_some());
        let leads = self.consensus.status().leader == Some(self.me);
        Ok(under_way && leads && behind(membership, &self.net)?.is_empty())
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

fn held(identity: &NodeIdentity) -> Result<HeldCertificate, IdentityError> {
    let shown = identity.shown()?;
    Ok(HeldCertificate { generation: shown.stamp.generation, key: shown.key })
}

/// Issues a certificate for the same addresses as the previous one.
fn issue(
    authority: &ClusterAuthority,
    handover: &AuthorityHandover,
    node: NodeId,
    before: &NodeIdentity,
) -> Result<NodeIdentity, IdentityError> {
    let ca = CertificateAuthority::from_pem(authority.cert_pem.clone(), &authority.key_pem)?;
    let fresh = ca.of_generation(authority.generation).issue(node, &before.addrs()?)?;
    let cert_pem = format!("{}{}", fresh.cert_pem, handover.bridge);
    Ok(NodeIdentity { ca_pem: handover.trusted.clone(), cert_pem, ..fresh })
}
