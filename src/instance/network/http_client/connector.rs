//! Gives a call connections that its network rules allow, from its user's pool or newly opened.

use std::collections::{HashMap, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Once, Weak};
use std::time::{Duration, Instant};

use faasm_types::id::Name;
use faasm_util::quota::{MappingPermit, MappingQuota};
use faasm_wire::function::FunctionSettings;
use futures_util::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use rustix::io::Errno;
use rustls::RootCertStore;
use rustls_pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::OnceCell;
use tokio_rustls::TlsConnector;
use url::Host;

use super::connection::{HttpConnection, ServerAddress};
use super::error::HttpError;
use super::pool::{PoolKey, TrustId, UserPool};
use super::request::HttpOrigin;
use super::task::TaskRuntimes;
use super::transport::{DuplexStream, MeteredSocket};
use super::trust;
use crate::network::access::NetworkAccess;
use crate::network::local::{effective_destination, is_local};
use crate::network::resolve;
use crate::network::rules::normalize_name;
use crate::network::socket::SocketAccounting;
use crate::network::usage::{ByteRateLimiter, NetworkMetrics};

/// Limits name resolution, the TCP handshake and the TLS handshake together.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long an attempt runs alone before the next address is also tried (RFC 8305, section 5).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// How long to wait before asking again for a lookup permit.
const LOOKUP_BACKOFF: Duration = Duration::from_millis(10);
/// How often expired and closed connections are removed from the pools.
const SWEEP_INTERVAL: Duration = Duration::from_secs(2);

/// The state that all HTTP requests on a node share.
pub struct HttpClient {
    sockets: Arc<MappingQuota>,
    lookups: Arc<MappingQuota>,
    metrics: Arc<NetworkMetrics>,
    pools: Mutex<HashMap<Name, Arc<Mutex<UserPool>>>>,
    /// Loaded by the first HTTPS request.
    system_roots: OnceCell<Arc<RootCertStore>>,
    sweeper: Once,
}

impl HttpClient {
    pub fn new(
        sockets: Arc<MappingQuota>,
        lookups: Arc<MappingQuota>,
        metrics: Arc<NetworkMetrics>,
    ) -> Arc<Self> {
        let (pools, system_roots, sweeper) = (Mutex::default(), OnceCell::new(), Once::new());
        Arc::new(Self { sockets, lookups, metrics, pools, system_roots, sweeper })
    }

    /// Acquires a permit for a socket, closing the user's idle connections if that is necessary.
    pub fn admit_socket(&self, user: &Name) -> Option<MappingPermit> {
        loop {
            if let Some(permit) = self.sockets.try_acquire(user.as_str()) {
                return Some(permit);
            }
            let pool = self.pools.lock().get(user).cloned()?;
            if !pool.lock().close_oldest() {
                return None;
            }
        }
    }

    fn pool_of(self: &Arc<Self>, user: &Name, control: &Handle) -> Arc<Mutex<UserPool>> {
        self.sweeper.call_once(|| drop(control.spawn(Self::sweep(Arc::downgrade(self)))));
        self.pools.lock().entry(user.clone()).or_default().clone()
    }

    async fn sweep(client: Weak<Self>) {
        loop {
            tokio::time::sleep(SWEEP_INTERVAL).await;
            let Some(client) = client.upgrade() else { return };
            let pools: Vec<_> = client.pools.lock().values().cloned().collect();
            for pool in pools {
                pool.lock().expire(Instant::now());
                tokio::task::yield_now().await;
            }
            client.pools.lock().retain(|_, it| Arc::strong_count(it) > 1 || !it.lock().is_empty());
        }
    }
}

/// Provides the connections of one call.
pub struct HttpConnector {
    client: Arc<HttpClient>,
    access: NetworkAccess,
    settings: Arc<FunctionSettings>,
    trust: TrustId,
    pool: Arc<Mutex<UserPool>>,
    limiter: Arc<Mutex<ByteRateLimiter>>,
    pub(super) runtimes: TaskRuntimes,
}

impl HttpConnector {
    pub fn new(
        client: Arc<HttpClient>,
        access: NetworkAccess,
        settings: Arc<FunctionSettings>,
        limiter: Arc<Mutex<ByteRateLimiter>>,
        runtimes: TaskRuntimes,
    ) -> Self {
        let pool = client.pool_of(access.user(), &runtimes.control);
        let trust = blake3::hash(settings.ca_certificates.as_bytes());
        Self { client, access, settings, trust, pool, limiter, runtimes }
    }

