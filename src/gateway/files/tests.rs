//! Tests of the file routes over in-memory trees, including access control.

mod conditions;
mod failures;

use std::collections::HashMap;

use axum::Router;
use axum::body::Body;
use bytes::Bytes;
use faasm_api::files::{FileView, FilesView, UsageView};
use faasm_state::fake::{MemoryPrimary, tree_log};
use faasm_types::id::{CallId, Name};
use faasm_util::budget::ByteBudget;
use faasm_wire::users::UserRole;
use http::header::{HeaderName, IF_MATCH, IF_NONE_MATCH, RANGE};
use http_body_util::BodyExt;
use parking_lot::Mutex;

use super::*;
use crate::admission::access::{RequestCaller, RouteAccess, UserDirectory};
use crate::routes::{build, row};

/// Trees whose logs are in memory.
struct MemoryTrees(Mutex<HashMap<Name, Arc<TreeMount>>>, Arc<MemoryPrimary>);

impl FileTrees for MemoryTrees {
    fn user_tree(&self, user: &Name) -> Arc<TreeMount> {
        let mut trees = self.0.lock();
        let tree = trees.entry(user.clone()).or_insert_with(|| {
            let log = tree_log(self.1.clone(), user, 2);
            TreeMount::with_log(log, ByteBudget::new(1 << 30), &tokio::runtime::Handle::current())
        });
        tree.clone()
    }

    fn job_tree(&self, user: &Name, _job: CallId, _: u32) -> Arc<TreeMount> {
        self.user_tree(user)
    }

    fn checkpointed_tree(&self, user: &Name, job: CallId, attempt: u32) -> Arc<TreeMount> {
        self.job_tree(user, job, attempt)
    }

    fn delete_job_tree(&self, _user: &Name, _job: (CallId, u32), _: bool) {}
}

struct FilesFixture {
    router: Router,
    owner: Arc<MemoryPrimary>,
    /// The tree of alice.
    mount: Arc<TreeMount>,
    budget: BodyBudget,
}

struct FilesTestResponse {
    status: u16,
    headers: HeaderMap,
    body: Bytes,
}

impl FilesTestResponse {
    fn json<T: serde::de::DeserializeOwned>(&self) -> T {
        serde_json::from_slice(&self.body)
            .unwrap_or_else(|reason| panic!("{reason}: {:?}", self.body))
    }

    fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().unwrap())
    }
}

impl FilesFixture {
    fn new() -> Self {
        let (owner, budget) = (MemoryPrimary::new(), BodyBudget::new(1 << 30));
        let trees = Arc::new(MemoryTrees(Mutex::default(), owner.clone()));
        let mount = trees.user_tree(&Name::new("alice").unwrap());
        let routes = FileRoutes { trees, budget: budget.clone() };
        let mut rows = Vec::new();
        for path in ["/v1/files/{user}", "/v1/files/{user}/", "/v1/files/{user}/{*path}"] {
            rows.push(row("GET", path, RouteAccess::User, get));
            rows.push(row("PUT", path, RouteAccess::User, put));
            rows.push(row("DELETE", path, RouteAccess::User, delete));
            rows.push(row("POST", path, RouteAccess::User, post));
        }
        let router = build(rows, Arc::new(UserDirectory::unguarded())).with_state(routes);
        Self { router, owner, mount, budget }
    }

    /// Returns the response with its body unread.
    async fn send(
        &self,
        line: &str,
        head: &[(HeaderName, &str)],
        body: impl Into<Body>,
    ) -> axum::response::Response {
        use tower::ServiceExt;
        let (method, path) = line.split_once(' ').unwrap();
        let mut request = http::Request::builder().method(method).uri(format!("/v1/files/{path}"));
        for (name, value) in head {
            request = request.header(name, *value);
        }
        let mut request = request.body(body.into()).unwrap();
        let caller = RequestPrincipal::for_test("alice", UserRole::User);
        request.extensions_mut().insert(RequestCaller(Ok(caller)));
        self.router.clone().oneshot(request).await.unwrap()
    }

