use std::collections::BTreeMap;
use std::fs;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use faasm_config::{BlobOptions, S3Options};
use faasm_types::id::BlobHash;
use futures_util::StreamExt;
use http::{Method, Request, StatusCode};
use object_store::ObjectStoreExt;
use object_store::memory::InMemory;
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::runtime::Handle;

use super::fabric::{blob, soon};
use crate::BlobError;
use crate::bucket::BlobBucket;
use crate::bucket_store::BucketStore;
use crate::credentials::S3Credentials;

/// A node over a bucket that is in memory.
async fn node(bucket: &Arc<InMemory>) -> (Arc<BucketStore>, TempDir) {
    let bucket = BlobBucket::from_store(bucket.clone(), "bucket `b`".to_owned(), "some/prefix");
    start_store(bucket).await
}

async fn start_store(bucket: BlobBucket) -> (Arc<BucketStore>, TempDir) {
    let dir = tempfile::tempdir().unwrap();
    let (path, options) = (dir.path().to_owned(), BlobOptions::default());
    let shared = BucketStore::start(bucket, path, &options, Handle::current()).await;
    (Arc::new(shared.unwrap()), dir)
}

fn object(hash: &BlobHash) -> object_store::path::Path {
    let name = hash.to_string();
    object_store::path::Path::from(format!("some/prefix/{}/{name}", &name[..1]))
}

#[tokio::test]
async fn what_one_node_puts_another_gets_and_caches() {
    let bucket = Arc::new(InMemory::new());
    let (one, _dir) = node(&bucket).await;
    let (two, dir) = node(&bucket).await;
    for len in [0, 1, 300_000] {
        let bytes = blob(1, len);
        let hash = one.put(bytes.clone(), soon()).await.unwrap();
        assert_eq!(two.get(hash, soon()).await.as_ref(), Ok(&bytes));
        // From the cache, and if that is damaged, from the bucket.
        bucket.delete(&object(&hash)).await.unwrap();
        assert_eq!(two.get(hash, soon()).await.as_ref(), Ok(&bytes));
        let name = hash.to_string();
        fs::write(dir.path().join(&name[..1]).join(&name), "damaged").unwrap();
        let error = two.get(hash, soon()).await.unwrap_err();
        assert!(matches!(error, BlobError::NotFound(of, _) if of == hash), "{error}");
        one.put(bytes.clone(), soon()).await.unwrap();
        assert_eq!(two.get(hash, soon()).await.as_ref(), Ok(&bytes));
    }
}

#[tokio::test]
async fn a_corrupt_object_is_never_returned() {
    let bucket = Arc::new(InMemory::new());
    let (one, _dir) = node(&bucket).await;
    let (two, dir) = node(&bucket).await;
    let bytes = blob(1, 1000);
    let hash = one.put(bytes.clone(), soon()).await.unwrap();
    let whole = bucket.get(&object(&hash)).await.unwrap().bytes().await.unwrap();
    let mut flipped = whole.to_vec();
    flipped[500] ^= 1;
    let mut longer = whole.to_vec();
    longer.push(0);
    let damaged = [flipped, longer, whole[..700].to_vec(), Vec::new(), vec![0; 5000]];
    for object_bytes in damaged {
        bucket.put(&object(&hash), object_bytes.into()).await.unwrap();
        let error = two.get(hash, soon()).await.unwrap_err().to_string();
        assert!(error.contains("is corrupt") && error.contains("bucket `b`"), "{error}");
    }
    let left: Vec<_> = fs::read_dir(dir.path())
        .unwrap()
        .flat_map(|sub| fs::read_dir(sub.unwrap().path()).unwrap())
        .collect();
    assert!(left.is_empty(), "{left:?}");
    // To upload it again heals it.
    one.put(bytes.clone(), soon()).await.unwrap();
    assert_eq!(two.get(hash, soon()).await, Ok(bytes));
}

