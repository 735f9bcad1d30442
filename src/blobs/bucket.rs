//! The client of an S3 bucket that all nodes share. An object has the same
//! [format](mod@format) as a blob file, and is verified in the same way.
//!
//! A cluster stores its blobs at `PREFIX/CLUSTER_ID/a/abcd…`, and lists and deletes nothing else.
//! Earlier releases stored them at `PREFIX/a/abcd…`. Those objects are still read, but never
//! deleted, because other clusters may use them.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_config::S3Options;
use faasm_types::id::{BlobHash, ClusterId};
use faasm_wire::function::StoredBlob;
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::aws::AmazonS3Builder;
use object_store::path::Path;
use object_store::{
    BackoffConfig, ClientOptions, Error, ObjectStore, ObjectStoreExt, PutPayload, RetryConfig,
};
use tokio::runtime::Handle;

use super::blocking::blocking;
use super::credentials::S3Credentials;
use super::marker::BucketMarker;
use super::s3::{self, to_single_line};
use super::transfer::{self, TransferBudget};
use super::{BlobError, MAX_BLOB, format};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the service may be silent during a response. It does not apply to uploads, where the
/// operating system closes a connection that makes no progress.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// The lowest upload throughput that is tolerated, in bytes per second.
const MIN_UPLOAD_RATE: u64 = 256 << 10;
/// Only transient failures of the service are retried.
const MAX_RETRIES: usize = 3;
/// No retry starts later than this after the first attempt.
const RETRY_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout of a request, including its retries but excluding the time to transfer a blob.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// The timeout of each request with which a starting node checks the bucket.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// The subdirectory for [`BucketMarker`]s.
const MARKER_DIR: &str = "nodes";

/// The contents of a cluster's directory.
#[derive(Debug, Default)]
pub struct BucketListing {
    pub blobs: Vec<StoredBlob>,
    pub markers: Vec<BucketMarker>,
}

/// Cheap to clone.
#[derive(Clone)]
pub struct BlobBucket {
    store: Arc<dyn ObjectStore>,
    /// The same bucket without a read timeout, for uploads.
    upload_store: Arc<dyn ObjectStore>,
    /// The same bucket with one request for each deletion, for services without `DeleteObjects`.
    single_delete_store: Arc<dyn ObjectStore>,
    /// The bucket's name and endpoint, for error messages.
    name: String,
    /// Where the credentials come from, for error messages.
    credential_source: Arc<str>,
    /// The directory to which blobs are written.
    prefix: Path,
    /// The directory in which a missing blob is looked up.
    shared_prefix: Option<Path>,
    download_budget: Arc<TransferBudget>,
    /// The most uploads and downloads at once, each of which needs a connection.
    pub(super) max_transfers: usize,
}

impl BlobBucket {
    /// Creates the client without sending any request.
    pub fn open(options: &S3Options, credentials: &S3Credentials) -> Result<Self, BlobError> {
        Self::with_read_timeout(options, credentials, READ_TIMEOUT)
    }

    pub(super) fn with_read_timeout(
        options: &S3Options,
        keys: &S3Credentials,
        read_timeout: Duration,
    ) -> Result<Self, BlobError> {
        let mut name = format!("bucket `{}`", options.bucket);
        if let Some(endpoint) = &options.endpoint {
            name = format!("{name} at {endpoint}");
        }
        let client = ClientOptions::new()
            .with_allow_http(options.allow_http)
            .with_connect_timeout(CONNECT_TIMEOUT)
            .with_timeout(upload_timeout(MAX_BLOB));
        let build = |builder: AmazonS3Builder, client: ClientOptions| {
            let built = builder.with_client_options(client).build();
            built.map_err(|error| BlobError::Bucket(format!("{name}: {error}")))
        };
        let (builder, timed) =
            (builder(options, keys), client.clone().with_read_timeout(read_timeout));
        let store = Arc::new(build(builder.clone(), timed.clone())?);
        let single_delete_store =
            Arc::new(build(builder.clone().with_disable_bulk_delete(true), timed)?);
        // The read timeout would start at the first byte of an upload.
        let upload_store = Arc::new(build(builder, client)?);
        let bucket = Self::from_store(store, name, &options.prefix);
        Ok(Self {
            upload_store,
            single_delete_store,
            credential_source: keys.from.as_str().into(),
            ..bucket
        })
    }

