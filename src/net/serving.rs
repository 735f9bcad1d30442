//! Runs the tasks of a link's two connections, and closes both when either fails.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tokio::sync::oneshot;
use tracing::Instrument;

use crate::net::ServiceId;
use crate::net::error::{CloseCode, ProtocolFault};
use crate::net::hub::DataHub;
use crate::net::link::PeerLink;
use crate::net::plane::Plane;
use crate::net::streams::{self, ServiceReceivers, TaskEnd};

type TaskResult = Result<TaskEnd, ProtocolFault>;

/// Serves both connections until they close, and returns the reason. No receiver is called for this
/// link after it returns.
pub(super) async fn serve(
    link: Arc<PeerLink>,
    inbounds: ServiceReceivers,
    hub: &DataHub,
) -> String {
    let (serving, served) = oneshot::channel::<()>();
    let data = serve_plane(Arc::clone(&link), Plane::Data, inbounds.clone());
    hub.run(data.map(move |()| drop(serving)).in_current_span());
    serve_plane(Arc::clone(&link), Plane::Control, inbounds).await;
    let _ = served.await;
    link.bury();
    link.ended().unwrap_or_else(|| "the connection closed".to_owned())
}

async fn serve_plane(link: Arc<PeerLink>, plane: Plane, inbounds: ServiceReceivers) {
    let conn = link.conn(plane);
    let next_stream =
        || guarded(async { Ok(conn.accept_uni().await.map_or(TaskEnd::Other, TaskEnd::Opened)) });
    let next_bulk =
        || guarded(async { Ok(conn.accept_bi().await.map_or(TaskEnd::Other, TaskEnd::Bulk)) });
    let mut tasks = FuturesUnordered::new();
    tasks.push(guarded(async { Ok(TaskEnd::Closed(conn.closed().await)) }));
    tasks.push(next_stream());
    tasks.push(match plane {
        Plane::Control => guarded(streams::read_datagrams(&link, &inbounds)),
        Plane::Data => next_bulk(),
    });
    for service in ServiceId::ALL.into_iter().filter(|service| service.plane() == plane) {
        tasks.push(guarded(streams::write(&link, service)));
    }
    // Keep delivering what arrived before the peer closed the connection: it may be the last
    // results of a node that is stopping. Each task exits when it has no more input.
    while let Some(ended) = tasks.next().await {
        match ended {
            Ok(TaskEnd::Opened(stream)) => {
                tasks.push(guarded(streams::read(&link, plane, &inbounds, stream)));
                tasks.push(next_stream());
            }
            Ok(TaskEnd::Bulk(stream)) => {
                tasks.push(guarded(streams::accept_bulk(&link, &inbounds, stream)));
                tasks.push(next_bulk());
            }
            Ok(TaskEnd::Closed(cause)) => link.lost(plane, cause),
            Ok(TaskEnd::Drained) => link.lane_drained(),
            Ok(TaskEnd::Other) => {}
            Err(fault) => {
                if fault.code == CloseCode::Malformed {
                    let why = &fault.why;
                    tracing::warn!(
                        why,
                        "closing the connection because the peer violated the protocol"
                    );
                }
                link.close(&fault);
            }
        }
        if link.was_closed_here() {
            return link.drain();
        }
    }
}

/// Converts a panic into a fault. A receiver that panics loses messages, so the peer must
/// reconnect.
fn guarded<'a>(task: impl Future<Output = TaskResult> + Send + 'a) -> BoxFuture<'a, TaskResult> {
    Box::pin(async {
        AssertUnwindSafe(task).catch_unwind().await.unwrap_or_else(|_| {
            let why = "a connection task panicked".to_owned();
            tracing::error!("{why}");
            Err(ProtocolFault { code: CloseCode::Internal, why })
        })
    })
}
