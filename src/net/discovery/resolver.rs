//! Resolves the DNS names of peers. Nothing is cached, so a peer that has moved is found as soon as
//! DNS has its new address.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use faasm_config::HostPort;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use tokio::runtime::Handle;

/// Longer than the 5 s after which the C library tries the next name server.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(8);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ResolveError {
    #[error("failed to resolve {0}: {1}")]
    Failed(HostPort, String),
    #[error("timed out resolving {0}")]
    TimedOut(HostPort),
    #[error(
        "{0} is not in the IP address family of {1}, on which this node listens; listen on `::` to \
         reach both families"
    )]
    Family(HostPort, SocketAddr),
}

type Lookup = Shared<BoxFuture<'static, Result<Vec<SocketAddr>, Arc<io::Error>>>>;

/// Runs lookups on the blocking pool. A lookup cannot be cancelled, so callers share the one in
/// flight for an address; otherwise a dead name server would cost a thread for every retry.
pub(crate) struct Resolver {
    runtime: Handle,
    /// The address of this node's socket, which determines the families that it can reach.
    local: SocketAddr,
    in_flight: Arc<Mutex<HashMap<HostPort, Lookup>>>,
}

impl Resolver {
    pub(crate) fn new(runtime: Handle, local: SocketAddr) -> Self {
        Self { runtime, local, in_flight: Arc::default() }
    }

    /// Returns all socket addresses of `address`. Must be polled on the control runtime.
    pub(crate) async fn resolve(
        &self,
        address: &HostPort,
    ) -> Result<Vec<SocketAddr>, ResolveError> {
        if let HostPort::Ip(address) = address {
            return Ok(vec![*address]);
        }
        let found = tokio::time::timeout(LOOKUP_TIMEOUT, self.lookup(address)).await;
        let found = found.map_err(|_| ResolveError::TimedOut(address.clone()))?;
        found.map_err(|error| ResolveError::Failed(address.clone(), error.to_string()))
    }

    /// Returns the socket addresses that this node can send to, at least one, in a stable order.
    pub(crate) async fn dialable(
        &self,
        address: &HostPort,
    ) -> Result<Vec<SocketAddr>, ResolveError> {
        let mut found = self.resolve(address).await?;
        let is_dual_stack = self.local.is_ipv6() && self.local.ip().is_unspecified();
        found.retain(|found| is_dual_stack || found.is_ipv4() == self.local.is_ipv4());
        found.sort_unstable();
        found.dedup();
        if found.is_empty() {
            return Err(ResolveError::Family(address.clone(), self.local));
        }
        Ok(found)
    }

    fn lookup(&self, address: &HostPort) -> Lookup {
        let mut in_flight = self.in_flight.lock();
        let start = || {
            let (address, table) = (address.clone(), Arc::clone(&self.in_flight));
            let task = self.runtime.spawn_blocking(move || {
                let found = address.resolve();
                table.lock().remove(&address);
                found
            });
            task.map(|joined| {
                joined.unwrap_or_else(|error| Err(io::Error::other(error))).map_err(Arc::new)
            })
            .boxed()
            .shared()
        };
        in_flight.entry(address.clone()).or_insert_with(start).clone()
    }
}

/// Undoes the mapping of IPv4 addresses that a dual-stack socket reports.
pub(crate) fn canonical(address: SocketAddr) -> SocketAddr {
    match address.ip().to_canonical() {
        ip if ip.is_ipv4() => SocketAddr::new(ip, address.port()),
        _ => address,
    }
}
