//! Decides which connections a listener serves. The caller passes in the time.
//!
//! A connection needs no token, so at a limit, a new one replaces the oldest on which no request
//! has been attributed to a user. Idle and unauthenticated connections therefore cannot lock out
//! clients or health checks.

use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::service::ClientConnection;

/// How long a new connection is safe from eviction, for its handshake and its first request. Under
/// a flood, the listener replaces all its connections once in this time.
const EVICTION_GRACE: Duration = Duration::from_millis(250);
/// The listener waits for a grace period to end only if at least one in this many connections is
/// that new. With fewer, waiting would accept connections too slowly.
const WAIT_DIVISOR: usize = 4;

/// Limits on open connections.
#[derive(Debug, Clone, Copy)]
pub struct ConnectionLimits {
    pub total: usize,
    pub per_address: usize,
    /// Further connections, which have been rejected or evicted and are being closed.
    pub closing: usize,
}

pub enum ConnectionAdmission {
    Admitted(ConnectionPermit),
    /// A connection can be evicted within [`EVICTION_GRACE`].
    Wait,
    NodeFull,
    AddressFull,
}

pub struct ConnectionTable {
    limits: ConnectionLimits,
    state: Arc<Mutex<AdmittedConnections>>,
}

/// Counts a connection until it is dropped or evicted.
pub struct ConnectionPermit {
    state: Arc<Mutex<AdmittedConnections>>,
    id: u64,
}

#[derive(Default)]
struct AdmittedConnections {
    next_id: u64,
    by_id: HashMap<u64, AdmittedConnection>,
    all: ConnectionGroup,
    by_address: HashMap<IpAddr, ConnectionGroup>,
}

struct AdmittedConnection {
    address: IpAddr,
    since: Instant,
    /// Gone once the connection is closing.
    client: Weak<ClientConnection>,
}

/// The connections that one limit applies to.
#[derive(Default)]
struct ConnectionGroup {
    count: usize,
    /// The ids of those that are not known to have a user, oldest first.
    candidates: BTreeSet<u64>,
}

impl ConnectionTable {
    pub fn new(limits: ConnectionLimits) -> Self {
        Self { limits, state: Arc::default() }
    }

    pub fn admit(&self, client: &Arc<ClientConnection>, now: Instant) -> ConnectionAdmission {
        let address = client.peer.ip();
        let mut state = self.state.lock();
        let scopes = [
            (Some(address), self.limits.per_address, ConnectionAdmission::AddressFull),
            (None, self.limits.total, ConnectionAdmission::NodeFull),
        ];
        for (scope, limit, rejection) in scopes {
            let count = state.group(scope).map_or(0, |group| group.count);
            if count >= limit && !state.evict_oldest(scope, now) {
                let recent = state.group(scope).map_or(0, |group| group.candidates.len());
                let is_worth_waiting = recent > self.limits.total / WAIT_DIVISOR;
                return if is_worth_waiting { ConnectionAdmission::Wait } else { rejection };
            }
        }
        let client = Arc::downgrade(client);
        let id = state.insert(AdmittedConnection { address, since: now, client });
        ConnectionAdmission::Admitted(ConnectionPermit { state: self.state.clone(), id })
    }

    /// Evicts up to `count` connections, because the process lacks descriptors.
    pub fn evict(&self, count: usize, now: Instant) {
        let mut state = self.state.lock();
        for _ in 0..count {
            if !state.evict_oldest(None, now) {
                return;
            }
        }
    }
}

impl AdmittedConnections {
    /// The connections from one address, or all of them.
    fn group(&self, scope: Option<IpAddr>) -> Option<&ConnectionGroup> {
        scope.map_or(Some(&self.all), |address| self.by_address.get(&address))
    }

    fn groups_of(&mut self, address: IpAddr) -> [&mut ConnectionGroup; 2] {
        [&mut self.all, self.by_address.entry(address).or_default()]
    }

