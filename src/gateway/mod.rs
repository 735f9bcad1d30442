//! The gateway: a node's HTTP API. Every node serves the same API.
//!
//! [`routes`] lists each route with its required access level, [`access`] enforces that level, and
//! [`openapi`] documents the route. [`page`] is the web UI, a client of the same API. On a
//! non-loopback address, the gateway serves only HTTPS and every request for data needs a token.
//!
//! A request passes through the [`server`] (connections and [`tls`]), the [`middleware`] (head size
//! limits, authentication, admission control for the node and, in [`user_limits`], for the user),
//! and its handler, which parses it with a pure function. The JSON response types are in
//! [`api`](crate::api). Errors have the form `{"error":{"code","detail","call"}}`; [`error`] maps
//! their codes to statuses.
//!
//! A client that disconnects cancels its synchronous call: hyper drops the request's future, and
//! with it the call's future, which the handler awaits and never spawns.

pub mod access;
pub mod body;
mod body_drain;
mod calls;
pub mod certs;
pub mod error;
mod extract;
pub mod files;
mod functions;
#[doc(hidden)]
pub mod fuzzing;
mod invoke;
mod io;
mod jobs;
mod join;
mod listening;
pub mod metrics;
pub mod middleware;
mod monitor;
mod nodes;
mod openapi;
mod page;
mod query;
mod rate;
pub mod request;
mod routes;
mod schedules;
pub mod server;
mod state;
mod threads;
pub mod tls;
pub mod upload;
pub mod user_limits;
pub mod user_query;
mod user_removal;
mod users;
pub mod values;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::task::JoinHandle;

use self::access::UserDirectory;
use self::server::{ConnectionLimits, ConnectionTimeouts, HttpServer};
use self::state::GatewayState;
pub use self::tls::ClientTls;
use self::tls::UnusableIdentity;
use crate::config::GatewayOptions;
use crate::handles::NodeHandles;
use crate::net::NodeIdentity;
use crate::telemetry;
use middleware::AdmittedRoutes;

/// How often histogram samples are aggregated, so that they do not pile up between scrapes.
const METRICS_UPKEEP_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// No client could authenticate.
    #[error(
        "HTTP address {0} is not a loopback address, so requests need a token, but this new \
         cluster has no admin; add the `admin_token_hash` printed by `faasm cert init` to the \
         cluster file, or listen on 127.0.0.1 or [::1]"
    )]
    NoAdmin(SocketAddr),
    #[error(transparent)]
    Certificate(#[from] UnusableIdentity),
    #[error("failed to listen on HTTP address {0}: {1}; check whether another node is using it")]
    Listen(SocketAddr, std::io::Error),
}

/// The arguments of [`serve`].
pub struct GatewaySetup {
    /// The listen address. A non-loopback address requires TLS and tokens.
    pub address: SocketAddr,
    pub handles: NodeHandles,
    pub options: GatewayOptions,
    /// The node's certificate.
    pub identity: NodeIdentity,
}

/// A running gateway.
pub struct GatewayServer {
    server: HttpServer,
    tls: Option<ClientTls>,
    tasks: [JoinHandle<()>; 2],
}

impl GatewayServer {
    /// The bound address, with the actual port if port 0 was requested.
    pub fn local_addr(&self) -> SocketAddr {
        self.server.local_addr()
    }

    /// Returns a handle through which another task can replace the certificate, if TLS is enabled.
    pub fn tls(&self) -> Option<ClientTls> {
        self.tls.clone()
    }

    /// Announces the shutdown: from now on, each response closes its connection.
    pub fn begin_shutdown(&self) {
        self.server.begin_shutdown();
    }

