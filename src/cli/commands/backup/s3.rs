//! A backup as an object in S3, with the settings of the AWS tools from the environment.

use std::cell::RefCell;
use std::io::{self, Read};
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes};
use faasm_blobs::s3;
use faasm_config::S3Options;
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use object_store::aws::AmazonS3;
use object_store::multipart::{MultipartStore, PartId};
use object_store::path::Path;
use object_store::{
    ClientOptions, GetOptions, GetRange, MultipartId, ObjectStore, ObjectStoreExt, PutPayload,
    RetryConfig,
};
use tokio::runtime::Runtime;

use super::s3_parts::MAX_PARTS;
use super::s3_retry::S3Retries;
use crate::connection::address::env_var;
use crate::exit::{CliError, CliResult};
use crate::out;
use crate::out::table;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for one part of an upload.
const PART_TIMEOUT: Duration = Duration::from_secs(300);
/// How long the service may be silent during a download.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// A large part has the time that it takes at this many bytes per second.
const MIN_UPLOAD_RATE: u64 = 1 << 20;
/// How long a command that has failed tries to delete its incomplete upload.
const ABORT_TIMEOUT: Duration = Duration::from_secs(10);
/// Covers the header of a backup, with its random id.
const PREFIX_BYTES: usize = 4 << 10;

pub struct S3Object {
    runtime: Runtime,
    store: AmazonS3,
    path: Path,
    url: String,
    retries: RefCell<S3Retries>,
}

impl S3Object {
    fn open(bucket: &str, key: &str, client: ClientOptions) -> CliResult<Self> {
        let url = format!("s3://{bucket}/{key}");
        let credentials = s3::env_credentials(env_var).map_err(|name| {
            CliError::usage(format!(
                "{name} is not set; {url} requires AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
            ))
        })?;
        let defaults = S3Options::default();
        let region = ["AWS_REGION", "AWS_DEFAULT_REGION"].into_iter().find_map(env_var);
        let (region, endpoint) = (region.unwrap_or(defaults.region), endpoint()?);
        let options = S3Options { bucket: bucket.to_owned(), region, endpoint, ..defaults };
        let client = client.with_allow_http(true).with_connect_timeout(CONNECT_TIMEOUT);
        let retry = RetryConfig { max_retries: 0, ..RetryConfig::default() };
        let builder =
            s3::builder(&options, credentials).with_retry(retry).with_client_options(client);
        let path = Path::parse(key).map_err(|error| CliError::usage(format!("{url}: {error}")))?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let store = builder.build().map_err(|error| failed(&url, &error))?;
        Ok(Self {
            runtime: runtime.map_err(CliError::local)?,
            store,
            path,
            url,
            retries: RefCell::default(),
        })
    }

    /// Pauses if the operation that failed should be repeated, and otherwise returns its error.
    async fn back_off(&self, error: object_store::Error) -> object_store::Result<()> {
        let is_first = !self.retries.borrow().is_failing();
        let delay = self.retries.borrow_mut().record_failure(&error, Instant::now());
        let Some(delay) = delay else { return Err(error) };
        if is_first {
            out::note(format_args!("faasm: warning: {}; retrying", failed(&self.url, &error)));
        }
        tokio::time::sleep(delay).await;
        Ok(())
    }

    async fn retry<T, F>(&self, request: impl Fn() -> F) -> object_store::Result<T>
    where
        F: Future<Output = object_store::Result<T>>,
    {
        loop {
            match request().await {
                Ok(response) => return Ok(response),
                Err(error) => self.back_off(error).await?,
            }
        }
    }

    /// Performs a request with retries. Its success ends an outage.
    fn request<T, F>(&self, request: impl Fn() -> F) -> CliResult<T>
    where
        F: Future<Output = object_store::Result<T>>,
    {
        let response = self.runtime.block_on(self.retry(request));
        let response = response.map_err(|error| failed(&self.url, &error))?;
        self.retries.borrow_mut().record_progress();
        Ok(response)
    }
}

fn endpoint() -> CliResult<Option<String>> {
    let names = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"];
    let Some(endpoint) = names.into_iter().find_map(env_var) else { return Ok(None) };
    let url =
        url::Url::parse(&endpoint).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    let url = url.ok_or_else(|| {
        CliError::usage(format!("the S3 endpoint {endpoint:?} is not an http:// or https:// URL"))
    })?;
    Ok(Some(url.as_str().trim_end_matches('/').to_owned()))
}

fn failed(url: &str, error: &object_store::Error) -> CliError {
    CliError::local(format!("{url}: {}", s3::to_single_line(&error.to_string())))
}

/// A multipart upload. The object appears, or replaces an earlier one, only at the commit.
pub struct S3Upload {
    object: S3Object,
    id: MultipartId,
    buffer: Vec<u8>,
    /// The size of all parts but the last.
    part_size: usize,
    parts: Vec<PartId>,
    /// The first bytes, which identify the backup.
    prefix: Vec<u8>,
    is_committed: bool,
}

impl S3Upload {
    pub fn begin(bucket: &str, key: &str, part_size: u64) -> CliResult<Self> {
        let timeout = PART_TIMEOUT.max(Duration::from_secs(part_size / MIN_UPLOAD_RATE));
        let object = S3Object::open(bucket, key, ClientOptions::new().with_timeout(timeout))?;
        let id = object.request(|| object.store.create_multipart(&object.path))?;
        let (buffer, parts, part_size) = (Vec::new(), Vec::new(), part_size as usize);
        Ok(Self { object, id, buffer, part_size, parts, prefix: Vec::new(), is_committed: false })
    }

