//! A backup as an object in S3, with the settings of the AWS tools from the environment.

use std::io::{self, Read};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use object_store::aws::{AmazonS3, AmazonS3Builder, AwsCredential};
use object_store::client::StaticCredentialProvider;
use object_store::path::Path;
use object_store::{ClientOptions, MultipartUpload, ObjectStoreExt, RetryConfig};
use tokio::runtime::Runtime;

use crate::cli::exit::{CliError, CliResult};
use crate::cli::out;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for one part of an upload.
const PART_TIMEOUT: Duration = Duration::from_secs(300);
/// How long the service may be silent during a download.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
const MAX_RETRIES: usize = 5;
/// The size of the first parts. An upload can have only 10,000 parts, so they grow by this size
/// after every [`PARTS_PER_STEP`], which allows for 800 GiB.
const PART_BYTES: usize = 8 << 20;
const PARTS_PER_STEP: usize = 500;
/// Error messages from the service are truncated to this many characters.
const MAX_ERROR_CHARS: usize = 600;

pub struct S3Object {
    runtime: Runtime,
    store: AmazonS3,
    path: Path,
    url: String,
}

impl S3Object {
    fn open(bucket: &str, key: &str, client: ClientOptions) -> CliResult<Self> {
        let url = format!("s3://{bucket}/{key}");
        let var = |name: &str| {
            let value = std::env::var(name).ok().map(|value| value.trim().to_owned());
            value.filter(|value| !value.is_empty())
        };
        let require = |name: &str| {
            var(name).ok_or_else(|| {
                CliError::usage(format!(
                    "{name} is not set; {url} requires AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
                ))
            })
        };
        let (key_id, secret_key) =
            (require("AWS_ACCESS_KEY_ID")?, require("AWS_SECRET_ACCESS_KEY")?);
        let credentials = AwsCredential { key_id, secret_key, token: var("AWS_SESSION_TOKEN") };
        let region = var("AWS_REGION").or_else(|| var("AWS_DEFAULT_REGION"));
        // The client uses the default provider of the process, which may be installed already.
        let _ = rustls::crypto::ring::default_provider().install_default();
        let mut builder = AmazonS3Builder::new()
            .with_bucket_name(bucket)
            .with_region(region.as_deref().unwrap_or("us-east-1"))
            // Without explicit credentials, the client would query the instance metadata service.
            .with_credentials(Arc::new(StaticCredentialProvider::new(credentials)))
            .with_retry(RetryConfig { max_retries: MAX_RETRIES, ..RetryConfig::default() })
            .with_client_options(
                client.with_allow_http(true).with_connect_timeout(CONNECT_TIMEOUT),
            );
        if let Some(endpoint) =
            ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"].into_iter().find_map(var)
        {
            let parsed = url::Url::parse(&endpoint).ok();
            let parsed = parsed.filter(|parsed| matches!(parsed.scheme(), "http" | "https"));
            let invalid = || {
                CliError::usage(format!(
                    "the S3 endpoint {endpoint:?} is not an http:// or https:// URL"
                ))
            };
            builder =
                builder.with_endpoint(parsed.ok_or_else(invalid)?.as_str().trim_end_matches('/'));
        }
        let path = Path::parse(key).map_err(|error| CliError::usage(format!("{url}: {error}")))?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let store = builder.build().map_err(|error| failed(&url, &error))?;
        Ok(Self { runtime: runtime.map_err(CliError::local)?, store, path, url })
    }
}

fn failed(url: &str, error: &object_store::Error) -> CliError {
    let reason: String = error.to_string().chars().take(MAX_ERROR_CHARS).collect();
    CliError::local(format!("{url}: {}", reason.replace('\n', " ")))
}

/// A multipart upload. The object appears, or replaces an earlier one, only at the commit.
pub struct S3Upload {
    object: S3Object,
    upload: Box<dyn MultipartUpload>,
    buffer: Vec<u8>,
    parts: usize,
    is_committed: bool,
}

impl S3Upload {
    pub fn begin(bucket: &str, key: &str) -> CliResult<Self> {
        let object = S3Object::open(bucket, key, ClientOptions::new().with_timeout(PART_TIMEOUT))?;
        let upload = object.runtime.block_on(object.store.put_multipart(&object.path));
        let upload = upload.map_err(|error| failed(&object.url, &error))?;
        Ok(Self { object, upload, buffer: Vec::new(), parts: 0, is_committed: false })
    }

    pub fn write(&mut self, bytes: &[u8]) -> CliResult<()> {
        self.buffer.extend_from_slice(bytes);
        // Some services require all parts but the last to have exactly the same size.
        let size = PART_BYTES * (1 + self.parts / PARTS_PER_STEP);
        while self.buffer.len() >= size {
            let rest = self.buffer.split_off(size);
            self.put_part(rest)?;
        }
        Ok(())
    }

    pub fn commit(mut self) -> CliResult<()> {
        if !self.buffer.is_empty() {
            self.put_part(Vec::new())?;
        }
        let completed = self.object.runtime.block_on(self.upload.complete());
        self.is_committed = completed.is_ok();
        completed.map(drop).map_err(|error| failed(&self.object.url, &error))
    }

    /// Uploads the buffer, and replaces it with `rest`.
    fn put_part(&mut self, rest: Vec<u8>) -> CliResult<()> {
        let part = std::mem::replace(&mut self.buffer, rest);
        self.parts += 1;
        let put = self.object.runtime.block_on(async { self.upload.put_part(part.into()).await });
        put.map_err(|error| failed(&self.object.url, &error))
    }
}

impl Drop for S3Upload {
    fn drop(&mut self) {
        if !self.is_committed
            && let Err(error) = self.object.runtime.block_on(self.upload.abort())
        {
            let error = failed(&self.object.url, &error);
            out::note(format_args!(
                "faasm: warning: failed to delete the incomplete upload of {error}"
            ));
        }
    }
}

pub struct S3Download {
    chunks: BoxStream<'static, object_store::Result<Bytes>>,
    rest: Bytes,
    object: S3Object,
    pub size: u64,
}

impl S3Download {
    pub fn begin(bucket: &str, key: &str) -> CliResult<Self> {
        let client = ClientOptions::new().with_timeout_disabled().with_read_timeout(READ_TIMEOUT);
        let object = S3Object::open(bucket, key, client)?;
        let found = object.runtime.block_on(object.store.get(&object.path));
        let found = found.map_err(|error| failed(&object.url, &error))?;
        Ok(Self { size: found.meta.size, chunks: found.into_stream(), rest: Bytes::new(), object })
    }
}

impl Read for S3Download {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.rest.is_empty() {
            let Some(chunk) = self.object.runtime.block_on(self.chunks.next()) else {
                return Ok(0);
            };
            self.rest = chunk.map_err(io::Error::other)?;
        }
        let count = self.rest.len().min(into.len());
        self.rest.copy_to_slice(&mut into[..count]);
        Ok(count)
    }
}