    pub(super) fn metrics(&self) -> &NetworkMetrics {
        &self.client.metrics
    }

    /// Takes an idle connection that this call would have been allowed to open.
    pub(super) fn reuse(&self, origin: &HttpOrigin) -> Option<Box<HttpConnection>> {
        let name = name_of(origin);
        if let Some(name) = name.as_deref().filter(|it| resolve::resolve_localhost(it).is_none()) {
            self.access.check_host_name(name, origin.port).ok()?;
        }
        let is_allowed = |server| self.check(name.as_deref(), server).is_ok();
        let key = PoolKey { origin: origin.clone(), trust: self.trust };
        loop {
            let mut connection = self.pool.lock().take(&key, is_allowed, Instant::now())?;
            if connection.probe() {
                return Some(connection);
            }
        }
    }

    /// Returns a connection to the pool if it is idle, and otherwise closes it.
    pub(super) fn release(
        &self,
        origin: &HttpOrigin,
        connection: Box<HttpConnection>,
        keep_alive: Option<Duration>,
    ) {
        if connection.is_idle() {
            let key = PoolKey { origin: origin.clone(), trust: self.trust };
            self.pool.lock().put(key, connection, keep_alive, Instant::now());
        }
    }

    pub(super) async fn connect(
        &self,
        origin: &HttpOrigin,
    ) -> Result<Box<HttpConnection>, HttpError> {
        let connecting = async {
            let servers = self.allowed_servers(origin).await?;
            let (socket, server) = self.connect_first(origin, servers).await?;
            let stream = match origin.is_tls {
                true => self.handshake(origin, socket).await?,
                false => Box::new(socket),
            };
            self.metrics().http_connections.increment(1);
            let connection = HttpConnection::new(stream, server).await;
            connection.map_err(|error| HttpError::from_hyper(origin.to_string(), &error))
        };
        // Boxed, because a request on a reused connection should not pay for this large future.
        tokio::time::timeout(CONNECT_TIMEOUT, Box::pin(connecting)).await.unwrap_or_else(|_| {
            Err(HttpError::ConnectTimeout { server: origin.to_string(), limit: CONNECT_TIMEOUT })
        })
    }

    fn check(&self, name: Option<&str>, server: ServerAddress) -> Result<(), HttpError> {
        self.access.check_server(name, server.address, server.is_local).map_err(HttpError::Denied)
    }

    /// Returns the allowed addresses of an origin, with IPv4 and IPv6 alternating. There is at
    /// least one.
    async fn allowed_servers(&self, origin: &HttpOrigin) -> Result<Vec<ServerAddress>, HttpError> {
        let name = name_of(origin);
        let addresses = match &origin.host {
            Host::Ipv4(address) => vec![IpAddr::V4(*address)],
            Host::Ipv6(address) => vec![IpAddr::V6(*address)],
            Host::Domain(domain) => self.resolve(&normalize_name(domain), origin.port).await?,
        };
        let (mut allowed, mut first_denial) = (Vec::<ServerAddress>::new(), None);
        for ip in alternate_families(addresses) {
            let address = effective_destination(SocketAddr::new(ip, origin.port));
            let server = ServerAddress { address, is_local: is_local(address.ip()) };
            match self.check(name.as_deref(), server) {
                Ok(()) => allowed.push(server),
                Err(denial) => first_denial = first_denial.or(Some(denial)),
            }
        }
        match first_denial {
            Some(denial) if allowed.is_empty() => Err(denial),
            _ => Ok(allowed),
        }
    }

    /// Returns at least one address.
    async fn resolve(&self, name: &str, port: u16) -> Result<Vec<IpAddr>, HttpError> {
        if let Some(addresses) = resolve::resolve_localhost(name) {
            return Ok(addresses);
        }
        self.access.check_host_name(name, port).map_err(HttpError::Denied)?;
        let lookup = self.pool.lock().lookup(name, Instant::now());
        lookup.get_or_init(|| self.query(name)).await.clone()
    }

