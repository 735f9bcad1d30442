//! One exchange of addresses, on a connection of its own. Each side sends its hello and its
//! records, the dialer first, on the connection's only stream.

use std::fmt::Display;
use std::net::SocketAddr;
use std::sync::Arc;

use faasm_types::id::NodeId;
use faasm_wire::net::addresses::{AddressRecord, MAX_RECORDS_BYTES};
use quinn::{Connection, RecvStream, SendStream, VarInt};

use crate::error::HandshakeError;
use crate::handshake::hello::ConnectionSide;
use crate::handshake::hello_exchange::{
    HANDSHAKE_TIMEOUT, check_hello, interrupted, peer_certificate, read_hello, reject,
};
use crate::peers::core::PeerEvent;
use crate::peers::message::PeerMsg;
use crate::plane::Plane;
use crate::shared::NetShared;

/// TLS needs a server name, but the dialer does not know which node will answer.
const ANY_MEMBER: &str = "member.faasm";

/// Exchanges addresses with the member that listens at `addr`, if there is one.
pub(super) async fn dial(shared: Arc<NetShared>, addr: SocketAddr) -> Result<(), HandshakeError> {
    let exchanged = tokio::time::timeout(HANDSHAKE_TIMEOUT, async {
        let connecting = shared
            .endpoint(Plane::Control)
            .connect_with(shared.tls_identity.exchange_config(), addr, ANY_MEMBER)
            .map_err(|error| HandshakeError::Connect { peer: addr.to_string(), error })?;
        let conn = connecting.await.map_err(|error| HandshakeError::closed(addr, error))?;
        let node = peer_certificate(&conn)?.name.node;
        // A name that all nodes share also leads to this one.
        if node != shared.me() {
            let result = exchange_as_dialer(&shared, &conn, node).await;
            result
                .inspect_err(|_| shared.record_close_cause(node, conn.close_reason().as_ref()))?;
        }
        conn.close(VarInt::from_u32(0), b"");
        Ok(())
    });
    exchanged.await.map_err(|_| HandshakeError::DialTimedOut { peer: addr.to_string() })?
}

async fn exchange_as_dialer(
    shared: &NetShared,
    conn: &Connection,
    node: NodeId,
) -> Result<(), HandshakeError> {
    let (mut send, mut recv) =
        conn.open_bi().await.map_err(|error| HandshakeError::closed(node, error))?;
    send_records(shared, conn, &mut send, node).await?;
    receive_records(shared, conn, &mut recv, node, ConnectionSide::Dialer(node)).await
}

/// Answers an exchange. Only the dialer reports a failure, which says nothing about the link.
pub(crate) async fn accept_exchange(shared: &NetShared, conn: &Connection, node: NodeId) {
    let answered = async {
        let (mut send, mut recv) =
            conn.accept_bi().await.map_err(|error| HandshakeError::closed(node, error))?;
        receive_records(shared, conn, &mut recv, node, ConnectionSide::ExchangeAcceptor).await?;
        send_records(shared, conn, &mut send, node).await
    };
    match answered.await {
        // The dialer closes the connection after it has read the answer.
        Ok(()) => drop(conn.closed().await),
        Err(reason) => tracing::debug!(peer = %node, %reason, "failed to exchange addresses"),
    }
}

async fn send_records(
    shared: &NetShared,
    conn: &Connection,
    send: &mut SendStream,
    node: NodeId,
) -> Result<(), HandshakeError> {
    let lost = |error: &dyn Display| interrupted(conn, node, error);
    let mut message = shared.hello.encode();
    let records = shared.addresses.lock().records();
    serde_json::to_writer(&mut message, &records).map_err(|error| lost(&error))?;
    send.write_all(&message).await.map_err(|error| lost(&error))?;
    send.finish().map_err(|error| lost(&error))
}

async fn receive_records(
    shared: &NetShared,
    conn: &Connection,
    recv: &mut RecvStream,
    node: NodeId,
    side: ConnectionSide,
) -> Result<(), HandshakeError> {
    let hello = read_hello(conn, recv, &node).await?;
    check_hello(shared, conn, &hello, side)?;
    let bytes = recv.read_to_end(MAX_RECORDS_BYTES).await;
    let bytes = bytes.map_err(|error| interrupted(conn, node, &error))?;
    let records: Vec<AddressRecord> = serde_json::from_slice(&bytes)
        .map_err(|error| reject(conn, format!("{node} sent malformed addresses: {error}")))?;
    for record in records {
        // Keeping only the records of peers bounds their number.
        let Some(slot) = shared.slot(NodeId(record.node)) else { continue };
        let before = shared.address_of(&slot);
        shared.addresses.lock().learn(&record);
        let address = shared.address_of(&slot);
        if address != before {
            tracing::info!(peer = %slot.node, %address, "learned the peer's new address");
            slot.notify(PeerMsg::Event(PeerEvent::AddressChanged));
        }
    }
    Ok(())
}
