//! Opens the connections to nodes. Unlike ureq's own connector, it can ask for the cluster's
//! certificate with ALPN, and it marks every failure as one after which nothing was sent.

use std::fmt;
use std::io::{Read, Write};
use std::sync::Arc;

use rustls::{ClientConnection, StreamOwned};
use rustls_pki_types::ServerName;
use ureq::config::Config;
use ureq::unversioned::resolver::{DefaultResolver, ResolvedSocketAddrs, Resolver};
use ureq::unversioned::transport::{
    Buffers, ConnectionDetails, Connector, LazyBuffers, NextTimeout, TcpConnector, Transport,
    TransportAdapter,
};

use crate::connection::tls::NodeVerifier;

/// A failure to resolve a name, to connect or to complete the TLS handshake.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct ConnectError(ureq::Error);

fn before_request(error: ureq::Error) -> ureq::Error {
    ureq::Error::Other(Box::new(ConnectError(error)))
}

/// The cause of `error` if it occurred before any part of the request was sent.
pub fn connect_error(error: &ureq::Error) -> Option<&ureq::Error> {
    let ureq::Error::Other(other) = error else { return None };
    other.downcast_ref::<ConnectError>().map(|ConnectError(cause)| cause)
}

#[derive(Debug)]
pub struct NodeResolver;

impl Resolver for NodeResolver {
    fn resolve(
        &self,
        uri: &http::Uri,
        config: &Config,
        timeout: NextTimeout,
    ) -> Result<ResolvedSocketAddrs, ureq::Error> {
        DefaultResolver::default().resolve(uri, config, timeout).map_err(before_request)
    }
}

#[derive(Debug)]
pub struct NodeConnector(pub Arc<NodeVerifier>);

impl Connector for NodeConnector {
    type Out = Box<dyn Transport>;

    fn connect(
        &self,
        details: &ConnectionDetails<'_>,
        _: Option<()>,
    ) -> Result<Option<Self::Out>, ureq::Error> {
        self.open(details).map(Some).map_err(before_request)
    }
}

impl NodeConnector {
    fn open(&self, details: &ConnectionDetails<'_>) -> Result<Box<dyn Transport>, ureq::Error> {
        let tcp = TcpConnector::default().connect(details, None::<()>)?;
        let tcp: Box<dyn Transport> = Box::new(tcp.ok_or(ureq::Error::ConnectionFailed)?);
        if !details.needs_tls() {
            return Ok(tcp);
        }
        let host = details.uri.host().unwrap_or_default().trim_matches(['[', ']']);
        let name = ServerName::try_from(host.to_owned())
            .map_err(|_| ureq::Error::Tls("the host is not a valid DNS name or IP address"))?;
        let mut session = ClientConnection::new(self.0.client_config(), name)?;
        let mut socket = TransportAdapter::new(tcp, details.current_time.clone());
        socket.set_timeout(details.timeout);
        while session.is_handshaking() {
            session.complete_io(&mut socket)?;
        }
        let config = details.config;
        Ok(Box::new(TlsTransport {
            stream: StreamOwned::new(session, socket),
            buffers: LazyBuffers::new(config.input_buffer_size(), config.output_buffer_size()),
        }))
    }
}

struct TlsTransport {
    stream: StreamOwned<ClientConnection, TransportAdapter>,
    buffers: LazyBuffers,
}

impl fmt::Debug for TlsTransport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsTransport").finish_non_exhaustive()
    }
}

impl Transport for TlsTransport {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, len: usize, timeout: NextTimeout) -> Result<(), ureq::Error> {
        self.stream.sock.set_timeout(timeout);
        Ok(self.stream.write_all(&self.buffers.output()[..len])?)
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, ureq::Error> {
        self.stream.sock.set_timeout(timeout);
        let len = self.stream.read(self.buffers.input_append_buf())?;
        self.buffers.input_appended(len);
        Ok(len > 0)
    }

    fn is_open(&mut self) -> bool {
        self.stream.sock.get_mut().is_open()
    }

    fn is_tls(&self) -> bool {
        true
    }
}