    async fn query(&self, name: &str) -> Result<Vec<IpAddr>, HttpError> {
        let permit = loop {
            match self.client.lookups.try_acquire(self.access.user().as_str()) {
                Some(permit) => break permit,
                None => tokio::time::sleep(LOOKUP_BACKOFF).await,
            }
        };
        let control = self.runtimes.control.clone();
        let reason = match resolve::look_up(name.to_owned(), permit, control).await {
            Ok(addresses) if !addresses.is_empty() => return Ok(addresses),
            Ok(_) | Err(Errno::NOENT) => "the name has no address; check its spelling",
            Err(_) => "the node's resolver failed; try again, or check the node's DNS settings",
        };
        Err(HttpError::Dns { host: name.to_owned(), reason })
    }

    /// Connects to whichever address accepts first, as in Happy Eyeballs (RFC 8305).
    async fn connect_first(
        &self,
        origin: &HttpOrigin,
        servers: Vec<ServerAddress>,
    ) -> Result<(MeteredSocket, ServerAddress), HttpError> {
        let mut servers = servers.into_iter();
        let mut attempts = FuturesUnordered::new();
        let mut first_error = None;
        loop {
            attempts.extend(servers.next().map(|server| self.connect_to(origin, server)));
            match tokio::time::timeout(ATTEMPT_DELAY, attempts.next()).await {
                Ok(Some(Ok(connected))) => return Ok(connected),
                Ok(Some(Err(error))) => first_error = first_error.or(Some(error)),
                Ok(None) => return Err(first_error.expect("at least one address was tried")),
                Err(_elapsed) => {}
            }
        }
    }

    async fn connect_to(
        &self,
        origin: &HttpOrigin,
        server: ServerAddress,
    ) -> Result<(MeteredSocket, ServerAddress), HttpError> {
        let permit = self.client.admit_socket(self.access.user());
        let permit = permit.ok_or(HttpError::TooManyConnections)?;
        let failed = |error: std::io::Error| HttpError::Connect {
            server: origin.to_string(),
            reason: error.to_string(),
        };
        let stream = TcpStream::connect(server.address).await.map_err(failed)?;
        stream.set_nodelay(true).map_err(failed)?;
        let (limiter, metrics) = (self.limiter.clone(), self.client.metrics.clone());
        let accounting = SocketAccounting { permit, limiter, metrics, pair_charge: None };
        Ok((MeteredSocket::new(stream, accounting), server))
    }

    async fn handshake(
        &self,
        origin: &HttpOrigin,
        socket: MeteredSocket,
    ) -> Result<Box<dyn DuplexStream>, HttpError> {
        let name = match &origin.host {
            Host::Ipv4(address) => ServerName::from(*address),
            Host::Ipv6(address) => ServerName::from(*address),
            Host::Domain(domain) => ServerName::try_from(normalize_name(domain))
                .map_err(|_| HttpError::invalid("the host is not a valid DNS name"))?,
        };
        let load = || self.runtimes.control.spawn_blocking(trust::load_system_roots);
        let roots = self.client.system_roots.get_or_try_init(load).await;
        let roots = roots.map_err(|_| HttpError::Internal)?;
        let create = || trust::client_config(roots.clone(), &self.settings.ca_certificates);
        let config = self.pool.lock().tls_config(self.trust, Instant::now(), create);
        match TlsConnector::from(config).connect(name, socket).await {
            Ok(stream) => Ok(Box::new(stream)),
            Err(error) => Err(HttpError::from_tls(origin.to_string(), &error)),
        }
    }
}

/// The host name as the rules spell it, or `None` for an address.
fn name_of(origin: &HttpOrigin) -> Option<String> {
    match &origin.host {
        Host::Domain(domain) => Some(normalize_name(domain)),
        Host::Ipv4(_) | Host::Ipv6(_) => None,
    }
}

/// Keeps the resolver's order within each address family, and starts with the one it prefers.
fn alternate_families(addresses: Vec<IpAddr>) -> Vec<IpAddr> {
    let prefers_v6 = addresses.first().is_some_and(IpAddr::is_ipv6);
    let (preferred, mut others): (VecDeque<_>, VecDeque<_>) =
        addresses.into_iter().partition(|address| address.is_ipv6() == prefers_v6);
    let mut ordered = Vec::new();
    for address in preferred {
        ordered.push(address);
        ordered.extend(others.pop_front());
    }
    ordered.extend(others);
    ordered
}
