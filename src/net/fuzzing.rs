//! Entry points for tests that send malformed input to a connection. Not part of the API.

use std::error::Error;
use std::net::UdpSocket;
use std::sync::Arc;

use bytes::Bytes;
use quinn::{ClientConfig, Connection, Endpoint, EndpointConfig, TokioRuntime};

use crate::handshake::pairing;
use crate::messages::frame::{self, FrameDecoder, FrameKind};
use crate::plane::Plane;
use crate::transport::RandomIds;

/// Dials, over loopback, the data connection for `control`, which has exchanged hellos.
pub async fn data_connection(
    control: &Connection,
    mut config: ClientConfig,
    name: &str,
) -> Option<Connection> {
    let mut ids = EndpointConfig::default();
    ids.cid_generator(|| Box::new(RandomIds(Plane::Data(0))));
    config.initial_dst_cid_provider(Arc::new(|| Plane::Data(0).connection_id()));
    let socket = UdpSocket::bind("127.0.0.1:0").ok()?;
    let endpoint = Endpoint::new(ids, None, socket, Arc::new(TokioRuntime)).ok()?;
    let data = endpoint.connect_with(config, control.remote_address(), name).ok()?;
    pairing::join(control, data).await.ok()
}

/// Encodes a frame of `kind` 1 to 4. Returns `None` if the head or the body is too large.
pub fn frame(kind: u8, id: u64, head: &[u8], body: &[u8]) -> Option<Vec<u8>> {
    let kind = match kind {
        1 => FrameKind::Message,
        2 => FrameKind::Request,
        3 => FrameKind::Reply,
        _ => FrameKind::Failure,
    };
    let header = frame::encode_header(kind, id, head.len(), body.len()).ok()?;
    Some([&header[..], head, body].concat())
}

/// Decodes a stream that arrives in chunks of `step` bytes, and calls `on_frame` with the kind,
/// head and body of each frame.
pub fn frames<E: Into<Box<dyn Error>>>(
    bytes: &[u8],
    step: usize,
    mut on_frame: impl FnMut(u8, &[u8], Bytes) -> Result<(), E>,
) -> Result<(), Box<dyn Error>> {
    let mut decoder = FrameDecoder::new();
    for chunk in bytes.chunks(step.max(1)) {
        let mut chunk = Bytes::copy_from_slice(chunk);
        while let Some(frame) = decoder.next(&mut chunk)? {
            on_frame(frame.kind as u8, frame.head, frame.body).map_err(Into::into)?;
        }
    }
    match decoder.is_between_frames() {
        true => Ok(()),
        false => Err("the stream ended in the middle of a frame".into()),
    }
}
