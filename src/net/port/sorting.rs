//! Forwards packets that arrive on another plane's socket. Generic receive offload may coalesce
//! packets from one sender before the kernel selects a socket, so the first packet determines the
//! socket for all of them.

use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use crossbeam_queue::ArrayQueue;
use futures_util::task::AtomicWaker;
use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, UdpPoller};

use crate::plane::{LONG_HEADER, Plane, SHORT_HEADER_ID_OFFSET};

/// The maximum number of forwarded packets queued for a plane. Further ones are dropped, as by a
/// full socket buffer.
const MAX_STRAYS: usize = 256;

/// Packets for one plane that arrived on another plane's socket.
#[derive(Debug)]
struct StrayPackets {
    packets: ArrayQueue<(RecvMeta, Vec<u8>)>,
    reader: AtomicWaker,
}

/// A socket that receives all packets of its plane, and no others.
#[derive(Debug)]
pub struct SortingSocket {
    plane: Plane,
    socket: Arc<dyn AsyncUdpSocket>,
    strays: Arc<[StrayPackets]>,
}

impl SortingSocket {
    /// Wraps the sockets of a port, given in the order of [`Plane::all`].
    pub fn wrap_all(sockets: Vec<Arc<dyn AsyncUdpSocket>>) -> Vec<Arc<Self>> {
        let queue =
            |_| StrayPackets { packets: ArrayQueue::new(MAX_STRAYS), reader: AtomicWaker::new() };
        let strays: Arc<[_]> = (0..sockets.len()).map(queue).collect();
        Plane::all(sockets.len() - 1)
            .zip(sockets)
            .map(|(plane, socket)| Arc::new(Self { plane, socket, strays: Arc::clone(&strays) }))
            .collect()
    }

    fn plane_of(&self, packet: &[u8]) -> Plane {
        Plane::of_packet(packet, self.strays.len() - 1)
    }

    /// Removes the other planes' packets from a buffer and forwards them. Only the last packet in a
    /// buffer can be shorter than the stride, so the stride stays valid for the remaining ones.
    fn sort(&self, buffer: &mut [u8], meta: &mut RecvMeta) {
        let stride = meta.stride.max(1);
        let mut kept = 0;
        for start in (0..meta.len).step_by(stride) {
            let packet = start..meta.len.min(start + stride);
            let len = packet.len();
            let plane = self.plane_of(&buffer[packet.clone()]);
            if plane == self.plane {
                if kept < start {
                    buffer.copy_within(packet, kept);
                }
                kept += len;
            } else {
                let strays = &self.strays[plane.index()];
                let _ = strays.packets.push((*meta, buffer[packet].to_vec()));
                strays.reader.wake();
            }
        }
        meta.len = kept;
    }
}

impl AsyncUdpSocket for SortingSocket {
    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        metas: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let strays = &self.strays[self.plane.index()];
        strays.reader.register(cx.waker());
        if let Some((meta, packet)) = strays.packets.pop() {
            let len = packet.len().min(buffers[0].len());
            buffers[0][..len].copy_from_slice(&packet[..len]);
            metas[0] = RecvMeta { len, stride: len, ..meta };
            return Poll::Ready(Ok(1));
        }
        let count = ready!(self.socket.poll_recv(cx, buffers, metas))?;
        for (buffer, meta) in buffers.iter_mut().zip(metas).take(count) {
            self.sort(buffer, meta);
        }
        Poll::Ready(Ok(count))
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        let short = transmit.contents.first().is_some_and(|first| first & LONG_HEADER == 0);
        let is_untagged = short && self.plane_of(transmit.contents) != self.plane;
        let Some(tag) = self.plane.tag().filter(|_| is_untagged) else {
            return self.socket.try_send(transmit);
        };
        // A stateless reset has random bytes in place of a connection id, and only its trailing
        // token matters (RFC 9000, section 10.3). Tag it, so that it reaches the peer's data plane.
        let mut reset = transmit.contents.to_vec();
        let id = reset.iter_mut().skip(SHORT_HEADER_ID_OFFSET);
        id.zip(tag).for_each(|(byte, tag)| *byte = tag);
        self.socket.try_send(&Transmit { contents: &reset, ..*transmit })
    }

    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Arc::clone(&self.socket).create_io_poller()
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.socket.max_transmit_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.socket.max_receive_segments()
    }

    fn may_fragment(&self) -> bool {
        self.socket.may_fragment()
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use quinn::{Runtime, TokioRuntime};

    use super::*;

    #[tokio::test]
    async fn packets_that_were_joined_reach_their_planes() {
        let sockets = Plane::all(1).map(|_| std::net::UdpSocket::bind("127.0.0.1:0").unwrap());
        let sockets = sockets.map(|socket| TokioRuntime.wrap_udp_socket(socket).unwrap());
        let [control, data] = SortingSocket::wrap_all(sockets.collect()).try_into().unwrap();
        let mut joined = *b"@data-1@raft-1@data-2@raft";
        let mut meta = RecvMeta { len: joined.len(), stride: 7, ..RecvMeta::default() };
        data.sort(&mut joined, &mut meta);
        assert_eq!(&joined[..meta.len], b"@data-1@data-2");
        for expected in [&b"@raft-1"[..], b"@raft"] {
            let mut buffer = [0; 64];
            let mut metas = [RecvMeta::default()];
            let read = poll_fn(|cx| {
                control.poll_recv(cx, &mut [IoSliceMut::new(&mut buffer)], &mut metas)
            });
            assert_eq!(read.await.unwrap(), 1);
            assert_eq!(&buffer[..metas[0].len], expected);
        }
    }
}
