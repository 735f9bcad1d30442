//! Keeps a node from starting with settings that would leave blobs behind in a bucket.

use std::io::ErrorKind;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use faasm_blobs::Blobs;
use faasm_config::{NodeConfig, S3Options};
use faasm_consensus::membership::identity::replace_atomically;
use faasm_consensus::{Consensus, RaftStatus};
use faasm_util::plural::counted;

/// Names the bucket with which the node last ran. It does not exist if there was none.
pub(super) const BUCKET_FILE: &str = "blob-bucket";
const REPLAY_TIMEOUT: Duration = Duration::from_secs(120);
const REPLAY_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Records the configured bucket. Fails if the node had another one, and still depends on it.
pub(super) async fn check_and_record(
    config: &NodeConfig,
    consensus: &Consensus,
    blobs: &Blobs,
) -> anyhow::Result<()> {
    let path = config.data_dir.join(BUCKET_FILE);
    let configured = config.options.blobs.s3.as_ref().map(location);
    let recorded = match std::fs::read_to_string(&path) {
        Ok(text) => Some(text.trim_end_matches('\n').to_owned()),
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        Err(error) => bail!("failed to read {}: {error}", path.display()),
    };
    if recorded == configured {
        return Ok(());
    }
    if let Some(recorded) = recorded {
        wait_for_replay(consensus).await?;
        let stranded = blobs.count_unreadable(consensus.retained_blobs()).await?;
        let remedy = match configured {
            Some(_) => "copy the cluster's directory to the new bucket first",
            None => "move to a cluster without a bucket with `faasm backup` and `faasm restore`",
        };
        ensure!(
            stranded == 0,
            "the change of [blobs.s3] would leave {} behind in {recorded}; restore the previous \
             setting, or {remedy}. If that bucket is lost, delete {} and upload the functions again",
            counted(stranded, "blob"),
            path.display()
        );
    }
    match configured {
        Some(text) => replace_atomically(&config.data_dir, &path, format!("{text}\n").as_bytes()),
        None => std::fs::remove_file(&path),
    }
    .with_context(|| format!("failed to update {}", path.display()))
}

fn location(s3: &S3Options) -> String {
    format!("s3://{}/{} at {}", s3.bucket, s3.prefix, s3.endpoint.as_deref().unwrap_or("AWS"))
}

/// Waits until the registry reflects the committed part of this node's own log.
async fn wait_for_replay(consensus: &Consensus) -> anyhow::Result<()> {
    let deadline = Instant::now() + REPLAY_TIMEOUT;
    loop {
        let status = consensus.status();
        if status != RaftStatus::default() && status.applied >= status.commit {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "timed out waiting for the replay of the Raft log");
        tokio::time::sleep(REPLAY_POLL_INTERVAL).await;
    }
}
