//! The application handshake that follows TLS on a new connection. Both nodes send a hello on the
//! first stream, and each validates the other's. Since protocol version 13, the acceptor adds a
//! byte with its number of executors. The dialer then opens a data connection for each executor that
//! both have (`pairing.rs`), and confirms with their number. A node that rejects the other closes
//! the connection with the reason. Connections that only prove a new key are handled in `renew.rs`.

use std::fmt::Display;
use std::net::SocketAddr;
use std::time::Duration;

use faasm_config::HostPort;
use faasm_types::id::NodeId;
use faasm_wire::protocol::PROTOCOL_0_4;
use futures_util::future::try_join_all;
use quinn::crypto::rustls::HandshakeData;
use quinn::{Connecting, Connection, Incoming};
use tokio::time::timeout;

use crate::certificates::metadata::{CertName, PresentedCert};
use crate::error::HandshakeError;
use crate::handshake::hello::ConnectionSide;
use crate::handshake::hello_exchange::{
    HANDSHAKE_TIMEOUT, check_hello, interrupted, peer_certificate, read_hello, reject,
};
use crate::peers::message::EstablishedConnection;
use crate::plane::Plane;
use crate::shared::NetShared;
use crate::tls::config::{ALPN_ADDRESSES, ALPN_RENEW};
use crate::{discovery, handshake::pairing, handshake::renew};

/// The time limit for the whole handshake with a peer that responds. It takes several round trips,
/// and an overloaded node that started over sooner might never complete one.
const LINK_TIMEOUT: Duration = Duration::from_secs(8);

/// An incoming connection whose handshake failed.
#[derive(Debug)]
pub(crate) struct RejectedConnection {
    /// The peer, if it was identified by its certificate or guessed from its address.
    pub node: Option<NodeId>,
    pub reason: HandshakeError,
}

/// Connects to a peer and performs the handshake. If its name has several addresses, successive
/// attempts try them in turn.
pub(crate) async fn dial(
    shared: &NetShared,
    node: NodeId,
    address: &HostPort,
    attempt: u64,
) -> Result<EstablishedConnection, HandshakeError> {
    let found = shared.resolver.dialable(address).await?;
    let addr = found[attempt.saturating_sub(1) as usize % found.len()];
    let timed_out = |_| HandshakeError::DialTimedOut { peer: format!("{node} at {addr}") };
    let dialed = timeout(LINK_TIMEOUT, async {
        let mut connecting = connect(shared, Plane::Control, node, addr)?;
        timeout(HANDSHAKE_TIMEOUT, connecting.handshake_data())
            .await
            .map_err(timed_out)?
            .map_err(|error| HandshakeError::closed(node, error))?;
        let conn = connecting.await.map_err(|error| HandshakeError::closed(node, error))?;
        let result = handshake_as_dialer(shared, node, &conn).await;
        result.inspect_err(|_| shared.record_close_cause(node, conn.close_reason().as_ref()))
    });
    dialed.await.map_err(timed_out)?
}

fn connect(
    shared: &NetShared,
    plane: Plane,
    node: NodeId,
    addr: SocketAddr,
) -> Result<Connecting, HandshakeError> {
    let name = CertName { node, cluster: shared.cluster() }.to_string();
    shared
        .endpoint(plane)
        .connect_with(shared.tls_identity.dial_config(plane), addr, &name)
        .map_err(|error| HandshakeError::Connect { peer: format!("{node} at {addr}"), error })
}

/// Pairs the connections, provided that the peer presented the same certificate on all.
fn pair_connections(
    control: &Connection,
    data: Vec<Connection>,
    cert: PresentedCert,
) -> Result<Vec<Connection>, HandshakeError> {
    if data.iter().any(|data| peer_certificate(data).ok() != Some(cert)) {
        let reason =
            "the data connection presented a different certificate than the control connection";
        return Err(reject(control, reason));
    }
    Ok([vec![control.clone()], data].concat())
}