    async fn request_with(
        &self,
        line: &str,
        head: &[(HeaderName, &str)],
        body: impl Into<Body>,
    ) -> FilesTestResponse {
        let (head, body) = self.send(line, head, body).await.into_parts();
        let body = body.collect().await.unwrap().to_bytes();
        FilesTestResponse { status: head.status.as_u16(), headers: head.headers, body }
    }

    async fn request(&self, line: &str, body: &str) -> FilesTestResponse {
        self.request_with(line, &[], body.to_owned()).await
    }

    async fn status(&self, line: &str, body: &str) -> u16 {
        self.request(line, body).await.status
    }

    async fn names(&self, line: &str) -> Vec<String> {
        let listed: FilesView = self.request(line, "").await.json();
        listed.files.into_iter().map(|file| file.name).collect()
    }
}

#[tokio::test]
async fn a_file_is_put_and_read_whole_and_in_parts() {
    let files = FilesFixture::new();
    assert_eq!(files.status("PUT alice/a/b", "text").await, 404, "the parent directory is missing");
    let put = files.request("PUT alice/a/b?parents&mode=750", "0123456789").await;
    let view: FileView = put.json();
    assert_eq!((put.status, view.size, view.mode.as_str()), (201, 10, "0750"));
    let got = files.request("GET alice/a/b", "").await;
    assert_eq!((got.status, &got.body[..]), (200, &b"0123456789"[..]));
    assert_eq!((got.header("etag"), got.header("content-length")), (put.header("etag"), "10"));
    assert!(got.header("last-modified").ends_with(" GMT"));
    let part = files.request_with("GET alice/a/b", &[(RANGE, "bytes=2-4")], "").await;
    assert_eq!((part.status, &part.body[..]), (206, &b"234"[..]));
    assert_eq!(part.header("content-range"), "bytes 2-4/10");
    let none = files.request_with("GET alice/a/b", &[(RANGE, "bytes=10-")], "").await;
    assert_eq!((none.status, none.header("content-range")), (416, "bytes */10"));
    let head = files.request("HEAD alice/a/b", "").await;
    assert_eq!((head.status, head.body.len(), head.header("content-length")), (200, 0, "10"));
    let old = got.header("etag");
    let same = files.request_with("GET alice/a/b", &[(IF_NONE_MATCH, old)], "").await;
    assert_eq!((same.status, same.body.len()), (304, 0));
    // Of those who read the same version one writes.
    let put = files.request_with("PUT alice/a/b", &[(IF_MATCH, old)], "new").await;
    assert_eq!(put.status, 200);
    for condition in [(IF_MATCH, old), (IF_NONE_MATCH, "*")] {
        let late = files.request_with("PUT alice/a/b", &[condition], "late").await;
        assert_eq!(
            (late.status, late.json::<serde_json::Value>()["error"]["code"].clone()),
            (412, "FAASM_EEXIST".into())
        );
    }
    let got = files.request("GET alice/a/b", "").await;
    assert_eq!(&got.body[..], b"new");
    assert_eq!(
        files.request("GET alice/a/b?info", "").await.json::<FileView>().mode,
        "0750",
        "kept"
    );
    assert_eq!(files.status("PUT alice/a", "x").await, 409);
    assert_eq!(files.status("PUT alice/a/b/c", "x").await, 409);
    assert_eq!(files.status("GET bob/a", "").await, 403);
    assert_eq!(files.status("GET alice/none", "").await, 404);
    assert_eq!(files.status("GET alice/a/b?offset=3", "").await, 400);
}

#[tokio::test]
async fn directories_are_listed_page_by_page() {
    let files = FilesFixture::new();
    for name in ["c", "a", "e", "b", "d"] {
        assert_eq!(files.status(&format!("PUT alice/{name}"), name).await, 201);
    }
    assert_eq!(files.names("GET alice").await, ["a", "b", "c", "d", "e"]);
    assert_eq!(files.names("GET alice/").await.len(), 5);
    let page: FilesView = files.request("GET alice?most=2&after=a", "").await.json();
    assert_eq!((page.files.len(), page.next.as_deref()), (2, Some("c")));
    let page: FilesView = files.request("GET alice?most=2&after=c", "").await.json();
    assert_eq!((page.files[1].name.as_str(), page.next), ("e", None));
}

