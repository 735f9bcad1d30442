//! Pairs data connections with their control connection. The dialer opens them during the
//! handshake, and sends on each a secret exported from the control connection's TLS session. A node
//! must present the same certificate on all of them.

use std::collections::HashMap;

use parking_lot::Mutex;
use quinn::{Connecting, Connection};
use tokio::sync::oneshot;

use crate::error::HandshakeError;
use crate::plane::Plane;

/// The TLS exporter label of the secret.
const LABEL: &[u8] = b"faasm data connection";

/// Known only to the two ends of a control connection.
type PairingSecret = [u8; 32];

fn export_secret(control: &Connection) -> Result<PairingSecret, HandshakeError> {
    let mut secret = PairingSecret::default();
    let exported = control.export_keying_material(&mut secret, LABEL, &[]);
    exported.map_err(|_| HandshakeError::KeyExport)?;
    Ok(secret)
}

/// Finishes dialing the data connection for `control`, and sends the pairing secret on it.
pub(crate) async fn join(
    control: &Connection,
    data: Connecting,
) -> Result<Connection, HandshakeError> {
    let lost = |error| HandshakeError::closed(control.remote_address(), error);
    let data = data.await.map_err(lost)?;
    let (mut send, _) = data.open_bi().await.map_err(lost)?;
    send.write_all(&export_secret(control)?).await?;
    Ok(data)
}

/// The handshakes that are waiting for their data connection. The limit on concurrent handshakes
/// bounds their number.
#[derive(Default)]
pub(crate) struct PendingPairs(Mutex<HashMap<(PairingSecret, Plane), oneshot::Sender<Connection>>>);

impl PendingPairs {
    /// Registers a handshake. The receiver yields the data connection for `control` on `plane`.
    pub(crate) fn register(
        &self,
        control: &Connection,
        plane: Plane,
    ) -> Result<oneshot::Receiver<Connection>, HandshakeError> {
        let (sender, receiver) = oneshot::channel();
        let mut pending = self.0.lock();
        pending.retain(|_, waiter| !waiter.is_closed());
        pending.insert((export_secret(control)?, plane), sender);
        Ok(receiver)
    }

    /// Passes an accepted data connection to the handshake that is waiting for it.
    pub(crate) async fn accept(
        &self,
        data: Connection,
        plane: Plane,
    ) -> Result<(), HandshakeError> {
        let from = data.remote_address();
        let (_, mut recv) =
            data.accept_bi().await.map_err(|error| HandshakeError::closed(from, error))?;
        let mut secret = PairingSecret::default();
        recv.read_exact(&mut secret).await?;
        let waiter = self.0.lock().remove(&(secret, plane));
        let delivered = waiter.and_then(|waiter| waiter.send(data).ok());
        delivered.ok_or(HandshakeError::Unpaired)
    }
}
