//! The gateway: the HTTP API of a node, the same through any node.
//!
//! The table in [`routes`] has all requests and who may use them; [`access`] enforces that, and
//! [`openapi`] describes each. [`page`] is a client of these requests, for browsers. Off loopback
//! everything is HTTPS, and every request for data needs a token.
//!
//! An error is answered as `{"error":{"code","detail","call"}}`; [`error`] has the table of codes
//! and statuses. A request passes the [`server`] (connections, [`tls`]), the [`middleware`] (size
//! of its head, whose it is, admission for the node and by [`user_limits`] for its user), its
//! route, and a pure function that reads it. The JSON of answers is in [`api`](crate::api).
//!
//! A client that goes away cancels its synchronous call: hyper drops the request's future, and with
//! it the future of the call, which is awaited in the handler and never spawned.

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

/// How often the samples of histograms are summed when nobody asks for them.
const UPKEEP: Duration = Duration::from_secs(5);

/// Why the API could not be served.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// Nobody could show a token.
    #[error(
        "HTTP address {0} is not on loopback, where every request needs a token, and this new \
         cluster has no admin: put `admin_token_hash`, as `faasm cert init` prints it, into the \
         cluster file, or use 127.0.0.1 or [::1]"
    )]
    NoAdmin(SocketAddr),
    /// The node's certificate is of no use.
    #[error(transparent)]
    Certificate(#[from] UnusableIdentity),
    /// The address cannot be listened on.
    #[error("HTTP address {0} cannot be listened on: {1}; is it taken by another node?")]
    Listen(SocketAddr, std::io::Error),
}

/// What the API is served with.
pub struct GatewaySetup {
    /// Where to listen; off loopback with TLS and tokens only.
    pub address: SocketAddr,
    /// The node.
    pub handles: NodeHandles,
    /// Settings.
    pub options: GatewayOptions,
    /// The node's certificate.
    pub identity: NodeIdentity,
}

/// The API of a node, being served.
pub struct GatewayServer {
    server: HttpServer,
    tls: Option<ClientTls>,
    tasks: [JoinHandle<()>; 2],
}

impl GatewayServer {
    /// Where it listens; port 0 is resolved.
    pub fn local_addr(&self) -> SocketAddr {
        self.server.local_addr()
    }

    /// Shows clients another certificate from now on, if it speaks TLS; open connections stay.
    pub fn set_identity(&self, identity: &NodeIdentity) -> Result<(), UnusableIdentity> {
        self.tls.as_ref().map_or(Ok(()), |tls| tls.set_identity(identity))
    }

    /// The same, for a task of its own; none without TLS.
    pub fn tls(&self) -> Option<ClientTls> {
        self.tls.clone()
    }

    /// It will stop soon: clients are told that their connections close.
    pub fn begin_to_stop(&self) {
        self.server.begin_to_stop();
    }

    /// Stops: nothing new is accepted, requests under way get `grace` to end.
    pub async fn stop(self, grace: Duration) {
        self.server.stop(grace).await;
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}

/// Serves the API.
pub async fn serve(setup: GatewaySetup) -> Result<GatewayServer, ServeError> {
    let GatewaySetup { address, handles, options, identity } = setup;
    let loopback = address.ip().is_loopback();
    let tls = protection(address, &options, &identity)?;
    let listener =
        TcpListener::bind(address).await.map_err(|error| ServeError::Listen(address, error))?;
    let recorder = telemetry::init_metrics();
    metrics::describe();
    let control = handles.net.runtime().clone();
    let upkeep = control.spawn(keep_up(recorder.clone()));
    let (users, calls) = (handles.consensus.watch_users(), handles.call_service());
    let copies = handles.state.local().clone();
    let consensus = handles.consensus.clone();
    let directory = UserDirectory::new(users.clone(), loopback)
        .allowing_hosts(options.allowed_hosts.clone())
        .knowing(move || consensus.session_is_live());
    let directory = Arc::new(directory);
    let bounds =
        ConnectionLimits { all: options.connections, address: options.address_connections() };
    let router =
        routes::router(GatewayState::new(handles, options.clone(), recorder, directory.clone()));
    let front = AdmittedRoutes::new(router, directory, &options);
    let leavers = control.spawn(user_removal::follow(users, front.clone(), calls, copies));
    let limits = (bounds, ConnectionTimeouts::default());
    let server = HttpServer::start(listener, front, limits, tls.clone(), control)
        .map_err(|error| ServeError::Listen(address, error))?;
    Ok(GatewayServer { server, tls, tasks: [upkeep, leavers] })
}

/// Whether a node may serve on `address`: off loopback only where somebody has a token.
/// `has_admin`: the cluster has an admin, or gets one when it is founded.
pub fn check(address: SocketAddr, has_admin: bool) -> Result<(), ServeError> {
    match has_admin || address.ip().is_loopback() {
        true => Ok(()),
        false => Err(ServeError::NoAdmin(address)),
    }
}

/// What protects an address: nothing on loopback unless it is asked for, else TLS.
fn protection(
    address: SocketAddr,
    options: &GatewayOptions,
    identity: &NodeIdentity,
) -> Result<Option<ClientTls>, ServeError> {
    if address.ip().is_loopback() && !options.tls {
        return Ok(None);
    }
    Ok(Some(ClientTls::new(identity)?))
}

async fn keep_up(recorder: metrics_exporter_prometheus::PrometheusHandle) {
    let mut ticks = tokio::time::interval(UPKEEP);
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
    fn off_loopback_there_is_tls_and_an_admin_or_no_gateway() {
        let ca = CertificateAuthority::create(ClusterId::random()).unwrap();
        let identity = ca.issue(NodeId(1), &[]).unwrap();
        let (outside, inside) = ("0.0.0.0:0".parse().unwrap(), "127.0.0.1:0".parse().unwrap());
        let (plain, tls) =
            (GatewayOptions::default(), GatewayOptions { tls: true, ..Default::default() });
        assert!(protection(outside, &plain, &identity).unwrap().is_some());
        assert!(protection(inside, &plain, &identity).unwrap().is_none());
        assert!(protection(inside, &tls, &identity).unwrap().is_some());
        assert!(check(inside, false).is_ok() && check(outside, true).is_ok());
        let text = check(outside, false).unwrap_err().to_string();
        assert!(text.contains("0.0.0.0:0") && text.contains("admin_token_hash"), "{text}");
        let none = NodeIdentity { cert_pem: String::new(), ..identity };
        let text = protection(outside, &plain, &none).err().unwrap().to_string();
        assert!(text.contains("faasm cert"), "{text}");
    }
}