#[tokio::test]
async fn names_are_made_moved_copied_and_removed() {
    let files = FilesFixture::new();
    assert_eq!(files.status("PUT alice/d?folder", "").await, 201);
    assert_eq!(files.status("PUT alice/d?folder", "").await, 409);
    assert_eq!(files.status("PUT alice/d?folder&parents", "").await, 200);
    files.request("PUT alice/d/f", "text").await;
    let link: FileView = files.request("PUT alice/to?link=d%2Ff", "").await.json();
    assert_eq!((link.kind.as_str(), link.target.as_deref()), ("link", Some("d/f")));
    assert_eq!(&files.request("GET alice/to", "").await.body[..], b"text");
    assert_eq!(files.status("POST alice/d?copy=e%2Fd", "").await, 404);
    assert_eq!(files.status("POST alice/d?copy=e%2Fd&parents", "").await, 200);
    assert_eq!(files.status("POST alice/d?copy=d%2Fd", "").await, 400, "not into itself");
    assert_eq!(files.status("POST alice/d/f?rename=g", "").await, 200);
    assert_eq!(files.status("GET alice/to", "").await, 404);
    assert_eq!(&files.request("GET alice/e/d/f", "").await.body[..], b"text");
    let usage: UsageView = files.request("GET alice?usage", "").await.json();
    assert_eq!(usage, UsageView { files: 2, directories: 4, links: 1, bytes: 8 });
    assert_eq!(files.status("DELETE alice/e", "").await, 409, "it is not empty");
    assert_eq!(files.status("DELETE alice/e?recursive", "").await, 200);
    assert_eq!(files.status("DELETE alice/to", "").await, 200);
    assert_eq!(files.status("DELETE alice/to", "").await, 404);
    assert_eq!(files.status("DELETE alice/?recursive", "").await, 403);
    assert_eq!(files.names("GET alice").await, ["d", "g"]);
}

#[tokio::test]
async fn a_directory_round_trips_through_an_archive() {
    let files = FilesFixture::new();
    // One with pieces of its own, one in the log, and many that go together.
    let long: Vec<u8> = (0..(9 << 20) + 5).map(|at| (at % 251) as u8).collect();
    let put = files.request_with("PUT alice/in/long?parents", &[], long.clone()).await;
    assert_eq!(put.status, 201);
    let dated = "modified=2001-02-03T04:05:06.000000007Z&mode=700";
    files.request(&format!("PUT alice/in/sub/run?parents&{dated}"), "#!").await;
    files.request("PUT alice/in/sub/empty", "").await;
    files.request("PUT alice/in/to?link=sub%2Frun", "").await;
    let packed = files.request("GET alice/in?pack", "").await;
    assert_eq!((packed.status, packed.header("content-type")), (200, "application/x-tar"));
    let back = files.request_with("PUT alice/out/a?unpack&parents", &[], packed.body.clone()).await;
    let usage = UsageView { files: 3, directories: 2, links: 1, bytes: long.len() as u64 + 2 };
    assert_eq!((back.status, back.json::<UsageView>()), (200, usage));
    assert!(files.request("GET alice/out/a/long", "").await.body == long);
    let run: FileView = files.request("GET alice/out/a/sub/run?info", "").await.json();
    let modified = "2001-02-03T04:05:06.000000007Z";
    assert_eq!((run.mode.as_str(), run.modified.as_str()), ("0700", modified));
    let to: FileView = files.request("GET alice/out/a/to?info", "").await.json();
    assert_eq!(to.target.as_deref(), Some("sub/run"));
    // Once more over what is there, and one that is cut short.
    let again = files.request_with("PUT alice/out/a?unpack", &[], packed.body.clone()).await;
    assert_eq!(again.status, 200);
    let cut =
        files.request_with("PUT alice/out/b?unpack&parents", &[], packed.body.slice(..9000)).await;
    assert_eq!(cut.status, 400);
    let copy = files.request("POST alice/in?copy=copied", "").await;
    assert_eq!(copy.status, 200);
    assert!(files.request("GET alice/copied/long", "").await.body == long);
}