    pub fn from_store(store: Arc<dyn ObjectStore>, name: String, prefix: &str) -> Self {
        Self {
            upload_store: store.clone(),
            single_delete_store: store.clone(),
            store,
            name,
            credential_source: "".into(),
            prefix: Path::from(prefix),
            shared_prefix: None,
            download_budget: Arc::new(TransferBudget::new(u64::MAX)),
            max_transfers: usize::MAX,
        }
    }

    /// Limits concurrent downloads to their part of the node's memory for transfers.
    pub fn with_transfer_bytes(self, bytes: u64) -> Self {
        Self { download_budget: Arc::new(TransferBudget::new(bytes)), ..self }
    }

    pub fn with_max_transfers(self, max_transfers: usize) -> Self {
        Self { max_transfers, ..self }
    }

    /// Uses the cluster's own directory below the prefix.
    pub fn for_cluster(self, cluster: ClusterId) -> Self {
        let prefix = self.prefix.clone().join(cluster.to_string());
        Self { prefix, shared_prefix: Some(self.prefix), ..self }
    }

    /// Checks that the bucket is usable. An unreachable service is not an error, because it may be
    /// back by the time it is needed.
    pub async fn probe(&self) -> Result<(), BlobError> {
        let object = self.object_path(&BlobHash([0; 32]));
        let read = || self.with_timeout(PROBE_TIMEOUT, self.store.get_range(&object, 0..1));
        let mut found = read().await;
        if let Err(BucketFailure::Denied(_)) = found {
            // Without permission to list the bucket, a missing object is also reported as access
            // denied. Create the object to distinguish the two cases.
            let put = self.upload_store.put(&object, PutPayload::from_static(b"?"));
            found = match self.with_timeout(PROBE_TIMEOUT, put).await {
                Ok(_) => read().await,
                Err(failure) => Err(failure),
            };
        }
        match found {
            Ok(_) | Err(BucketFailure::NoObject) => Ok(()),
            Err(BucketFailure::Denied(reason)) => Err(self.permission_error(&reason)),
            Err(BucketFailure::Other(BlobError::Unavailable(reason))) => {
                tracing::warn!(reason, "the blob bucket is currently unreachable");
                Ok(())
            }
            Err(BucketFailure::Other(error)) => Err(error),
        }
    }

    /// Stores a blob. The caller must have verified its hash.
    pub async fn put(&self, hash: &BlobHash, bytes: Bytes) -> Result<(), BlobError> {
        let len = bytes.len() as u64;
        let header = Bytes::copy_from_slice(&format::header(len));
        let object = self.object_path(hash);
        let put = self.upload_store.put(&object, PutPayload::from_iter([header, bytes]));
        match self.with_timeout(upload_timeout(len), put).await {
            Ok(_) => Ok(()),
            Err(BucketFailure::NoObject) => Err(self.error("the upload was rejected as not found")),
            Err(BucketFailure::Denied(reason)) => Err(self.permission_error(&reason)),
            Err(BucketFailure::Other(error)) => Err(error),
        }
    }

    /// Downloads a blob and verifies it.
    pub async fn get(&self, hash: &BlobHash, runtime: &Handle) -> Result<Bytes, BlobError> {
        let own = self.download(hash, self.object_path(hash), runtime).await;
        let (Err(BlobError::NotFound(..)), Some(shared)) = (&own, &self.shared_prefix) else {
            return own;
        };
        match self.download(hash, object_path(shared, hash), runtime).await {
            Err(BlobError::NotFound(..)) => own,
            found => found,
        }
    }

    /// Whether the cluster's own directory has a blob.
    pub async fn contains(&self, hash: &BlobHash) -> Result<bool, BlobError> {
        let object = self.object_path(hash);
        // The response to a HEAD request has no body, which is what distinguishes the errors.
        match self.with_timeout(REQUEST_TIMEOUT, self.store.get_range(&object, 0..1)).await {
            Ok(_) => Ok(true),
            Err(BucketFailure::NoObject | BucketFailure::Denied(_)) => Ok(false),
            Err(BucketFailure::Other(error)) => Err(error),
        }
    }