    fn insert(&mut self, connection: AdmittedConnection) -> u64 {
        let id = self.next_id;
        self.next_id += 1;
        for group in self.groups_of(connection.address) {
            group.count += 1;
            group.candidates.insert(id);
        }
        self.by_id.insert(id, connection);
        id
    }

    fn remove(&mut self, id: u64) {
        // An evicted connection is removed before its permit is dropped.
        let Some(AdmittedConnection { address, .. }) = self.by_id.remove(&id) else { return };
        for group in self.groups_of(address) {
            group.count -= 1;
            group.candidates.remove(&id);
        }
        if self.by_address[&address].count == 0 {
            self.by_address.remove(&address);
        }
    }

    /// Returns whether it has evicted a connection. If not, the oldest remaining candidate is within
    /// its grace period.
    fn evict_oldest(&mut self, scope: Option<IpAddr>, now: Instant) -> bool {
        while let Some(&id) = self.group(scope).and_then(|group| group.candidates.first()) {
            let AdmittedConnection { address, since, client } = &self.by_id[&id];
            let address = *address;
            if let Some(client) = client.upgrade().filter(|client| client.user.is_anonymous()) {
                if now < *since + EVICTION_GRACE {
                    return false;
                }
                if client.user.evict_if_anonymous() {
                    self.remove(id);
                    return true;
                }
            }
            for group in self.groups_of(address) {
                group.candidates.remove(&id);
            }
        }
        false
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.state.lock().remove(self.id);
    }
}

#[cfg(test)]
mod tests {
    use faasm_config::GatewayOptions;
    use faasm_types::id::Name;

    use super::*;
    use crate::admission::user_limits::UserLimits;

    fn client(host: u8) -> Arc<ClientConnection> {
        let peer = ([10, 0, 0, host], 1).into();
        Arc::new(ClientConnection::new(peer))
    }

    fn admit(
        table: &ConnectionTable,
        client: &Arc<ClientConnection>,
        now: Instant,
    ) -> ConnectionPermit {
        let ConnectionAdmission::Admitted(permit) = table.admit(client, now) else {
            panic!("the connection should be admitted")
        };
        permit
    }

    /// Returns whether a user's request may run on the connection.
    fn authenticate(client: &ClientConnection) -> bool {
        let limits = UserLimits::new(&GatewayOptions::default());
        client.user.assign_to(&limits, &Name::new("alice").unwrap(), Instant::now()).is_ok()
    }

    #[test]
    fn a_new_connection_replaces_the_oldest_without_a_user_after_its_grace_period() {
        let table = ConnectionTable::new(ConnectionLimits { total: 3, per_address: 3, closing: 2 });
        let start = Instant::now();
        let clients = [1, 2, 3, 4].map(client);
        let _permits = [0, 1, 2].map(|index| admit(&table, &clients[index], start));
        assert!(authenticate(&clients[0]));
        assert!(matches!(table.admit(&clients[3], start), ConnectionAdmission::Wait));
        let _permit = admit(&table, &clients[3], start + EVICTION_GRACE);
        assert_eq!(clients.each_ref().map(|it| authenticate(it)), [true, false, true, true]);
        let admission = table.admit(&client(5), start + 9 * EVICTION_GRACE);
        assert!(matches!(admission, ConnectionAdmission::NodeFull));
    }

    #[test]
    fn an_address_at_its_limit_replaces_only_its_own_connections() {
        let table = ConnectionTable::new(ConnectionLimits { total: 9, per_address: 1, closing: 2 });
        let start = Instant::now();
        let clients = [1, 2, 2].map(client);
        let permits = [0, 1].map(|index| admit(&table, &clients[index], start));
        assert!(matches!(table.admit(&clients[2], start), ConnectionAdmission::AddressFull));
        let permit = admit(&table, &clients[2], start + EVICTION_GRACE);
        assert_eq!(clients.each_ref().map(|it| authenticate(it)), [true, false, true]);
        drop((permits, permit));
        let state = table.state.lock();
        assert!(state.by_address.is_empty() && state.all.count == 0);
    }
}
