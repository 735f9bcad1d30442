//! The operations of calls and clients. Each handle is bound to one user.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_types::id::{CallId, Name};
use faasm_wire::objects::{
    ActorBranch, ObjectHolder, ObjectKey, ObjectOwner, ObjectRef, ObjectRequest, ObjectSession,
    ObjectUser,
};
use faasm_wire::protocol::PROTOCOL_0_4;
use tokio::sync::oneshot;

use super::cache::LocalObject;
use super::error::ObjectError;
use super::holds::RENEWALS_PER_LEASE;
use super::reader::ObjectReader;
use super::storage::ObjectReplica;
use super::table::{ObjectEntry, ObjectRole};
use super::{MAX_RELEASED_OBJECTS, Objects, metrics as names};

/// How long a hold lasts, which bounds the effect of a client that never resumes.
const MAX_HOLD: Duration = Duration::from_secs(2 * 3600);

/// The objects of one user.
pub struct UserObjects {
    objects: Objects,
    user: ObjectUser,
}

/// A call's access to objects.
pub struct ObjectClient {
    pub user: UserObjects,
    /// Owns the call's objects, unless it names a session.
    pub owner: ObjectOwner,
}

/// An object that is being written. Dropping this discards it.
pub struct ObjectWriter {
    objects: Objects,
    key: ObjectKey,
    owner: ObjectOwner,
    replica: ObjectReplica,
}

/// Renews a session for a connected client. Dropping this before it has ended reports that the
/// client has disconnected, so that the session ends soon unless it is renewed.
pub struct SessionHold {
    user: UserObjects,
    session: ObjectSession,
    interval: Duration,
    end: Instant,
    waiter: Option<oneshot::Sender<()>>,
}

impl Objects {
    pub fn of_user(&self, name: &Name) -> UserObjects {
        let created_ms = self.user_created_ms(name.as_str());
        let user = ObjectUser { name: name.to_string(), created_ms };
        UserObjects { objects: self.clone(), user }
    }

    pub fn client(&self, user: &Name, owner: ObjectOwner) -> ObjectClient {
        ObjectClient { user: self.of_user(user), owner }
    }

    /// Fails while a member may be too old to receive messages about objects.
    async fn check_version(&self) -> Result<(), ObjectError> {
        let consensus = &self.node.consensus;
        let is_allowed = || consensus.cluster_version().allows(PROTOCOL_0_4);
        if !is_allowed() {
            consensus.await_cluster_version().await.map_err(|_| ObjectError::NoSession)?;
        }
        if is_allowed() { Ok(()) } else { Err(ObjectError::NotFinalized) }
    }
}

impl ObjectClient {
    /// Whether this node has any object of the owner.
    pub fn owns_objects(&self) -> bool {
        self.user.objects.node.table.lock().has_owner(&self.user.user, self.owner)
    }
}

impl UserObjects {
    /// Whether this node has any object of an activation or of its branches.
    pub fn has_objects_of_actor(&self, activation: CallId) -> bool {
        let trees = ActorBranch::trees(activation);
        self.objects.node.table.lock().has_tree_in(&trees)
    }

    /// Begins an object of `len` bytes, which count towards the quota from now on.
    pub async fn create(&self, owner: ObjectOwner, len: u64) -> Result<ObjectWriter, ObjectError> {
        let Self { objects, user } = self;
        objects.check_version().await?;
        let replica = objects.node.storage.allocate(user, len, false).await?;
        let ObjectHolder { node: origin, incarnation } = objects.node.me;
        let id = match owner {
            // See `ActorBranch`.
            ObjectOwner::Tree(root) => {
                (u128::from(rand::random::<u64>()) << u64::BITS) | u128::from(root.0 as u64)
            }
            ObjectOwner::Session(_) => rand::random(),
        };
        let object = ObjectRef { id, len, origin, incarnation };
        let key = ObjectKey { user: user.clone(), object };
        Ok(ObjectWriter { objects: objects.clone(), key, owner, replica })
    }

    /// Finds an object, without transferring any of it.
    pub async fn open(&self, object: ObjectRef) -> Result<ObjectReader, ObjectError> {
        self.objects.check_version().await?;
        self.objects.open(ObjectKey { user: self.user.clone(), object }).await
    }

