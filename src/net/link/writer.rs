//! The task that writes one service's queued frames to its streams.

use std::future::poll_fn;

use bytes::Bytes;
use quinn::{SendStream, WriteError};

use crate::ServiceId;
use crate::link::connections::PeerLink;
use crate::link::streams::{StreamTaskOutcome, TaskResult, protocol_violation};
use crate::messages::frame::encode_redirect;
use crate::messages::outbox::{OutboxState, split_large_frames};
use crate::plane::Plane;

struct ServiceWriter<'a> {
    link: &'a PeerLink,
    service: ServiceId,
    /// The connection with the ordered stream.
    main: Plane,
    /// Indexed by [`Plane::index`]. Each is opened for its first frame.
    streams: Vec<Option<SendStream>>,
    /// The number of large frames so far.
    large_frames: usize,
}

/// Writes frames in batches, until the queue is closed and the peer has received them all.
pub(crate) async fn write(link: &PeerLink, service: ServiceId) -> TaskResult {
    let streams = Plane::all(link.data.len()).map(|_| None).collect();
    let main = link.plane_of(service);
    match (ServiceWriter { link, service, main, streams, large_frames: 0 }).run().await {
        Ok(()) => Ok(StreamTaskOutcome::Drained),
        Err(WriteError::Stopped(_)) => Err(protocol_violation("the peer stopped a service stream")),
        Err(_) => Ok(StreamTaskOutcome::Finished),
    }
}

impl ServiceWriter<'_> {
    async fn run(mut self) -> Result<(), WriteError> {
        let outbox = &self.link.channel(self.service).outbox;
        let mut batch = Vec::new();
        while let OutboxState::Bytes(bytes) =
            poll_fn(|cx| outbox.poll_take(cx, &mut self.streams[self.main.index()], &mut batch))
                .await
        {
            for (is_large, chunks) in split_large_frames(&mut batch) {
                let plane = if is_large { self.redirect().await? } else { self.main };
                self.stream(plane).await?.write_all_chunks(chunks).await?;
            }
            batch.clear();
            outbox.mark_written(bytes);
            self.link.metrics.bytes_sent.increment(bytes as u64);
        }
        for stream in self.streams.iter_mut().flatten() {
            // Both fail only if the connection does.
            let _ = stream.finish();
            let _ = stream.stopped().await;
        }
        Ok(())
    }

    /// Chooses the connection for a large frame, and announces it; see `messages/redirect.rs`.
    async fn redirect(&mut self) -> Result<Plane, WriteError> {
        let Plane::Data(main) = self.main else { return Ok(self.main) };
        self.large_frames += 1;
        let chosen = Plane::Data((main + self.large_frames) % self.link.data.len());
        if chosen != self.main {
            self.stream(self.main).await?.write_all(&encode_redirect(chosen.index())).await?;
        }
        Ok(chosen)
    }

    async fn stream(&mut self, plane: Plane) -> Result<&mut SendStream, WriteError> {
        match &mut self.streams[plane.index()] {
            Some(stream) => Ok(stream),
            unopened => {
                let stream = unopened.insert(self.link.conn(plane).open_uni().await?);
                stream.set_priority(self.service.priority())?;
                stream.write_chunk(Bytes::copy_from_slice(&[self.service as u8])).await?;
                Ok(stream)
            }
        }
    }
}
