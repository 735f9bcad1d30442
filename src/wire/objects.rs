//! References to objects, and the messages about them. All belong to protocol version 13.

use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;

use faasm_types::errno::CallError;
use faasm_types::id::{CallId, Incarnation, NodeId};
use rkyv::{Archive, Deserialize, Serialize};

/// Objects are stored, transferred and cached in chunks of this size. Only the last is smaller.
pub const OBJECT_CHUNK_BYTES: u64 = 512 << 10;

/// Names an object among those of one user. Guests can forge it, so it grants nothing.
#[derive(
    Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug,
)]
pub struct ObjectRef {
    /// Random.
    pub id: u128,
    /// In bytes.
    pub len: u64,
    /// The node that created the object. It keeps a replica for as long as `incarnation` runs.
    pub origin: NodeId,
    pub incarnation: Incarnation,
}

impl ObjectRef {
    /// The size of a reference in a guest.
    pub const BYTES: usize = 40;

    pub fn to_bytes(self) -> [u8; Self::BYTES] {
        let words =
            [self.id as u64, (self.id >> 64) as u64, self.len, self.origin.0, self.incarnation.0];
        let mut bytes = [0; Self::BYTES];
        bytes.copy_from_slice(words.map(u64::to_le_bytes).as_flattened());
        bytes
    }

    pub fn from_bytes(bytes: &[u8; Self::BYTES]) -> Self {
        let word = |index: usize| u64::from_le_bytes(bytes.as_chunks().0[index]);
        Self {
            id: u128::from(word(0)) | (u128::from(word(1)) << 64),
            len: word(2),
            origin: NodeId(word(3)),
            incarnation: Incarnation(word(4)),
        }
    }
}

impl fmt::Display for ObjectRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_bytes().iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl FromStr for ObjectRef {
    type Err = InvalidObjectId;

    fn from_str(text: &str) -> Result<Self, InvalidObjectId> {
        parse_hex(text).map(|bytes| Self::from_bytes(&bytes)).ok_or(InvalidObjectId::Reference)
    }
}

/// Identifies a client that owns objects. The client chooses it at random.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct ObjectSession(pub [u8; 16]);

impl FromStr for ObjectSession {
    type Err = InvalidObjectId;

    fn from_str(text: &str) -> Result<Self, InvalidObjectId> {
        parse_hex(text).map(Self).ok_or(InvalidObjectId::Session)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidObjectId {
    #[error("invalid object reference: expected 80 hexadecimal digits")]
    Reference,
    #[error("invalid object session: expected 32 hexadecimal digits")]
    Session,
}

fn parse_hex<const LEN: usize>(text: &str) -> Option<[u8; LEN]> {
    let (pairs, []) = text.as_bytes().as_chunks::<2>() else { return None };
    let digit = |digit: u8| char::from(digit).to_digit(16).map(|value| value as u8);
    let bytes = pairs.iter().map(|[high, low]| Some((digit(*high)? << 4) | digit(*low)?));
    bytes.collect::<Option<Vec<u8>>>()?.try_into().ok()
}

/// What an object does not outlive.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum ObjectOwner {
    /// The call tree with this root.
    Tree(CallId),
    /// A client that renews a lease.
    Session(ObjectSession),
}

/// A user, as distinct from a removed user of the same name.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Hash, Debug)]
pub struct ObjectUser {
    pub name: String,
    /// In milliseconds since 1970, or 0 for a name that belongs to no user.
    pub created_ms: u64,
}

/// Identifies an object in the cluster. The user never comes from a guest.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Hash, Debug)]
pub struct ObjectKey {
    pub user: ObjectUser,
    pub object: ObjectRef,
}

/// A process that holds replicas. They do not survive its restart.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct ObjectHolder {
    pub node: NodeId,
    pub incarnation: Incarnation,
}

/// Asks the receiver to read an object from the sender, and to keep a replica.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct ReplicateObject {
    pub key: ObjectKey,
    pub owner: ObjectOwner,
    /// The holders that the sender knows, including itself.
    pub holders: Vec<ObjectHolder>,
    /// Whether the object's put has succeeded, so that the quota no longer applies.
    pub is_repair: bool,
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum ObjectRequest {
    /// Answered with `Held`, `Released` or `Unknown`.
    Locate(ObjectKey),
    /// Reads the chunk with this index, which is the body of `Done`.
    Read(ObjectKey, u64),
    /// Answered with `Done` once the replica is complete.
    Replicate(Box<ReplicateObject>),
    Release(ObjectUser, Vec<ObjectRef>),
    RenewSession(ObjectUser, ObjectSession),
    CloseSession(ObjectUser, ObjectSession),
    /// Asks which of the trees with these roots have a call on the receiver.
    ActiveTrees(Vec<CallId>),
    /// Asks which of the receiver's objects have too few replicas among these holders.
    Census(Vec<ObjectHolder>),
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum ObjectReply {
    Done,
    /// The node has a replica.
    Held(ObjectOwner),
    /// The object was released, or its owner has ended.
    Released,
    Unknown,
    /// The node is shutting down, and accepts no replica.
    Stopping,
    Failed(CallError),
    ActiveTrees(Vec<CallId>),
    Census(MissingReplicas),
}

/// The replicas that one node has yet to create on others.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
pub struct MissingReplicas {
    /// Their number, by the node that is to receive them.
    pub pending: Vec<(NodeId, u64)>,
    /// The number of further objects, for which no other node had capacity.
    pub rejected: u64,
}

/// A child of an actor, with its descendants. It owns their objects, so that these can end before
/// the actor does.
///
/// Its [`ObjectOwner::Tree`] is the activation's id with other low bits. The id of an object begins
/// with the low half of its tree, which is how references to a branch's objects are recognized.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ActorBranch(pub u32);

impl ActorBranch {
    /// The branch that begins with this child, or that is this tree.
    pub fn of(call: CallId) -> Self {
        Self(call.0 as u32)
    }

    pub fn tree(self, activation: CallId) -> CallId {
        CallId((activation.0 & !u128::from(u32::MAX)) | u128::from(self.0))
    }

    /// The trees of all possible branches of an activation.
    pub fn trees(activation: CallId) -> RangeInclusive<CallId> {
        Self(0).tree(activation)..=Self(u32::MAX).tree(activation)
    }

    /// In [`ObjectRef::to_bytes`], these bytes follow those of the branch.
    pub fn marker(activation: CallId) -> [u8; 4] {
        ((activation.0 >> u32::BITS) as u32).to_le_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_form_of_a_reference_is_stable() {
        let (origin, incarnation) = (NodeId(4), Incarnation(5));
        let object = ObjectRef { id: (2 << 64) + 1, len: 3, origin, incarnation };
        let text = [1, 2, 3, 4, 5].map(|word| format!("0{word}00000000000000")).concat();
        assert_eq!(object.to_string(), text);
        assert_eq!(text.parse(), Ok(object));
        for invalid in ["", &text[1..], &text[2..], &text.replace("01", "+1"), &"é".repeat(40)] {
            assert_eq!(invalid.parse::<ObjectRef>(), Err(InvalidObjectId::Reference));
        }
    }
}