    /// Lists the cluster's directory. Objects with other names are skipped.
    pub async fn list(&self) -> Result<BucketListing, BlobError> {
        let mut objects = self.store.list(Some(&self.prefix));
        let mut listing = BucketListing::default();
        loop {
            let next = self.with_timeout(REQUEST_TIMEOUT, objects.try_next()).await;
            let Some(object) = next.map_err(|it| self.collection_error("s3:ListBucket", it))?
            else {
                return Ok(listing);
            };
            let hash = object.location.filename().and_then(|name| name.parse().ok());
            let hash = hash.filter(|hash| self.object_path(hash) == object.location);
            listing.blobs.extend(hash.map(|hash| StoredBlob { hash, size: object.size }));
            let marker = object.location.filename().and_then(BucketMarker::parse);
            listing.markers.extend(marker.filter(|it| self.marker_path(*it) == object.location));
        }
    }

    pub async fn mark(&self, marker: BucketMarker) -> Result<(), BlobError> {
        let object = self.marker_path(marker);
        let put = self.with_timeout(REQUEST_TIMEOUT, self.store.put(&object, PutPayload::new()));
        put.await.map(drop).map_err(|failure| self.collection_error("s3:PutObject", failure))
    }

    fn marker_path(&self, marker: BucketMarker) -> Path {
        self.prefix.clone().join(MARKER_DIR).join(marker.to_string())
    }

    /// Deletes blobs from the cluster's directory. No request starts after the deadline.
    pub async fn delete(&self, hashes: &[BlobHash], deadline: Instant) -> Result<(), BlobError> {
        let Some(timeout) = deadline.checked_duration_since(Instant::now()) else {
            return Err(BlobError::TimedOut("the deletion lease has expired".to_owned()));
        };
        let deletion = async {
            match self.delete_through(&*self.store, hashes, false).await {
                Err(error) if is_rejection(&error) => {
                    tracing::debug!(%error, "DeleteObjects was rejected; deleting one at a time");
                    self.delete_through(&*self.single_delete_store, hashes, true).await
                }
                deleted => deleted,
            }
        };
        let deleted = self.with_timeout(timeout, deletion).await;
        deleted.map_err(|failure| self.collection_error("s3:DeleteObject", failure))
    }