#[tokio::test]
async fn an_unreachable_service_is_named_and_the_deadline_is_kept() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let options = options(listener.local_addr().unwrap());
    // It takes connections, and closes them.
    let broken = tokio::spawn(async move { while listener.accept().await.is_ok() {} });
    let keys = S3Credentials::from_static("id", "secret");
    let bucket = BlobBucket::open(&options, &keys).unwrap();
    assert_eq!(bucket.probe().await, Ok(()), "a node starts without it");
    let (shared, _dir) = start_store(bucket).await;
    let error = shared.put(blob(1, 10), soon()).await.unwrap_err();
    let BlobError::Unavailable(reason) = &error else { panic!("{error}") };
    assert!(reason.contains("`blobs` at http://127.0.0.1:"), "{reason}");
    let error = shared.get(BlobHash::of(b"x"), soon()).await.unwrap_err();
    assert!(matches!(error, BlobError::Unavailable(_)), "{error}");
    let error = shared.put(blob(1, 10), Instant::now() + Duration::from_millis(1)).await;
    assert!(matches!(error, Err(BlobError::TimedOut(_))), "{error:?}");
    broken.abort();
}

fn options(at: std::net::SocketAddr) -> S3Options {
    S3Options {
        bucket: "blobs".to_owned(),
        endpoint: Some(format!("http://{at}")),
        allow_http: true,
        ..S3Options::default()
    }
}

/// An S3 service on loopback, for keys that may not list the bucket.
#[derive(Default)]
struct MockS3Service {
    objects: Mutex<BTreeMap<String, Bytes>>,
    /// If set, every request fails with this status and error code.
    rejection: Option<(StatusCode, &'static str)>,
    /// Whether the keys may write.
    can_write: bool,
    /// The status of the response to `DeleteObjects`.
    bulk_delete_status: StatusCode,
    /// The delay after each chunk of an upload.
    pause: Duration,
}

impl MockS3Service {
    async fn start(self) -> S3Options {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let at = listener.local_addr().unwrap();
        let service = Arc::new(self);
        let handler = move |request: Request<Body>| {
            let service = service.clone();
            async move { service.respond(request).await }
        };
        let router = axum::Router::new().fallback(handler);
        tokio::spawn(async move { axum::serve(listener, router).await });
        options(at)
    }

