//! Garbage collection: `/v1/gc`.

use faasm_api::gc::{CollectedView, CollectionView};

use crate::input::extract::EmptyQuery;
use crate::state::{self, Gateway, HandlerResult};

/// `POST /v1/gc`: collects garbage on all nodes and in the bucket now.
pub async fn collect(gateway: Gateway, _: EmptyQuery) -> HandlerResult {
    let collection = gateway.handles.collector.collect_everywhere().await;
    let nodes = collection.nodes.into_iter().map(|(node, result)| (node.to_string(), result));
    let bucket = collection.bucket.map(|result| ("bucket".to_owned(), result));
    let locations = nodes.chain(bucket).map(|(location, result)| CollectedView {
        location,
        freed: result.as_ref().ok().copied(),
        error: result.err().map(|error| error.to_string()),
    });
    state::json_ok(&CollectionView { locations: locations.collect() })
}
