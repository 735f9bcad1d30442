//! Compiles registered modules for which the cluster has no artifact that this node can load, so
//! that their first call does not have to. An upload records an artifact for one engine only, which
//! leaves out nodes with another CPU or another release.

use std::collections::HashSet;
use std::time::Duration;

use faasm_consensus::Consensus;
use faasm_instance::{Functions, ModuleError};
use faasm_types::id::BlobHash;
use rand::seq::SliceRandom;

/// The minimum time between two scans of the registry.
const SCAN_INTERVAL: Duration = Duration::from_millis(500);
/// The delay before another attempt at a module that could not be downloaded.
const RETRY_DELAY: Duration = Duration::from_secs(30);

/// Runs until it is aborted. Compiles one module at a time, at the compiler's low priority.
pub(super) async fn run(consensus: Consensus, functions: Functions) {
    let mut changes = consensus.watch_functions();
    // Keeps an invalid module, or an artifact that cannot be recorded, from being compiled again.
    let mut finished = HashSet::new();
    loop {
        tokio::time::sleep(SCAN_INTERVAL).await;
        // Without a session, the local replica may lack records that the cluster has.
        if !consensus.session_is_live() {
            continue;
        }
        changes.mark_unchanged();
        let registered: HashSet<BlobHash> =
            consensus.functions(None).iter().map(|(_, entry)| entry.wasm).collect();
        finished.retain(|wasm| registered.contains(wasm));
        let mut pending: Vec<BlobHash> = registered.difference(&finished).copied().collect();
        // Nodes with the same engine share the work, because each proceeds in its own order.
        pending.shuffle(&mut rand::rng());
        let mut needs_retry = false;
        for wasm in pending {
            if functions.has_recorded_artifact(&wasm) {
                continue;
            }
            let result = functions.precompile(wasm).await;
            if let Err(error) = &result {
                tracing::warn!(%wasm, %error, "failed to compile a registered module");
            }
            if matches!(result, Err(ModuleError::Unavailable(_))) {
                needs_retry = true;
            } else {
                finished.insert(wasm);
            }
        }
        tokio::select! {
            _ = changes.changed() => {}
            () = tokio::time::sleep(RETRY_DELAY), if needs_retry => {}
        }
    }
}
