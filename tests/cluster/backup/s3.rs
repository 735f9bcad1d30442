//! Backups in an S3 service that fails.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::Arc;

use faasm_testkit::processes::Processes;
use parking_lot::Mutex;

use super::losses::{incomplete_backup, lose_a_module};
use super::{MIB, must, pattern};
use crate::blobs::Server;

/// Stores one object. It rejects the second part several times, does not respond to the completion,
/// and cuts every download short.
#[derive(Default)]
struct UnreliableService {
    parts: Vec<Vec<u8>>,
    failures: usize,
    is_completed: bool,
}

impl UnreliableService {
    fn serve(&mut self, mut stream: TcpStream) {
        let mut reader = BufReader::new(&stream);
        let lines = reader.by_ref().lines().map(Result::unwrap);
        let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        let number = |prefix: &str| {
            let value = head.iter().find_map(|line| line.strip_prefix(prefix))?;
            value.split('-').next()?.parse::<usize>().ok()
        };
        let mut body = vec![0; number("content-length: ").unwrap_or(0)];
        reader.read_exact(&mut body).unwrap();
        let mut headers = "etag: \"1\"\r\nconnection: close\r\n".to_owned();
        let (status, response) = match head[0].split(' ').next().unwrap() {
            "PUT" if self.parts.len() == 1 && self.failures < 7 => {
                self.failures += 1;
                if self.failures == 1 {
                    return;
                }
                (503, Vec::new())
            }
            "PUT" => {
                self.parts.push(body);
                (200, Vec::new())
            }
            "POST" if self.is_completed => {
                (404, b"<Error><Code>NoSuchUpload</Code></Error>".to_vec())
            }
            "POST" if !self.parts.is_empty() => {
                self.is_completed = true;
                return;
            }
            "GET" => {
                let (mut object, range) = (self.parts.concat(), number("range: bytes="));
                let (start, len) = (range.unwrap_or(0), object.len());
                let last = number(&format!("range: bytes={start}-")).unwrap_or(len - 1);
                object.truncate(last + 1);
                headers += &format!("content-range: bytes {start}-{last}/{len}\r\n");
                (if range.is_some() { 206 } else { 200 }, object.split_off(start))
            }
            _ => (200, b"<Result><UploadId>1</UploadId><ETag>1</ETag></Result>".to_vec()),
        };
        let len = response.len();
        write!(stream, "HTTP/1.1 {status} -\r\n{headers}content-length: {len}\r\n\r\n").unwrap();
        stream.write_all(&response[..len.min(2 * MIB)]).unwrap();
    }
}

pub fn cluster_with_s3(endpoint: &str, config: &Path) -> Processes {
    let environment = vec![
        ("AWS_ACCESS_KEY_ID", "id".into()),
        ("AWS_SECRET_ACCESS_KEY", "secret".into()),
        ("AWS_ENDPOINT_URL_S3", endpoint.into()),
        ("XDG_CONFIG_HOME", config.to_owned()),
    ];
    Processes::with_environment(1, "", environment)
}

#[test]
fn an_incomplete_backup_replaces_no_object_in_a_bucket() {
    let Some(server) = Server::start() else { return };
    server.make_bucket("backups");
    let dir = tempfile::tempdir().unwrap();
    let cluster = cluster_with_s3(&server.endpoint, dir.path());
    let (taken, free) = ("s3://backups/taken", "s3://backups/free");
    cluster.run_ok(&["backup", taken]);
    let complete = cluster.run_ok(&["restore", taken, "--verify"]);
    lose_a_module(&cluster);
    assert!(incomplete_backup(&cluster, taken).starts_with("s3://backups/taken.incomplete-"));
    assert_eq!(cluster.run_ok(&["restore", taken, "--verify"]), complete);
    assert_eq!(incomplete_backup(&cluster, free), free);
}

#[test]
fn an_upload_and_a_download_continue_after_repeated_failures() {
    let (listener, dir) = (TcpListener::bind("127.0.0.1:0").unwrap(), tempfile::tempdir().unwrap());
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    let service = Arc::new(Mutex::new(UnreliableService::default()));
    let server = service.clone();
    std::thread::spawn(move || listener.incoming().for_each(|it| server.lock().serve(it.unwrap())));
    let cluster = cluster_with_s3(&endpoint, dir.path());
    must(&cluster.admin(), "PUT /v1/files/admin/large", &pattern(MIB).repeat(17));
    cluster.run_ok(&["backup", "s3://bucket/key", "--part-size", "5MiB"]);
    let sizes: Vec<usize> = service.lock().parts.iter().map(Vec::len).collect();
    assert_eq!(sizes[..sizes.len() - 1], [5 * MIB; 3]);
    assert!(cluster.run_ok(&["restore", "s3://bucket/key", "--verify"]).contains("is intact"));
}
