//! Path limits in every interface, partial uploads, and deep or wide trees.

use faasm::api::files::{FilesView, UsageView};
use faasm::tar::{END, TarKind, TarMember};
use faasm_testkit::client::Response;
use faasm_testkit::processes::Processes;

use super::{ok, shell};

fn request(cluster: &Processes, method: &str, path: &str, body: &[u8]) -> Response {
    cluster.request(1, &format!("{method} /v1/files/alice/{path}"), body)
}

fn usage(cluster: &Processes, path: &str) -> UsageView {
    request(cluster, "GET", &format!("{path}?usage"), b"").json()
}

/// An archive of members without content.
fn archive(members: impl Iterator<Item = (String, TarKind)>) -> Vec<u8> {
    let head =
        |(path, kind)| TarMember { path, kind, mode: 0o644, size: 0, modified: 0 }.pax_header();
    members.flat_map(head).chain(END).collect()
}

#[test]
fn no_request_creates_a_path_beyond_the_limit() {
    let cluster = Processes::up(1);
    // Both are 3,000 bytes long.
    let (deep, other) = (format!("{}/", "d".repeat(249)).repeat(12), "o".repeat(249) + "/");
    let other = other.repeat(12);
    assert_eq!(request(&cluster, "PUT", &format!("{deep}f?parents"), b"text").status, 201);
    assert_eq!(request(&cluster, "PUT", &format!("link?link={deep}"), b"").status, 201);
    let (top, before) = (&deep[..249], usage(&cluster, ""));
    let body = archive([(format!("{other}f"), TarKind::File)].into_iter());
    for (method, path) in [
        ("PUT", format!("{deep}?unpack")),
        ("PUT", "link?unpack".to_owned()),
        ("PUT", format!("link/{other}f?parents")),
        ("PUT", format!("link/{other}?parents&folder")),
        ("PUT", format!("new/link?parents&link={deep}{other}")),
        ("POST", format!("{top}?parents&copy={other}x")),
        ("POST", format!("{top}?parents&rename={other}x")),
    ] {
        let response = request(&cluster, method, &path, &body);
        assert!(response.status == 400 && response.text().contains("4,096"), "{}", response.text());
        assert_eq!(usage(&cluster, ""), before, "{method} {path}");
    }
}

#[test]
fn many_long_link_targets_leave_the_tree_readable() {
    let cluster = Processes::up(1);
    let links = (0..600).map(|n| (format!("l{n}"), TarKind::Link("t".repeat(4_000))));
    assert_eq!(request(&cluster, "PUT", "d?unpack&parents", &archive(links)).status, 200);
    assert_eq!(usage(&cluster, "d").links, 600);
}

#[test]
fn a_resumed_upload_is_rejected_on_every_route() {
    let (cluster, dir) = (Processes::up(1), tempfile::tempdir().unwrap());
    assert_eq!(request(&cluster, "PUT", "f", b"whole").status, 201);
    let call = "0".repeat(32);
    for route in [
        "files/alice/f".to_owned(),
        "files/alice/d?unpack".to_owned(),
        "state/alice/k".to_owned(),
        "functions/alice/f".to_owned(),
        "schedules/alice/s".to_owned(),
        format!("calls/{call}/stdin"),
        format!("calls/{call}/files/f"),
    ] {
        let url = format!("{}/v1/{route}", cluster.base(1));
        let curl = format!("seq 9999 > big; curl -sS -w '%{{http_code}}' -C 1000 -T big '{url}'");
        let output = shell(dir.path(), &curl);
        assert!(output.contains("Content-Range") && output.ends_with("400"), "{route}: {output}");
    }
    assert_eq!(request(&cluster, "GET", "f", b"").body, b"whole");
}

#[test]
fn put_keeps_links_to_directories_and_get_takes_the_longest_name() {
    let (cluster, dir) = (Processes::up(1), tempfile::tempdir().unwrap());
    let name = "n".repeat(255);
    shell(dir.path(), &format!("mkdir -p from/link; echo text > from/link/{name}"));
    request(&cluster, "PUT", "to/real?folder&parents", b"");
    request(&cluster, "PUT", "to/link?link=real", b"");
    let local = |name| dir.path().join(name).display().to_string();
    ok(&cluster, 1, &["files", "put", &local("from"), "alice/to"]);
    ok(&cluster, 1, &["files", "get", "-r", "alice/to", &local("back")]);
    assert_eq!(shell(dir.path(), "readlink back/link; cat back/real/*"), "real\ntext\n");
}

#[test]
fn large_deep_tree_is_copied_packed_and_deleted() {
    let (cluster, dir) = (Processes::up(1), tempfile::tempdir().unwrap());
    let deep = "d/".repeat(1_900);
    assert_eq!(request(&cluster, "PUT", &format!("a/{deep}f?parents"), b"text").status, 201);
    assert_eq!(request(&cluster, "POST", "a?copy=b", b"").status, 200);
    assert_eq!(request(&cluster, "GET", &format!("b/{deep}f"), b"").body, b"text");
    let list = format!("curl -fsS '{}/v1/files/alice/b?pack' | tar -t | wc -l", cluster.base(1));
    assert_eq!(shell(dir.path(), &list), "1902\n");
    assert_eq!(request(&cluster, "DELETE", "b?recursive", b"").status, 200);
    assert_eq!(usage(&cluster, "").directories, 1_902);
}

#[test]
fn large_directory_is_listed_completely_and_deleted() {
    let cluster = Processes::up(1);
    let names: Vec<String> = (0..12_000).map(|n| format!("f{n:05}")).collect();
    let files = names.iter().rev().map(|name| (name.clone(), TarKind::File));
    assert_eq!(request(&cluster, "PUT", "d?unpack&parents", &archive(files)).status, 200);
    let (mut listed, mut next) = (Vec::new(), Some(String::new()));
    while let Some(after) = next {
        let page: FilesView = request(&cluster, "GET", &format!("d?after={after}"), b"").json();
        listed.extend(page.files.into_iter().map(|file| file.name));
        next = page.next;
    }
    assert!(listed == names);
    assert_eq!(request(&cluster, "DELETE", "d?recursive", b"").status, 200);
    assert_eq!(usage(&cluster, "").files, 0);
}
