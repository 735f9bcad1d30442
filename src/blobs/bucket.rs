//! The client of an S3 bucket that all nodes share. An object has the same
//! [`format`](super::format) as a blob file, and is verified in the same way.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use object_store::aws::AmazonS3Builder;
use object_store::path::Path;
use object_store::{
    BackoffConfig, ClientOptions, Error, ObjectStore, ObjectStoreExt, PutPayload, RetryConfig,
};
use tokio::runtime::Handle;

use super::blocking::blocking;
use super::format;
use super::keys::Keys;
use super::transfer::{self, TransferBudget};
use super::{BlobError, MAX_BLOB};
use crate::config::S3Options;
use crate::id::BlobHash;

const CONNECT: Duration = Duration::from_secs(3);
/// How long the service may be silent during a response. It does not apply to uploads, where the
/// operating system closes a connection that makes no progress.
const SILENCE: Duration = Duration::from_secs(10);
/// The lowest upload throughput that is tolerated, in bytes per second.
const SLOWEST: u64 = 256 << 10;
/// Only transient failures of the service are retried.
const RETRIES: usize = 3;
/// No retry starts later than this after the first attempt.
const RETRY_TIME: Duration = Duration::from_secs(10);
/// The timeout of a request, including its retries but excluding the time to transfer a blob.
const REQUEST: Duration = Duration::from_secs(20);
/// The timeout of each request with which a starting node checks the bucket.
const PROBE: Duration = Duration::from_secs(5);
/// Error messages from the service are truncated to this many characters.
const MAX_TEXT: usize = 600;

/// Cheap to clone.
#[derive(Clone)]
pub struct BlobBucket {
    store: Arc<dyn ObjectStore>,
    /// The same bucket without a read timeout, for uploads.
    sending: Arc<dyn ObjectStore>,
    /// The bucket's name and endpoint, for error messages.
    name: String,
    /// Where the credentials come from, for error messages.
    keys: Arc<str>,
    prefix: Path,
    receiving: Arc<TransferBudget>,
}

impl BlobBucket {
    /// Creates the client without sending any request.
    pub fn open(options: &S3Options, keys: &Keys) -> Result<Self, BlobError> {
        Self::patient(options, keys, SILENCE)
    }

    pub(super) fn patient(
        options: &S3Options,
        keys: &Keys,
        silence: Duration,
    ) -> Result<Self, BlobError> {
        // The client uses the default provider of the process. If one is already installed, this
        // call fails and that provider is used.
        let _ = rustls::crypto::ring::default_provider().install_default();
        let mut name = format!("bucket `{}`", options.bucket);
        if let Some(endpoint) = &options.endpoint {
            name = format!("{name} at {endpoint}");
        }
        let client = ClientOptions::new()
            .with_allow_http(options.allow_http)
            .with_connect_timeout(CONNECT)
            .with_timeout(time_to_send(MAX_BLOB));
        let build = |client: ClientOptions| {
            let built = builder(options, keys).with_client_options(client).build();
            built.map_err(|error| BlobError::Bucket(format!("{name}: {error}")))
        };
        let store = Arc::new(build(client.clone().with_read_timeout(silence))?);
        // The read timeout would start at the first byte of an upload.
        let sending = Arc::new(build(client)?);
        let keys = keys.from.as_str().into();
        Ok(Self { sending, keys, ..Self::over(store, name, &options.prefix) })
    }

    /// Wraps an arbitrary object store.
    pub fn over(store: Arc<dyn ObjectStore>, name: String, prefix: &str) -> Self {
        let (receiving, sending) = (Arc::new(TransferBudget::new()), store.clone());
        Self { store, sending, name, keys: "".into(), prefix: Path::from(prefix), receiving }
    }

    /// Checks that the bucket is usable. An unreachable service is not an error, because it may be
    /// back by the time it is needed.
    pub async fn probe(&self) -> Result<(), BlobError> {
        let object = self.object(&BlobHash([0; 32]));
        let mut found = self.within(PROBE, self.store.get_range(&object, 0..1)).await;
        if let Err(BucketFailure::Denied(_)) = found {
            // Without permission to list the bucket, a missing object is also reported as access
            // denied. Create the object to distinguish the two cases.
            let put = self.sending.put(&object, PutPayload::from_static(b"?"));
            found = match self.within(PROBE, put).await {
                Ok(_) => self.within(PROBE, self.store.get_range(&object, 0..1)).await,
                Err(failure) => Err(failure),
            };
        }
        match found {
            Ok(_) | Err(BucketFailure::NoObject) => Ok(()),
            Err(BucketFailure::Denied(why)) => Err(self.denied(&why)),
            Err(BucketFailure::Is(BlobError::Unavailable(why))) => {
                tracing::warn!(why, "the blob bucket is currently unreachable");
                Ok(())
            }
            Err(BucketFailure::Is(error)) => Err(error),
        }
    }

    /// Stores a blob. The caller must have verified its hash.
    pub async fn put(&self, hash: &BlobHash, bytes: Bytes) -> Result<(), BlobError> {
        let len = bytes.len() as u64;
        let header = Bytes::copy_from_slice(&format::header(len));
        let object = self.object(hash);
        let put = self.sending.put(&object, PutPayload::from_iter([header, bytes]));
        match self.within(time_to_send(len), put).await {
            Ok(_) => Ok(()),
            Err(BucketFailure::NoObject) => Err(self.error("the upload was rejected as not found")),
            Err(BucketFailure::Denied(why)) => Err(self.denied(&why)),
            Err(BucketFailure::Is(error)) => Err(error),
        }
    }

