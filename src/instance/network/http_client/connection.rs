//! One HTTP/1.1 connection. It has no task of its own: the request that uses it also polls it.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Instant;

use hyper::body::Incoming;
use hyper::client::conn::{TrySendError, http1};
use hyper_util::rt::TokioIo;

use super::buffers::{BUFFER_SIZE, UploadBody};
use super::request::{MAX_HEAD_SIZE, MAX_HEADERS};
use super::transport::{DuplexStream, HttpTransport};

type RequestMessage = http::Request<UploadBody>;

/// What the network rules need to know about a server.
#[derive(Debug, Clone, Copy)]
pub struct ServerAddress {
    pub address: SocketAddr,
    /// Whether the address belongs to this machine.
    pub is_local: bool,
}

pub struct HttpConnection {
    pub server: ServerAddress,
    pub opened: Instant,
    sender: http1::SendRequest<UploadBody>,
    /// `None` once the connection has closed.
    driver: Option<http1::Connection<TokioIo<HttpTransport>, UploadBody>>,
    is_flushed: Arc<AtomicBool>,
}

impl HttpConnection {
    pub async fn new(
        stream: Box<dyn DuplexStream>,
        server: ServerAddress,
    ) -> hyper::Result<Box<Self>> {
        let is_flushed = Arc::new(AtomicBool::new(true));
        let transport = TokioIo::new(HttpTransport { stream, is_flushed: is_flushed.clone() });
        let (sender, driver) = http1::Builder::new()
            // Some servers compare header names case-sensitively.
            .title_case_headers(true)
            .allow_obsolete_multiline_headers_in_responses(true)
            .allow_spaces_after_header_name_in_responses(true)
            .max_headers(MAX_HEADERS)
            .max_header_size(MAX_HEAD_SIZE)
            .max_buf_size(BUFFER_SIZE)
            .handshake(transport)
            .await?;
        let (opened, driver) = (Instant::now(), Some(driver));
        Ok(Box::new(Self { server, opened, sender, driver, is_flushed }))
    }

    /// Sends a request and waits for the head of its response. The error contains the request if
    /// none of it was sent.
    pub async fn send(
        &mut self,
        message: RequestMessage,
    ) -> Result<http::Response<Incoming>, Box<TrySendError<RequestMessage>>> {
        let response = self.sender.try_send_request(message);
        self.drive(response).await.map_err(Box::new)
    }

    /// Performs the connection's I/O until `future` completes.
    pub async fn drive<T>(&mut self, future: impl Future<Output = T>) -> T {
        let mut future = pin!(future);
        poll_fn(|context| {
            self.poll_io(context);
            future.as_mut().poll(context)
        })
        .await
    }

    /// Waits until the connection is idle or closed.
    pub async fn settle(&mut self) {
        poll_fn(|context| {
            self.poll_io(context);
            if self.driver.is_none() || self.is_idle() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    /// Whether the connection can take another request.
    pub fn is_idle(&self) -> bool {
        self.driver.is_some() && self.sender.is_ready() && self.is_flushed.load(Ordering::Relaxed)
    }

    /// Like [`Self::is_idle`], but first reads what has arrived, such as the end of the stream.
    pub fn probe(&mut self) -> bool {
        self.poll_io(&mut Context::from_waker(Waker::noop()));
        self.is_idle()
    }

    fn poll_io(&mut self, context: &mut Context<'_>) {
        // hyper delivers an error to the response or body that it affects.
        if self.driver.as_mut().is_some_and(|driver| Pin::new(driver).poll(context).is_ready()) {
            self.driver = None;
        }
    }
}
