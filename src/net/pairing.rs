//! Gives a control connection its data connection. The dialer makes it during the hello, and sends
//! on it a secret of the control connection. Each end must show the same certificate on both.

use std::collections::HashMap;

use parking_lot::Mutex;
use quinn::{Connecting, Connection, Incoming};
use tokio::sync::oneshot;

use crate::net::error::describe;

/// What the secret is derived for.
const LABEL: &[u8] = b"faasm data connection";

/// Known only to the two ends of a control connection.
type PairingSecret = [u8; 32];

fn secret(control: &Connection) -> Result<PairingSecret, String> {
    let mut secret = PairingSecret::default();
    let exported = control.export_keying_material(&mut secret, LABEL, &[]);
    exported.map(|()| secret).map_err(|_| "the connection has no secret to show".to_owned())
}

/// Completes a data connection that is being dialed for `control`.
pub(super) async fn join(control: &Connection, data: Connecting) -> Result<Connection, String> {
    let lost = |error| describe(control.remote_address(), &error);
    let data = data.await.map_err(lost)?;
    let (mut send, _) = data.open_bi().await.map_err(lost)?;
    send.write_all(&secret(control)?).await.map_err(|error| error.to_string())?;
    Ok(data)
}

/// The hellos that wait for their data connection; at most as many as there are handshakes.
#[derive(Default)]
pub(super) struct PendingPairs(Mutex<HashMap<PairingSecret, oneshot::Sender<Connection>>>);

impl PendingPairs {
    /// The data connection of `control` will come out of the receiver.
    pub(super) fn expect(
        &self,
        control: &Connection,
    ) -> Result<oneshot::Receiver<Connection>, String> {
        let (sender, receiver) = oneshot::channel();
        let mut pending = self.0.lock();
        pending.retain(|_, hello| !hello.is_closed());
        pending.insert(secret(control)?, sender);
        Ok(receiver)
    }

    /// Takes a data connection to the hello that waits for it.
    pub(super) async fn accept(&self, incoming: Incoming) -> Result<(), String> {
        let from = incoming.remote_address();
        let data = incoming.await.map_err(|error| describe(from, &error))?;
        let (_, mut recv) = data.accept_bi().await.map_err(|error| describe(from, &error))?;
        let mut secret = PairingSecret::default();
        recv.read_exact(&mut secret).await.map_err(|error| error.to_string())?;
        let hello = self.0.lock().remove(&secret);
        let taken = hello.and_then(|hello| hello.send(data).ok());
        taken.ok_or_else(|| "no hello waits for this data connection".to_owned())
    }
}
