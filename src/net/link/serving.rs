//! Runs the tasks of a link's connections, and closes all when one fails.

use std::convert::Infallible;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use faasm_config::NetOptions;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use quinn::ConnectionError;
use tokio::sync::mpsc;
use tracing::Instrument;

use crate::error::{CloseCode, ProtocolFault};
use crate::link::connections::PeerLink;
use crate::link::silence::wait_for_silence;
use crate::link::streams::StreamTaskOutcome::{Bulk, Closed, Drained, Finished, Opened};
use crate::link::streams::{self, ServiceReceivers, TaskResult};
use crate::plane::Plane;
use crate::{ServiceId, link::writer};

/// Serves the connections until they close, and returns the reason. No receiver is called for this
/// link after it returns.
pub(crate) async fn serve(
    link: Arc<PeerLink>,
    inbounds: ServiceReceivers,
    options: NetOptions,
) -> String {
    let (running, mut data_done) = mpsc::channel::<()>(1);
    for (index, data) in link.data.iter().enumerate() {
        let (link, inbounds, running) = (Arc::clone(&link), inbounds.clone(), running.clone());
        let task = async move {
            let plane = Plane::Data(index);
            serve_plane(Arc::clone(&link), plane, inbounds).await;
            for service in ServiceId::ALL {
                link.channel(service).redirected[plane.index()].end();
            }
            drop(running);
        };
        data.executor.spawn_service(task.in_current_span());
    }
    drop(running);
    let control = serve_plane(Arc::clone(&link), Plane::Control, inbounds);
    tokio::select! {
        biased;
        () = control => {}
        never = close_when_silent(&link, &options) => match never {},
    }
    data_done.recv().await;
    link.fail_pending();
    link.close_reason().unwrap_or_else(|| "the connection closed".to_owned())
}

/// Never completes, because the link's tasks still have to deliver what has arrived.
async fn close_when_silent(link: &PeerLink, options: &NetOptions) -> Infallible {
    let control = link.conn(Plane::Control);
    wait_for_silence(control, options).await;
    link.on_connection_lost(Plane::Control, ConnectionError::TimedOut);
    control.close(CloseCode::Internal.into(), b"the control connection timed out");
    std::future::pending().await
}

async fn serve_plane(link: Arc<PeerLink>, plane: Plane, inbounds: ServiceReceivers) {
    let conn = link.conn(plane);
    let next_stream =
        || catch_panic(async { Ok(conn.accept_uni().await.map_or(Finished, Opened)) });
    let next_bulk = || {
        catch_panic(async {
            let Plane::Data(index) = plane else { return Ok(Finished) };
            Ok(conn.accept_bi().await.map_or(Finished, |it| Bulk(link.data[index].bulk_stream(it))))
        })
    };
    let mut tasks = FuturesUnordered::new();
    tasks.push(catch_panic(async { Ok(Closed(conn.closed().await)) }));
    tasks.push(next_stream());
    tasks.push(match plane {
        Plane::Control => catch_panic(streams::read_datagrams(&link, &inbounds)),
        Plane::Data(_) => next_bulk(),
    });
    for service in ServiceId::ALL.into_iter().filter(|service| link.plane_of(*service) == plane) {
        tasks.push(catch_panic(writer::write(&link, service)));
    }
    // Keep delivering what arrived before the peer closed the connection: it may be the last
    // results of a node that is stopping. Each task exits when it has no more input.
    while let Some(outcome) = tasks.next().await {
        match outcome {
            Ok(Opened(stream)) => {
                tasks.push(catch_panic(streams::read(&link, plane, &inbounds, stream)));
                tasks.push(next_stream());
            }
            Ok(Bulk(stream)) => {
                tasks.push(catch_panic(streams::accept_bulk(&link, &inbounds, stream)));
                tasks.push(next_bulk());
            }
            Ok(Closed(cause)) => link.on_connection_lost(plane, cause),
            Ok(Drained) => link.on_channel_drained(),
            Ok(Finished) => {}
            Err(fault) => {
                if fault.code == CloseCode::Malformed {
                    let reason = &fault.reason;
                    tracing::warn!(
                        reason,
                        "closing the connection because the peer violated the protocol"
                    );
                }
                link.close(&fault);
            }
        }
        if link.was_closed_locally() {
            return link.drain();
        }
    }
}

/// Converts a panic into a fault. A receiver that panics loses messages, so the peer must
/// reconnect.
fn catch_panic<'a>(
    task: impl Future<Output = TaskResult> + Send + 'a,
) -> BoxFuture<'a, TaskResult> {
    Box::pin(async {
        AssertUnwindSafe(task).catch_unwind().await.unwrap_or_else(|_| {
            let reason = "a connection task panicked".to_owned();
            tracing::error!("{reason}");
            Err(ProtocolFault { code: CloseCode::Internal, reason })
        })
    })
}