    /// Frees objects, and ignores those that do not exist. A node that is unreachable now frees them
    /// when their owner ends.
    pub async fn release(&self, released: Vec<ObjectRef>) -> Result<(), ObjectError> {
        self.objects.check_version().await?;
        if released.len() > MAX_RELEASED_OBJECTS {
            return Err(ObjectError::TooManyReleased);
        }
        if !released.is_empty() {
            self.objects.broadcast(ObjectRequest::Release(self.user.clone(), released)).await;
        }
        Ok(())
    }

    /// Restarts the lease of a session, and returns its duration.
    pub async fn renew_session(&self, session: ObjectSession) -> Result<Duration, ObjectError> {
        self.announce(ObjectRequest::RenewSession(self.user.clone(), session)).await?;
        Ok(self.objects.node.table.lock().lease())
    }

    /// Renews a session, and returns the hold that continues to do so.
    pub async fn hold_session(self, session: ObjectSession) -> Result<SessionHold, ObjectError> {
        let interval = self.renew_session(session).await? / RENEWALS_PER_LEASE;
        Ok(SessionHold {
            user: self,
            session,
            interval,
            end: Instant::now() + MAX_HOLD,
            waiter: None,
        })
    }

    /// Frees all objects of a session.
    pub async fn close_session(&self, session: ObjectSession) -> Result<(), ObjectError> {
        self.announce(ObjectRequest::CloseSession(self.user.clone(), session)).await
    }

    /// Fails if this node may be cut off from the others, so that the client turns to one of them.
    async fn announce(&self, request: ObjectRequest) -> Result<(), ObjectError> {
        self.objects.check_version().await?;
        self.objects.broadcast(request).await;
        self.objects.node.consensus.session_is_live().then_some(()).ok_or(ObjectError::NoSession)
    }
}

impl SessionHold {
    /// Returns a future that tells whether the session has ended because this hold was dropped.
    pub fn ends_session(&mut self) -> impl Future<Output = bool> + use<> {
        let (waiter, ended) = oneshot::channel();
        self.waiter = Some(waiter);
        async move { ended.await.is_ok() }
    }

    /// Waits until the next renewal is due, and sends it. Returns `false` once the hold has ended.
    pub async fn renew(&self) -> bool {
        tokio::time::sleep(self.interval).await;
        if let Err(error) = self.user.renew_session(self.session).await {
            tracing::debug!(%error, "failed to renew the lease of a held session; retrying");
        }
        Instant::now() < self.end
    }
}

impl Drop for SessionHold {
    fn drop(&mut self) {
        let (UserObjects { objects, user }, now) = (&self.user, Instant::now());
        if now < self.end {
            objects.node.disconnected.lock().on_disconnected(
                (user.clone(), self.session),
                self.waiter.take(),
                now,
            );
        }
    }
}

impl ObjectWriter {
    /// The size that the next chunk must have, or 0 after the last.
    pub fn next_chunk_len(&self) -> usize {
        self.replica.next_chunk_len()
    }

    pub async fn append(&mut self, chunk: Bytes) -> Result<(), ObjectError> {
        self.replica.append(chunk).await
    }

    /// Returns the object's reference once a second node has a replica, if there is such a node. If
    /// the future is dropped, the object may remain until its owner ends.
    pub async fn finish(self) -> Result<ObjectRef, ObjectError> {
        let Self { objects, key, owner, replica } = self;
        let (object, me) = (key.object, objects.node.me);
        if replica.next_chunk_len() > 0 {
            return Err(ObjectError::Length(object.len));
        }
        let entry = ObjectEntry {
            data: LocalObject::Replica(Arc::new(replica)),
            owner,
            role: ObjectRole::Creating,
            holders: vec![me],
            last_used: Instant::now(),
        };
        objects.node.table.lock().insert(&key, entry);
        if objects.eligible_holders() == [me] {
            objects.set_role(&key, ObjectRole::Replica);
        } else {
            let runtime = objects.node.net.runtime().clone();
            runtime.spawn(objects.replicate_new(key)).await??;
        }
        metrics::counter!(names::PUTS).increment(1);
        Ok(object)
    }
}