    /// Stops accepting connections, and gives in-flight requests `grace` to complete.
    pub async fn stop(self, grace: Duration) {
        self.server.stop(grace).await;
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}

/// Binds the address and starts the gateway.
pub async fn serve(setup: GatewaySetup) -> Result<GatewayServer, ServeError> {
    let GatewaySetup { address, handles, options, identity } = setup;
    let loopback = address.ip().is_loopback();
    let tls = tls_for_address(address, &options, &identity)?;
    let listen_error = |error| ServeError::Listen(address, error);
    let listener = TcpListener::bind(address).await.map_err(listen_error)?;
    let recorder = telemetry::init_metrics();
    metrics::describe();
    let control = handles.net.runtime().clone();
    let upkeep = control.spawn(run_metrics_upkeep(recorder.clone()));
    let (users, calls) = (handles.consensus.watch_users(), handles.call_service());
    let local_tier = handles.state.local().clone();
    let consensus = handles.consensus.clone();
    let directory = UserDirectory::new(users.clone(), loopback)
        .with_allowed_hosts(options.allowed_hosts.clone())
        .with_freshness_check(move || consensus.session_is_live());
    let directory = Arc::new(directory);
    let connection_limits = ConnectionLimits {
        total: options.connections,
        per_address: options.max_connections_per_address(),
    };
    let state = GatewayState::new(handles, options.clone(), recorder, directory.clone());
    let routes = AdmittedRoutes::new(routes::router(state), directory, &options);
    let user_changes = user_removal::apply_user_changes(users, routes.clone(), calls, local_tier);
    let user_watcher = control.spawn(user_changes);
    let limits = (connection_limits, ConnectionTimeouts::default());
    let server =
        HttpServer::start(listener, routes, limits, tls.clone(), control).map_err(listen_error)?;
    Ok(GatewayServer { server, tls, tasks: [upkeep, user_watcher] })
}

/// Checks that clients could authenticate on `address`. `has_admin` is whether the cluster has an
/// admin token, or will get one at bootstrap.
pub fn check_address(address: SocketAddr, has_admin: bool) -> Result<(), ServeError> {
    match has_admin || address.ip().is_loopback() {
        true => Ok(()),
        false => Err(ServeError::NoAdmin(address)),
    }
}

/// Returns the TLS configuration for `address`. TLS is optional only on loopback.
fn tls_for_address(
    address: SocketAddr,
    options: &GatewayOptions,
    identity: &NodeIdentity,
) -> Result<Option<ClientTls>, ServeError> {
    if address.ip().is_loopback() && !options.tls {
        return Ok(None);
    }
    Ok(Some(ClientTls::new(identity)?))
}

async fn run_metrics_upkeep(recorder: metrics_exporter_prometheus::PrometheusHandle) {
    let mut ticks = tokio::time::interval(METRICS_UPKEEP_INTERVAL);
    loop {
        ticks.tick().await;
        recorder.run_upkeep();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::{ClusterId, NodeId};
    use crate::net::CertificateAuthority;

    #[test]
    fn a_public_address_requires_tls_and_an_admin() {
        let ca = CertificateAuthority::create(ClusterId::random()).unwrap();
        let identity = ca.issue(NodeId(1), &[]).unwrap();
        let (outside, inside) = ("0.0.0.0:0".parse().unwrap(), "127.0.0.1:0".parse().unwrap());
        let (plain, tls) =
            (GatewayOptions::default(), GatewayOptions { tls: true, ..Default::default() });
        assert!(tls_for_address(outside, &plain, &identity).unwrap().is_some());
        assert!(tls_for_address(inside, &plain, &identity).unwrap().is_none());
        assert!(tls_for_address(inside, &tls, &identity).unwrap().is_some());
        assert!(check_address(inside, false).is_ok() && check_address(outside, true).is_ok());
        let text = check_address(outside, false).unwrap_err().to_string();
        assert!(text.contains("0.0.0.0:0") && text.contains("admin_token_hash"), "{text}");
        let none = NodeIdentity { cert_pem: String::new(), ..identity };
        let text = tls_for_address(outside, &plain, &none).err().unwrap().to_string();
        assert!(text.contains("faasm cert"), "{text}");
    }
}
