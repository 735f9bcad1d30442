//! A bucket of an S3 service that all nodes share. An object has the bytes of a blob's file, as
//! [`format`](super::format) has them, and is checked like one.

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

/// Longest wait for a connection.
const CONNECT: Duration = Duration::from_secs(3);
/// Longest silence of the service in an answer. While a blob is sent there is none to wait for: the
/// system gives up a connection on which nothing is taken.
const SILENCE: Duration = Duration::from_secs(10);
/// Slower than this, in bytes per second, no blob is sent to the service.
const SLOWEST: u64 = 256 << 10;
/// Tries of a request after the first; only where the service had a problem of its own.
const RETRIES: usize = 3;
/// No try begins later than this after the first.
const RETRY_TIME: Duration = Duration::from_secs(10);
/// How long a request of no bytes may take, all tries together.
const REQUEST: Duration = Duration::from_secs(20);
/// How long a node waits at its start to hear whether the bucket can be used.
const PROBE: Duration = Duration::from_secs(5);
/// Longest part of a service's own error text that is told.
const MAX_TEXT: usize = 600;

/// The bucket. Cheap to clone.
#[derive(Clone)]
pub struct BlobBucket {
    store: Arc<dyn ObjectStore>,
    /// The same, for what is sent.
    sending: Arc<dyn ObjectStore>,
    /// For errors: the bucket's name and where it is.
    name: String,
    /// The same: where its keys are from.
    keys: Arc<str>,
    prefix: Path,
    receiving: Arc<TransferBudget>,
}

impl BlobBucket {
    /// Prepares requests; makes none.
    pub fn open(options: &S3Options, keys: &Keys) -> Result<Self, BlobError> {
        Self::patient(options, keys, SILENCE)
    }

    /// The same, with another longest silence in answers.
    pub(super) fn patient(
        options: &S3Options,
        keys: &Keys,
        silence: Duration,
    ) -> Result<Self, BlobError> {
        // The process's default, which the client takes. It is an error if there is one already,
        // and then that one is taken.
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
        // That limit would count from the first byte that is sent.
        let sending = Arc::new(build(client)?);
        let keys = keys.from.as_str().into();
        Ok(Self { sending, keys, ..Self::over(store, name, &options.prefix) })
    }

    /// Over any store of objects.
    pub fn over(store: Arc<dyn ObjectStore>, name: String, prefix: &str) -> Self {
        let (receiving, sending) = (Arc::new(TransferBudget::new()), store.clone());
        Self { store, sending, name, keys: "".into(), prefix: Path::from(prefix), receiving }
    }

    /// Looks whether the bucket can be used. A service that cannot be reached now is not an error:
    /// it may be back when it is needed.
    pub async fn probe(&self) -> Result<(), BlobError> {
        let object = self.object(&BlobHash([0; 32]));
        let mut found = self.within(PROBE, self.store.get_range(&object, 0..1)).await;
        if let Err(BucketFailure::Denied(_)) = found {
            // Keys that may not list the bucket are told so of what is missing, too. So it is put
            // there.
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
                tracing::warn!(why, "the blobs cannot be reached now");
                Ok(())
            }
            Err(BucketFailure::Is(error)) => Err(error),
        }
    }

    /// Stores a blob, whose hash the caller has checked.
    pub async fn put(&self, hash: &BlobHash, bytes: Bytes) -> Result<(), BlobError> {
        let len = bytes.len() as u64;
        let header = Bytes::copy_from_slice(&format::header(len));
        let object = self.object(hash);
        let put = self.sending.put(&object, PutPayload::from_iter([header, bytes]));
        match self.within(time_to_send(len), put).await {
            Ok(_) => Ok(()),
            Err(BucketFailure::NoObject) => Err(self.error("it refused an object as not found")),
            Err(BucketFailure::Denied(why)) => Err(self.denied(&why)),
            Err(BucketFailure::Is(error)) => Err(error),
        }
    }

    /// Fetches a blob, checked.
    pub async fn get(&self, hash: &BlobHash, runtime: &Handle) -> Result<Bytes, BlobError> {
        let object = self.object(hash);
        let found = match self.within(REQUEST, self.store.get(&object)).await {
            Ok(found) => found,
            Err(BucketFailure::NoObject) => {
                return Err(BlobError::NotFound(*hash, format!("{} has no {object}", self.name)));
            }
            Err(BucketFailure::Denied(_)) => {
                let why = format!("{} has no {object}, or the keys may not read it", self.name);
                return Err(BlobError::NotFound(*hash, why));
            }
            Err(BucketFailure::Is(error)) => return Err(error),
        };
        let damaged = |why: &str| {
            self.error(&format!("object {object} is damaged: {why}; upload the same bytes again"))
        };
        let size = found.meta.size;
        let Some(len) = format::blob_len(size) else {
            return Err(damaged(&format!("no blob's object has {size} bytes")));
        };
        let room = self.receiving.take(len).await;
        let _room = room.map_err(|error| BlobError::TimedOut(error.to_string()))?;
        let file = match self.within(REQUEST + transfer::time_for(len), found.bytes()).await {
            Ok(file) => file,
            Err(BucketFailure::NoObject | BucketFailure::Denied(_)) => {
                return Err(damaged("it went away"));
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
                let text = format!("{}: it did not answer within {limit:?}", self.name);
                Err(BucketFailure::Is(BlobError::Unavailable(text)))
            }
        }
    }

    fn failure(&self, error: &Error) -> BucketFailure {
        let whole = error.to_string();
        let (text, keys) = (short(&whole), &self.keys);
        BucketFailure::Is(match error {
            Error::NotFound { .. } if text.contains("NoSuchBucket") => {
                self.error("there is no such bucket: make it, or correct blobs.s3.bucket")
            }
            Error::NotFound { .. } => return BucketFailure::NoObject,
            // It knows the keys, and who has them may not do this.
            Error::PermissionDenied { .. } if whole.contains("AccessDenied") => {
                return BucketFailure::Denied(text);
            }
            Error::PermissionDenied { .. } | Error::Unauthenticated { .. } => {
                self.error(&format!("it refuses the keys in {keys}: {text}"))
            }
            _ if whole.contains("ExpiredToken") => self.error(&format!(
                "the temporary keys in {keys} have ended; those in a file that blobs.s3.keys_file \
                 names can be replaced while nodes run: {text}"
            )),
            _ => BlobError::Unavailable(format!("{}: {text}", self.name)),
        })
    }

    fn denied(&self, why: &str) -> BlobError {
        let keys = &self.keys;
        self.error(&format!(
            "who has the keys in {keys} needs s3:GetObject and s3:PutObject for `{}/*`: {why}",
            self.prefix
        ))
    }

    fn error(&self, why: &str) -> BlobError {
        BlobError::Bucket(format!("{}: {why}", self.name))
    }
}

/// Why a request failed.
enum BucketFailure {
    NoObject,
    /// The keys do not allow it, or it is not there, and they do not allow to know.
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
        // Always there: without any the client would ask the machine's provider for some.
        .with_credentials(keys.provider.clone())
        .with_retry(retry);
    match &options.endpoint {
        Some(endpoint) => builder.with_endpoint(endpoint),
        None => builder,
    }
}

/// How long it may take to send so many bytes to the service, all tries together.
fn time_to_send(len: u64) -> Duration {
    REQUEST + Duration::from_secs(len / SLOWEST)
}

/// An error's text as one line of bounded length.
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