    async fn respond(&self, request: Request<Body>) -> Response {
        let error = |status: StatusCode, code: &str| {
            (status, format!("<Error><Code>{code}</Code></Error>")).into_response()
        };
        let denied = || error(StatusCode::FORBIDDEN, "AccessDenied");
        let (head, body) = request.into_parts();
        if let Some((status, code)) = self.rejection {
            return error(status, code);
        }
        let name = head.uri.path().to_owned();
        if head.method == Method::POST {
            return error(self.bulk_delete_status, "NotImplemented");
        }
        if head.method == Method::DELETE {
            return match self.objects.lock().remove(&name) {
                Some(_) => StatusCode::NO_CONTENT.into_response(),
                None => error(StatusCode::NOT_FOUND, "NoSuchKey"),
            };
        }
        if head.method == Method::PUT {
            let mut bytes = Vec::new();
            let mut body = body.into_data_stream();
            while let Some(piece) = body.next().await {
                bytes.extend_from_slice(&piece.unwrap());
                tokio::time::sleep(self.pause).await;
            }
            if !self.can_write {
                return denied();
            }
            self.objects.lock().insert(name, bytes.into());
            return [("etag", "\"x\"")].into_response();
        }
        let Some(bytes) = self.objects.lock().get(&name).cloned() else { return denied() };
        let headers = [("etag", "\"x\""), ("last-modified", "Tue, 01 Jul 2025 00:00:00 GMT")];
        if head.headers.contains_key("range") {
            let range = [("content-range", format!("bytes 0-0/{}", bytes.len()))];
            return (StatusCode::PARTIAL_CONTENT, headers, range, bytes.slice(..1)).into_response();
        }
        (headers, bytes).into_response()
    }
}

#[tokio::test]
async fn credentials_do_not_need_the_list_permission() {
    let options = MockS3Service { can_write: true, ..MockS3Service::default() }.start().await;
    let bucket = BlobBucket::open(&options, &S3Credentials::from_static("id", "secret")).unwrap();
    for _ in 0..2 {
        assert_eq!(bucket.probe().await, Ok(()));
    }
    let bytes = blob(1, 1000);
    let hash = BlobHash::of(&bytes);
    let error = bucket.get(&hash, &Handle::current()).await.unwrap_err();
    assert!(matches!(error, BlobError::NotFound(of, _) if of == hash), "{error}");
    bucket.put(&hash, bytes.clone()).await.unwrap();
    assert_eq!(bucket.get(&hash, &Handle::current()).await, Ok(bytes));
}

#[tokio::test]
async fn invalid_expired_and_read_only_credentials_are_distinguished() {
    let rejecting = |status, code| MockS3Service {
        rejection: Some((status, code)),
        ..MockS3Service::default()
    };
    let services = [
        (
            rejecting(StatusCode::FORBIDDEN, "InvalidAccessKeyId"),
            "AWS_SECRET_ACCESS_KEY were rejected",
        ),
        (
            rejecting(StatusCode::FORBIDDEN, "SignatureDoesNotMatch"),
            "AWS_SECRET_ACCESS_KEY were rejected",
        ),
        (rejecting(StatusCode::BAD_REQUEST, "ExpiredToken"), "have expired"),
        (MockS3Service::default(), "need s3:GetObject and s3:PutObject for `faasm/*`"),
    ];
    for (service, expected) in services {
        let bucket =
            BlobBucket::open(&service.start().await, &S3Credentials::from_static("id", "secret"))
                .unwrap();
        let error = bucket.probe().await.unwrap_err();
        assert!(matches!(error, BlobError::Bucket(_)), "{error}");
        assert!(error.to_string().contains(expected), "{error}");
    }
}

#[tokio::test]
async fn an_upload_may_take_longer_than_the_read_timeout() {
    let pause = Duration::from_millis(20);
    let options =
        MockS3Service { can_write: true, pause, ..MockS3Service::default() }.start().await;
    let read_timeout = Duration::from_millis(300);
    let bucket = BlobBucket::with_read_timeout(
        &options,
        &S3Credentials::from_static("id", "secret"),
        read_timeout,
    )
    .unwrap();
    let bytes = blob(1, 20 << 20);
    let started = Instant::now();
    bucket.put(&BlobHash::of(&bytes), bytes).await.unwrap();
    assert!(started.elapsed() > read_timeout, "it was sent in {:?}", started.elapsed());
}

#[tokio::test]
async fn blobs_are_deleted_one_at_a_time_if_the_service_rejects_batches() {
    // After status 500, the batch may still be executed, so the deletion must not count as done.
    for (status, falls_back) in [(400, true), (404, true), (405, true), (501, true), (500, false)] {
        let bulk_delete_status = StatusCode::from_u16(status).unwrap();
        let service = MockS3Service { can_write: true, bulk_delete_status, ..Default::default() };
        let keys = S3Credentials::from_static("id", "secret");
        let bucket = BlobBucket::open(&service.start().await, &keys).unwrap();
        let bytes = blob(1, 1000);
        let hash = BlobHash::of(&bytes);
        bucket.put(&hash, bytes).await.unwrap();
        let deadline = Instant::now() + Duration::from_secs(60);
        let deleted = bucket.delete(&[BlobHash::of(b"missing"), hash], deadline).await;
        assert_eq!(deleted.is_ok(), falls_back, "{status}: {deleted:?}");
        assert_eq!(bucket.get(&hash, &Handle::current()).await.is_err(), falls_back, "{status}");
    }
}
