//! What one user's requests on this node share: idle connections, resolved names and TLS sessions.
//! Users share none of these. The caller passes in the time.

use std::collections::{HashMap, VecDeque};
use std::hash::Hash;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustls::ClientConfig;
use tokio::sync::OnceCell;

use super::connection::{HttpConnection, ServerAddress};
use super::error::HttpError;
use super::request::HttpOrigin;

/// The maximum number of idle connections of one user. The oldest is closed first.
const MAX_IDLE: usize = 128;
/// Shorter than the 60 s after which common load balancers and NAT gateways drop a connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// A connection is no longer reused at this age, so that a busy function notices DNS changes.
const MAX_AGE: Duration = Duration::from_secs(300);
/// How long before a server's announced idle timeout a connection is given up.
const KEEP_ALIVE_MARGIN: Duration = Duration::from_secs(1);
/// `getaddrinfo` does not report the TTL of a record, so addresses are kept only briefly.
const NAME_LIFETIME: Duration = Duration::from_secs(5);
/// How long a TLS configuration, with its resumable sessions, is kept.
const CONFIG_LIFETIME: Duration = Duration::from_secs(300);
/// The maximum number of cached names, and of TLS configurations, of one user.
const MAX_CACHED: usize = 256;

/// Identifies the certificates that a function trusts in addition to the system's.
pub type TrustId = blake3::Hash;
/// The result of a lookup, which concurrent requests for the same name wait for together.
pub type SharedLookup = Arc<OnceCell<Result<Vec<IpAddr>, HttpError>>>;

/// A connection is reused only by functions that would have verified its server in the same way.
#[derive(PartialEq, Eq)]
pub struct PoolKey {
    pub origin: HttpOrigin,
    pub trust: TrustId,
}

struct IdleConnection {
    key: PoolKey,
    connection: Box<HttpConnection>,
    expires: Instant,
}

#[derive(Default)]
pub struct UserPool {
    /// The most recently used is last.
    idle: VecDeque<IdleConnection>,
    names: HashMap<String, (SharedLookup, Instant)>,
    configs: HashMap<TrustId, (Arc<ClientConfig>, Instant)>,
}

impl UserPool {
    /// Takes the most recently used connection to an allowed address.
    pub fn take(
        &mut self,
        key: &PoolKey,
        is_allowed: impl Fn(ServerAddress) -> bool,
        now: Instant,
    ) -> Option<Box<HttpConnection>> {
        let index = self.idle.iter().rposition(|idle| {
            idle.key == *key && now < idle.expires && is_allowed(idle.connection.server)
        })?;
        self.idle.remove(index).map(|idle| idle.connection)
    }

    /// Adds an idle connection. `keep_alive` is the idle timeout that its server announced.
    pub fn put(
        &mut self,
        key: PoolKey,
        connection: Box<HttpConnection>,
        keep_alive: Option<Duration>,
        now: Instant,
    ) {
        let announced = keep_alive.map(|time| time - KEEP_ALIVE_MARGIN.min(time / 2));
        let timeout = announced.map_or(IDLE_TIMEOUT, |time| time.min(IDLE_TIMEOUT));
        let expires = (now + timeout).min(connection.opened + MAX_AGE);
        if self.idle.len() == MAX_IDLE {
            self.close_oldest();
        }
        self.idle.push_back(IdleConnection { key, connection, expires });
    }

    /// Returns `false` if there is no idle connection.
    pub fn close_oldest(&mut self) -> bool {
        self.idle.pop_front().is_some()
    }

    pub fn lookup(&mut self, name: &str, now: Instant) -> SharedLookup {
        // Requests that waited for a failed lookup share its error, but later ones try again.
        if self.names.get(name).is_some_and(|(lookup, _)| matches!(lookup.get(), Some(Err(_)))) {
            self.names.remove(name);
        }
        cached(&mut self.names, name.to_owned(), now, NAME_LIFETIME, SharedLookup::default)
    }

    pub fn tls_config(
        &mut self,
        trust: TrustId,
        now: Instant,
        create: impl FnOnce() -> Arc<ClientConfig>,
    ) -> Arc<ClientConfig> {
        cached(&mut self.configs, trust, now, CONFIG_LIFETIME, create)
    }

    /// Drops what has expired, and the connections that their servers have closed.
    pub fn expire(&mut self, now: Instant) {
        self.idle.retain_mut(|idle| now < idle.expires && idle.connection.probe());
        self.names.retain(|_, (_, expires)| now < *expires);
        self.configs.retain(|_, (_, expires)| now < *expires);
    }

    pub fn is_empty(&self) -> bool {
        self.idle.is_empty() && self.names.is_empty() && self.configs.is_empty()
    }
}

/// Returns the cached value if it has not expired, and otherwise caches a new one.
fn cached<K: Eq + Hash, V: Clone>(
    cache: &mut HashMap<K, (V, Instant)>,
    key: K,
    now: Instant,
    lifetime: Duration,
    create: impl FnOnce() -> V,
) -> V {
    if let Some((value, _)) = cache.get(&key).filter(|(_, expires)| now < *expires) {
        return value.clone();
    }
    if cache.len() >= MAX_CACHED {
        cache.clear();
    }
    let value = create();
    cache.insert(key, (value.clone(), now + lifetime));
    value
}