    async fn delete_through(
        &self,
        store: &dyn ObjectStore,
        hashes: &[BlobHash],
        is_single: bool,
    ) -> Result<(), Error> {
        let objects: Vec<_> = hashes.iter().map(|hash| Ok(self.object_path(hash))).collect();
        let mut deletions = store.delete_stream(stream::iter(objects).boxed());
        while let Some(deleted) = deletions.next().await {
            match deleted {
                Ok(_) => {}
                // Unlike S3, some services report the deletion of a missing object as an error.
                // For a batch, that status means that the service lacks the operation.
                Err(Error::NotFound { .. }) if is_single => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn collection_error(&self, permission: &str, failure: BucketFailure) -> BlobError {
        let (keys, prefix) = (&self.credential_source, &self.prefix);
        let reason = match failure {
            BucketFailure::NoObject => "not found".to_owned(),
            BucketFailure::Denied(reason) => reason,
            // The client does not classify the errors of listings and batch deletions.
            BucketFailure::Other(BlobError::Unavailable(text)) if text.contains("AccessDenied") => {
                text
            }
            BucketFailure::Other(error) => return error,
        };
        self.error(&format!(
            "to collect garbage, the credentials from {keys} need {permission} for `{prefix}/*`: \
             {reason}"
        ))
    }

    async fn download(
        &self,
        hash: &BlobHash,
        object: Path,
        runtime: &Handle,
    ) -> Result<Bytes, BlobError> {
        let found = match self.with_timeout(REQUEST_TIMEOUT, self.store.get(&object)).await {
            Ok(found) => found,
            Err(BucketFailure::NoObject) => {
                let reason = format!("{} has no object {object}", self.name);
                return Err(BlobError::NotFound(*hash, reason));
            }
            Err(BucketFailure::Denied(_)) => {
                let reason =
                    format!("{} has no object {object}, or access to it is denied", self.name);
                return Err(BlobError::NotFound(*hash, reason));
            }
            Err(BucketFailure::Other(error)) => return Err(error),
        };
        let corrupt = |reason: &str| {
            BlobError::CorruptObject(format!(
                "{}: object {object} is corrupt: {reason}; upload the same content again",
                self.name
            ))
        };
        let size = found.meta.size;
        let Some(len) = format::blob_len(size) else {
            return Err(corrupt(&format!("invalid object size {size}")));
        };
        let permit = self.download_budget.acquire(len).await;
        let _permit = permit.map_err(|error| BlobError::TimedOut(error.to_string()))?;
        let timeout = REQUEST_TIMEOUT + transfer::transfer_time(len);
        let file = match self.with_timeout(timeout, found.bytes()).await {
            Ok(file) => file,
            Err(BucketFailure::NoObject | BucketFailure::Denied(_)) => {
                return Err(corrupt("it disappeared during the download"));
            }
            Err(BucketFailure::Other(error)) => return Err(error),
        };
        let expected = *hash;
        let opened = blocking(runtime, move || Ok(format::decode(&expected, &file))).await?;
        opened.map_err(|reason| corrupt(&reason.to_string()))
    }

    fn object_path(&self, hash: &BlobHash) -> Path {
        object_path(&self.prefix, hash)
    }

    async fn with_timeout<T>(
        &self,
        timeout: Duration,
        request: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, BucketFailure> {
        match tokio::time::timeout(timeout, request).await {
            Ok(result) => result.map_err(|error| self.classify(&error)),
            Err(_) => {
                let text = format!("{}: no response within {timeout:?}", self.name);
                Err(BucketFailure::Other(BlobError::Unavailable(text)))
            }
        }
    }

    fn classify(&self, error: &Error) -> BucketFailure {
        let full_text = error.to_string();
        let (text, keys) = (to_single_line(&full_text), &self.credential_source);
        BucketFailure::Other(match error {
            Error::NotFound { .. } if text.contains("NoSuchBucket") => {
                self.error("the bucket does not exist; create it, or correct blobs.s3.bucket")
            }
            Error::NotFound { .. } => return BucketFailure::NoObject,
            // The credentials are valid, but lack the permission.
            Error::PermissionDenied { .. } if full_text.contains("AccessDenied") => {
                return BucketFailure::Denied(text);
            }
            Error::PermissionDenied { .. } | Error::Unauthenticated { .. } => {
                self.error(&format!("the credentials from {keys} were rejected: {text}"))
            }
            _ if full_text.contains("ExpiredToken") => self.error(&format!(
                "the temporary credentials from {keys} have expired; use blobs.s3.keys_file to \
                 replace credentials without a restart: {text}"
            )),
            _ => BlobError::Unavailable(format!("{}: {text}", self.name)),
        })
    }

    fn permission_error(&self, reason: &str) -> BlobError {
        let keys = &self.credential_source;
        self.error(&format!(
            "the credentials from {keys} need s3:GetObject and s3:PutObject for `{}/*`: {reason}",
            self.prefix
        ))
    }

    fn error(&self, reason: &str) -> BlobError {
        BlobError::Bucket(format!("{}: {reason}", self.name))
    }
}

impl BlobError {
    /// Whether a read found no intact copy of the blob.
    pub fn is_missing_or_corrupt(&self) -> bool {
        matches!(self, Self::NotFound(..) | Self::CorruptObject(_))
    }
}

/// Whether the service has certainly not executed a request, and never will. The client exposes the
/// status only in its message.
fn is_rejection(error: &Error) -> bool {
    let text = error.to_string();
    text.contains("status code: 4") || text.contains("status code: 501")
}

fn object_path(prefix: &Path, hash: &BlobHash) -> Path {
    let name = hash.to_string();
    prefix.clone().join(&name[..1]).join(name)
}

enum BucketFailure {
    NoObject,
    /// The credentials lack the permission, or the object is missing and listing is not allowed.
    Denied(String),
    Other(BlobError),
}

fn builder(options: &S3Options, credentials: &S3Credentials) -> AmazonS3Builder {
    let backoff = BackoffConfig {
        init_backoff: Duration::from_millis(100),
        max_backoff: Duration::from_secs(1),
        base: 2.0,
    };
    let retry = RetryConfig { backoff, max_retries: MAX_RETRIES, retry_timeout: RETRY_TIMEOUT };
    s3::builder(options, credentials.provider.clone()).with_retry(retry)
}

/// The timeout of an upload of `len` bytes, including its retries.
fn upload_timeout(len: u64) -> Duration {
    REQUEST_TIMEOUT + Duration::from_secs(len / MIN_UPLOAD_RATE)
}
