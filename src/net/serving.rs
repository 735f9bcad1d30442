//! The life of the two connections to a peer: which tasks run for each, and how both end together.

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

/// Serves both connections until they end; returns the reason. By then no receiver is called for
/// them any more.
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
    link.ended().unwrap_or_else(|| "it ended".to_owned())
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
    // What arrived before the peer closed is still delivered: it may be the last results of a node
    // that stops. All tasks end when they have nothing more.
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
                    tracing::warn!(why, "the connection is closed: the peer broke the protocol");
                }
                link.close(&fault);
            }
        }
        if link.was_closed_here() {
            return link.drain();
        }
    }
}

/// Makes a fault of a panic: after one of a receiver messages are missing, so the peer must connect
/// again.
fn guarded<'a>(task: impl Future<Output = TaskResult> + Send + 'a) -> BoxFuture<'a, TaskResult> {
    Box::pin(async {
        AssertUnwindSafe(task).catch_unwind().await.unwrap_or_else(|_| {
            let why = "a task of the connection failed".to_owned();
            tracing::error!("{why}");
            Err(ProtocolFault { code: CloseCode::Internal, why })
        })
    })
}