async fn handshake_as_dialer(
    shared: &NetShared,
    node: NodeId,
    conn: &Connection,
) -> Result<EstablishedConnection, HandshakeError> {
    let lost = |error: &dyn Display| interrupted(conn, node, error);
    let (mut send, mut recv) = conn.open_bi().await.map_err(|error| lost(&error))?;
    send.write_all(&shared.hello.encode()).await.map_err(|error| lost(&error))?;
    let peer_hello = read_hello(conn, &mut recv, &node).await?;
    let cert = check_hello(shared, conn, &peer_hello, ConnectionSide::Dialer(node))?;
    let offered = recv.read_to_end(1).await.map_err(|error| lost(&error))?;
    let count = offered.first().map_or(1, |count| usize::from(*count));
    let count = count.clamp(1, shared.executors.len());
    let mut data = Vec::new();
    for plane in (0..count).map(Plane::Data) {
        data.push(pairing::join(conn, connect(shared, plane, node, conn.remote_address())?));
    }
    let data = try_join_all(data).await.map_err(|error| lost(&error))?;
    let conns = pair_connections(conn, data, cert)?;
    send.write_all(&[count as u8]).await.map_err(|error| lost(&error))?;
    send.finish().map_err(|error| lost(&error))?;
    Ok(EstablishedConnection { conns, hello: peer_hello, cert })
}

/// Performs the handshake on an incoming connection. Returns `None` if the connection only proved a
/// new key or exchanged addresses, or is the data connection of another handshake.
pub(crate) async fn accept(
    shared: &NetShared,
    plane: Plane,
    incoming: Incoming,
) -> Result<Option<EstablishedConnection>, RejectedConnection> {
    let from = incoming.remote_address();
    // Until TLS has identified the peer, its address is the only hint.
    let by_addr = |reason| RejectedConnection { node: shared.peer_at(from), reason };
    let timed_out = |_| by_addr(HandshakeError::AcceptTimedOut(from));
    // An unauthenticated peer must not hold one of the limited handshakes for long.
    let conn = timeout(HANDSHAKE_TIMEOUT, incoming).await.map_err(timed_out)?;
    let conn = conn.map_err(|error| by_addr(HandshakeError::closed(from, error)))?;
    let accepted = timeout(LINK_TIMEOUT, async {
        if plane != Plane::Control {
            return shared.pairs.accept(conn, plane).await.map(|()| None).map_err(by_addr);
        }
        let cert = peer_certificate(&conn).map_err(|reason| by_addr(reject(&conn, reason)))?;
        let node = cert.name.node;
        let rejected = |reason| RejectedConnection { node: Some(node), reason };
        let data = conn.handshake_data().and_then(|any| any.downcast::<HandshakeData>().ok());
        let protocol = data.and_then(|data| data.protocol);
        if protocol.as_deref() == Some(ALPN_ADDRESSES) {
            discovery::accept_exchange(shared, &conn, node).await;
            return Ok(None);
        }
        if protocol.as_deref() == Some(ALPN_RENEW) {
            renew::accept_renewal(shared, &conn, node).await.map_err(rejected)?;
            return Ok(None);
        }
        let result = handshake_as_acceptor(shared, &conn, node).await;
        result
            .inspect_err(|_| shared.record_close_cause(node, conn.close_reason().as_ref()))
            .map(Some)
            .map_err(rejected)
    });
    accepted.await.map_err(timed_out)?
}

async fn handshake_as_acceptor(
    shared: &NetShared,
    conn: &Connection,
    node: NodeId,
) -> Result<EstablishedConnection, HandshakeError> {
    let lost = |error: &dyn Display| interrupted(conn, node, error);
    let (mut send, mut recv) = conn.accept_bi().await.map_err(|error| lost(&error))?;
    let peer_hello = read_hello(conn, &mut recv, &node).await?;
    let cert = check_hello(shared, conn, &peer_hello, ConnectionSide::Acceptor)?;
    let planes = (0..shared.executors.len()).map(Plane::Data);
    let data = planes.map(|plane| shared.pairs.register(conn, plane));
    let mut data = data.collect::<Result<Vec<_>, _>>()?;
    let mut response = shared.hello.encode();
    if shared.hello.negotiate(&peer_hello) >= Some(PROTOCOL_0_4) {
        response.push(data.len() as u8);
    }
    send.write_all(&response).await.map_err(|error| lost(&error))?;
    send.finish().map_err(|error| lost(&error))?;
    let mut count = [0];
    recv.read_exact(&mut count).await.map_err(|error| lost(&error))?;
    let count = usize::from(count[0]);
    if !(1..=data.len()).contains(&count) {
        return Err(lost(&"the peer did not confirm the handshake"));
    }
    data.truncate(count);
    let data = try_join_all(data).await.map_err(|error| lost(&error))?;
    let conns = pair_connections(conn, data, cert)?;
    Ok(EstablishedConnection { conns, hello: peer_hello, cert })
}
