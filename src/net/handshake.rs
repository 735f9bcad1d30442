//! The application handshake that follows TLS on a new connection. Both nodes send a hello on the
//! first stream, and each validates the other's. The dialer then opens the data connection
//! (`pairing.rs`) and confirms. A node that rejects the other closes the connection with the
//! reason. Connections that only prove a new key are handled in `renew.rs`.

use std::fmt::Display;
use std::net::SocketAddr;

use quinn::{Connecting, Connection, Incoming, RecvStream, SendStream};

use crate::id::NodeId;
use crate::net::certificate_metadata::CertName;
use crate::net::certificate_metadata::ShownStamp;
use crate::net::error::describe;
use crate::net::hello::ConnectionSide;
use crate::net::hello_exchange::{TIMEOUT, certificate, check, lost, read_hello, refuse};
use crate::net::peer_message::EstablishedConnection;
use crate::net::plane::Plane;
use crate::net::shared::NetShared;
use crate::net::{pairing, renew};

/// The byte with which the dialer confirms the handshake.
const READY: u8 = 1;

/// An incoming connection whose handshake failed.
#[derive(Debug)]
pub(super) struct RejectedConnection {
    /// The peer, if it was identified by its certificate or guessed from its address.
    pub node: Option<NodeId>,
    pub why: String,
}

/// Connects to a peer and performs the handshake.
pub(super) async fn dial(
    shared: &NetShared,
    node: NodeId,
    addr: SocketAddr,
) -> Result<EstablishedConnection, String> {
    let dialed = tokio::time::timeout(TIMEOUT, async {
        let connecting = connect(shared, Plane::Control, node, addr)?;
        let conn = connecting.await.map_err(|error| describe(node, &error))?;
        let greeted = greet(shared, node, &conn).await;
        greeted.inspect_err(|_| shared.hear_end(node, conn.close_reason().as_ref()))
    });
    dialed.await.unwrap_or_else(|_| Err(format!("timed out connecting to {node} at {addr}")))
}

fn connect(
    shared: &NetShared,
    plane: Plane,
    node: NodeId,
    addr: SocketAddr,
) -> Result<Connecting, String> {
    let name = CertName { node, cluster: shared.cluster() }.to_string();
    shared
        .endpoint(plane)
        .connect_with(shared.tls_identity.dial(plane), addr, &name)
        .map_err(|error| format!("failed to connect to {node} at {addr}: {error}"))
}

/// Pairs the two connections, provided that the peer presented the same certificate on both.
fn paired(
    control: &Connection,
    data: Connection,
    shown: ShownStamp,
) -> Result<[Connection; 2], String> {
    if certificate(&data) != Ok(shown) {
        return Err(refuse(
            control,
            "the data connection presented a different certificate than the control connection"
                .to_owned(),
        ));
    }
    Ok([control.clone(), data])
}

async fn greet(
    shared: &NetShared,
    node: NodeId,
    conn: &Connection,
) -> Result<EstablishedConnection, String> {
    let lost = |error: &dyn Display| lost(conn, node, error);
    let (mut send, mut recv) = conn.open_bi().await.map_err(|error| lost(&error))?;
    send.write_all(&shared.hello.encode()).await.map_err(|error| lost(&error))?;
    let theirs = read_hello(conn, &mut recv, &node).await?;
    let shown = check(shared, conn, &theirs, ConnectionSide::Dials(node))?;
    let data = connect(shared, Plane::Data, node, conn.remote_address())?;
    let data = pairing::join(conn, data).await.map_err(|error| lost(&error))?;
    let conns = paired(conn, data, shown)?;
    send.write_all(&[READY]).await.map_err(|error| lost(&error))?;
    send.finish().map_err(|error| lost(&error))?;
    Ok(EstablishedConnection { conns, hello: theirs, shown })
}

/// Performs the handshake on an incoming connection. Returns `None` if the connection only proved a
/// new key, or is the data connection of another handshake.
pub(super) async fn accept(
    shared: &NetShared,
    plane: Plane,
    incoming: Incoming,
) -> Result<Option<EstablishedConnection>, RejectedConnection> {
    let from = incoming.remote_address();
    // Until TLS has identified the peer, its address is the only hint.
    let by_addr = |why| RejectedConnection { node: shared.peer_at(from), why };
    let accepted = tokio::time::timeout(TIMEOUT, async {
        if plane == Plane::Data {
            return shared.pairs.accept(incoming).await.map(|()| None).map_err(by_addr);
        }
        let conn = incoming.await.map_err(|error| by_addr(describe(from, &error)))?;
        let shown = certificate(&conn).map_err(|why| by_addr(refuse(&conn, why)))?;
        let node = shown.name.node;
        let rejected = |why| RejectedConnection { node: Some(node), why };
        if renew::is_renewal(&conn) {
            renew::answer(shared, &conn, node).await.map_err(rejected)?;
            return Ok(None);
        }
        let answered = answer(shared, &conn, node).await;
        answered
            .inspect_err(|_| shared.hear_end(node, conn.close_reason().as_ref()))
            .map(Some)
            .map_err(rejected)
    });
    accepted.await.unwrap_or_else(|_| Err(by_addr(format!("the handshake with {from} timed out"))))
}

async fn answer(
    shared: &NetShared,
    conn: &Connection,
    node: NodeId,
) -> Result<EstablishedConnection, String> {
    let lost = |error: &dyn Display| lost(conn, node, error);
    let (mut send, mut recv) = conn.accept_bi().await.map_err(|error| lost(&error))?;
    let theirs = read_hello(conn, &mut recv, &node).await?;
    let shown = check(shared, conn, &theirs, ConnectionSide::Accepts)?;
    let data = shared.pairs.expect(conn)?;
    send.write_all(&shared.hello.encode()).await.map_err(|error| lost(&error))?;
    confirmed(&mut send, &mut recv).await.map_err(|error| lost(&error))?;
    let conns = paired(conn, data.await.map_err(|error| lost(&error))?, shown)?;
    Ok(EstablishedConnection { conns, hello: theirs, shown })
}

async fn confirmed(send: &mut SendStream, recv: &mut RecvStream) -> Result<(), String> {
    send.finish().map_err(|error| error.to_string())?;
    let mut ready = [0];
    recv.read_exact(&mut ready).await.map_err(|error| error.to_string())?;
    if ready == [READY] { Ok(()) } else { Err("the peer did not confirm the handshake".to_owned()) }
}
