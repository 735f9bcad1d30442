//! Node sessions: leases that define which nodes are live, as in Chubby and ZooKeeper sessions and
//! etcd leases. A node may start calls only while it holds a session, and its global locks are
//! released when the session ends.
//!
//! Opening and expiring a session are log entries. As in etcd, renewals are not: the leader tracks
//! them in memory, and a new leader gives every session a full TTL. Each node has at most one
//! session, which is identified by the node's incarnation and the log index that opened it.
//!
//! The safety property is that a node stops considering its session live before the cluster expires
//! it. The node measures the TTL from when it *sent* a renewal. The leader measures from when it
//! *granted* the renewal, and waits 10% longer. This assumes that clock rates differ by less than
//! that margin, but does not require synchronized clocks.
//!
//! `lease` is the node's side. `leader` grants and expires sessions, and explains why the property
//! survives leader changes.

pub(super) mod leader;
pub(super) mod lease;