    pub fn write(&mut self, bytes: &[u8]) -> CliResult<()> {
        self.prefix.extend(bytes.iter().take(PREFIX_BYTES - self.prefix.len()));
        self.buffer.extend_from_slice(bytes);
        while self.buffer.len() >= self.part_size {
            let rest = self.buffer.split_off(self.part_size);
            self.put_part(rest)?;
        }
        Ok(())
    }

    /// Discards what was written, and continues with a new upload.
    pub fn rewind(&mut self) -> CliResult<()> {
        if !self.parts.is_empty() {
            let S3Object { store, path, .. } = &self.object;
            let id = self.object.request(|| store.create_multipart(path))?;
            self.abort();
            self.id = id;
        }
        self.parts.clear();
        self.buffer.clear();
        self.prefix.clear();
        Ok(())
    }

    /// False only if the service confirms that the key is free. Credentials may lack read access.
    pub fn may_replace_object(&self) -> bool {
        let S3Object { runtime, store, path, retries, .. } = &self.object;
        let found = runtime.block_on(self.object.retry(|| store.head(path)));
        retries.borrow_mut().record_progress();
        !matches!(found, Err(object_store::Error::NotFound { .. }))
    }

    pub fn commit(mut self) -> CliResult<()> {
        if !self.buffer.is_empty() {
            self.put_part(Vec::new())?;
        }
        let S3Object { store, path, .. } = &self.object;
        let completed =
            self.object.request(|| store.complete_multipart(path, &self.id, self.parts.clone()));
        // If only the response was lost, a service may reject the repeated request.
        if let Err(error) = completed
            && !self.is_stored()
        {
            return Err(error);
        }
        self.is_committed = true;
        Ok(())
    }

    /// Whether the object is known to be this backup. An object appears only when it is whole.
    fn is_stored(&self) -> bool {
        let S3Object { store, path, .. } = &self.object;
        let found = self.object.request(|| store.get_range(path, 0..self.prefix.len() as u64));
        found.is_ok_and(|found| found == self.prefix)
    }

    /// Uploads the buffer, and replaces it with `rest`.
    fn put_part(&mut self, rest: Vec<u8>) -> CliResult<()> {
        let (S3Object { store, path, url, .. }, index) = (&self.object, self.parts.len());
        if index as u64 == MAX_PARTS {
            return Err(CliError::local(format!(
                "{url}: the backup exceeds {MAX_PARTS} parts of {}; use a larger --part-size",
                table::size(self.part_size as u64)
            )));
        }
        let part = PutPayload::from(std::mem::replace(&mut self.buffer, rest));
        self.parts
            .push(self.object.request(|| store.put_part(path, &self.id, index, part.clone()))?);
        Ok(())
    }

    fn abort(&self) {
        let S3Object { runtime, store, path, url, .. } = &self.object;
        let abort = self.object.retry(|| store.abort_multipart(path, &self.id));
        let error =
            match runtime.block_on(async { tokio::time::timeout(ABORT_TIMEOUT, abort).await }) {
                Ok(Ok(())) => return,
                Ok(Err(error)) => failed(url, &error).message,
                Err(_) => format!("{url}: timed out"),
            };
        out::note(format_args!(
            "faasm: warning: failed to delete the incomplete upload of {error}"
        ));
    }
}

impl Drop for S3Upload {
    fn drop(&mut self) {
        if !self.is_committed {
            self.abort();
        }
    }
}

/// A download that continues where it stopped if its connection fails.
pub struct S3Download {
    chunks: BoxStream<'static, object_store::Result<Bytes>>,
    rest: Bytes,
    received: u64,
    etag: Option<String>,
    object: S3Object,
    pub size: u64,
}

impl S3Download {
    pub fn begin(bucket: &str, key: &str) -> CliResult<Self> {
        let client = ClientOptions::new().with_timeout_disabled().with_read_timeout(READ_TIMEOUT);
        let object = S3Object::open(bucket, key, client)?;
        let found = object.request(|| object.store.get(&object.path))?;
        let (size, etag) = (found.meta.size, found.meta.e_tag.clone());
        Ok(Self {
            chunks: found.into_stream(),
            rest: Bytes::new(),
            received: 0,
            etag,
            object,
            size,
        })
    }

    /// Requests the rest of the object. Only data ends an outage, not the head of a response.
    fn resume(&mut self, error: object_store::Error) -> io::Result<()> {
        let S3Object { runtime, store, path, .. } = &self.object;
        runtime.block_on(self.object.back_off(error))?;
        let rest =
            GetOptions { range: Some(GetRange::Offset(self.received)), ..Default::default() };
        let found = runtime.block_on(self.object.retry(|| store.get_opts(path, rest.clone())))?;
        if found.meta.e_tag != self.etag {
            return Err(io::Error::other("the object was replaced during the download; try again"));
        }
        self.chunks = found.into_stream();
        Ok(())
    }
}

impl Read for S3Download {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.rest.is_empty() && self.received < self.size {
            match self.object.runtime.block_on(self.chunks.next()) {
                None => return Ok(0),
                Some(Err(error)) => self.resume(error)?,
                Some(Ok(chunk)) => {
                    self.object.retries.get_mut().record_progress();
                    self.received += chunk.len() as u64;
                    self.rest = chunk;
                }
            }
        }
        let count = self.rest.len().min(into.len());
        self.rest.copy_to_slice(&mut into[..count]);
        Ok(count)
    }
}