    /// Downloads a blob and verifies it.
    pub async fn get(&self, hash: &BlobHash, runtime: &Handle) -> Result<Bytes, BlobError> {
        let object = self.object(hash);
        let found = match self.within(REQUEST, self.store.get(&object)).await {
            Ok(found) => found,
            Err(BucketFailure::NoObject) => {
                return Err(BlobError::NotFound(
                    *hash,
                    format!("{} has no object {object}", self.name),
                ));
            }
            Err(BucketFailure::Denied(_)) => {
                let why =
                    format!("{} has no object {object}, or access to it is denied", self.name);
                return Err(BlobError::NotFound(*hash, why));
            }
            Err(BucketFailure::Is(error)) => return Err(error),
        };
        let damaged = |why: &str| {
            self.error(&format!("object {object} is corrupt: {why}; upload the same content again"))
        };
        let size = found.meta.size;
        let Some(len) = format::blob_len(size) else {
            return Err(damaged(&format!("invalid object size {size}")));
        };
        let room = self.receiving.take(len).await;
        let _room = room.map_err(|error| BlobError::TimedOut(error.to_string()))?;
        let file = match self.within(REQUEST + transfer::time_for(len), found.bytes()).await {
            Ok(file) => file,
            Err(BucketFailure::NoObject | BucketFailure::Denied(_)) => {
                return Err(damaged("it disappeared during the download"));
            }
            Err(BucketFailure::Is(error)) => return Err(error),
        };
        let of = *hash;
        let opened = blocking(runtime, move || Ok(format::open(&of, &file))).await?;
        opened.map_err(|why| damaged(&why.to_string()))
    }

    fn object(&self, hash: &BlobHash) -> Path {
        let name = hash.to_string();
        self.prefix.clone().join(&name[..1]).join(name)
    }

    async fn within<T>(
        &self,
        limit: Duration,
        request: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, BucketFailure> {
        let deadline = Instant::now() + limit;
        match tokio::time::timeout_at(deadline.into(), request).await {
            Ok(done) => done.map_err(|error| self.failure(&error)),
            Err(_) => {
                let text = format!("{}: no response within {limit:?}", self.name);
                Err(BucketFailure::Is(BlobError::Unavailable(text)))
            }
        }
    }

    fn failure(&self, error: &Error) -> BucketFailure {
        let whole = error.to_string();
        let (text, keys) = (short(&whole), &self.keys);
        BucketFailure::Is(match error {
            Error::NotFound { .. } if text.contains("NoSuchBucket") => {
                self.error("the bucket does not exist; create it, or correct blobs.s3.bucket")
            }
            Error::NotFound { .. } => return BucketFailure::NoObject,
            // The credentials are valid, but lack the permission.
            Error::PermissionDenied { .. } if whole.contains("AccessDenied") => {
                return BucketFailure::Denied(text);
            }
            Error::PermissionDenied { .. } | Error::Unauthenticated { .. } => {
                self.error(&format!("the credentials from {keys} were rejected: {text}"))
            }
            _ if whole.contains("ExpiredToken") => self.error(&format!(
                "the temporary credentials from {keys} have expired; use blobs.s3.keys_file to \
                 replace credentials without a restart: {text}"
            )),
            _ => BlobError::Unavailable(format!("{}: {text}", self.name)),
        })
    }

    fn denied(&self, why: &str) -> BlobError {
        let keys = &self.keys;
        self.error(&format!(
            "the credentials from {keys} need s3:GetObject and s3:PutObject for `{}/*`: {why}",
            self.prefix
        ))
    }

    fn error(&self, why: &str) -> BlobError {
        BlobError::Bucket(format!("{}: {why}", self.name))
    }
}

enum BucketFailure {
    NoObject,
    /// The credentials lack the permission, or the object is missing and they may not list the
    /// bucket.
    Denied(String),
    Is(BlobError),
}

fn builder(options: &S3Options, keys: &Keys) -> AmazonS3Builder {
    let backoff = BackoffConfig {
        init_backoff: Duration::from_millis(100),
        max_backoff: Duration::from_secs(1),
        base: 2.0,
    };
    let retry = RetryConfig { backoff, max_retries: RETRIES, retry_timeout: RETRY_TIME };
    let builder = AmazonS3Builder::new()
        .with_bucket_name(&options.bucket)
        .with_region(&options.region)
        // Without explicit credentials, the client would query the cloud's instance metadata
        // service.
        .with_credentials(keys.provider.clone())
        .with_retry(retry);
    match &options.endpoint {
        Some(endpoint) => builder.with_endpoint(endpoint),
        None => builder,
    }
}

/// The timeout of an upload of `len` bytes, including its retries.
fn time_to_send(len: u64) -> Duration {
    REQUEST + Duration::from_secs(len / SLOWEST)
}

/// Reduces an error message to one line of bounded length.
fn short(text: &str) -> String {
    let words: Vec<&str> = text.split_whitespace().collect();
    words.join(" ").chars().take(MAX_TEXT).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_of_the_service_become_one_short_line() {
        assert_eq!(short("a\n  b\tc"), "a b c");
        assert_eq!(short(&"ä".repeat(5000)).chars().count(), MAX_TEXT);
    }
}
