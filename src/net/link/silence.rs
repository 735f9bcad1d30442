//! Detects a silent peer within `net.silence`.
//!
//! QUIC's idle timeout alone can take much longer, because it is at least three probe timeouts
//! (RFC 9000, section 10.1). Those are seconds if the handshake began while the peer was paused.

use std::time::Duration;

use faasm_config::NetOptions;
use quinn::Connection;

/// Completes once the connection has received no packet for `options.silence`. Only completed
/// intervals count, so that a pause of this node is not mistaken for the silence of its peer.
pub(super) async fn wait_for_silence(connection: &Connection, options: &NetOptions) {
    let received = || connection.stats().udp_rx.datagrams;
    let mut last = received();
    let mut silent_for = Duration::ZERO;
    while silent_for < options.silence {
        tokio::time::sleep(options.keep_alive).await;
        let now = received();
        silent_for = if now == last { silent_for + options.keep_alive } else { Duration::ZERO };
        last = now;
    }
}
