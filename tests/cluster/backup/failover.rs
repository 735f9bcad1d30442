//! Backups whose node is lost midway. Two proxies of one node stand for two nodes, so that the loss
//! happens at an exact offset.

use std::fs::{self, File};
use std::io::{self, Read};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Output, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use faasm_testkit::processes::Processes;

use super::{MIB, cluster_with_key_in, must, pattern, text};
use crate::blobs::Server;

/// The exit code when no node completes the backup.
const UNREACHABLE: i32 = 121;

/// Starts a proxy that closes a connection after `offset` bytes of responses, while `losses` remain.
fn proxy(node: &str, offset: usize, losses: Arc<AtomicUsize>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let node = node.trim_start_matches("http://").to_owned();
    std::thread::spawn(move || {
        for client in listener.incoming().map(Result::unwrap) {
            let Ok(server) = TcpStream::connect(&node) else { return };
            let losses = losses.clone();
            std::thread::spawn(move || {
                std::thread::scope(|scope| {
                    scope.spawn(|| io::copy(&mut &client, &mut &server));
                    let copied = io::copy(&mut (&server).take(offset as u64), &mut &client);
                    let decrement = |left: usize| left.checked_sub(1);
                    let is_lost = copied.is_ok_and(|count| count == offset as u64)
                        && losses
                            .fetch_update(Ordering::SeqCst, Ordering::SeqCst, decrement)
                            .is_ok();
                    if !is_lost {
                        let _until_closed = io::copy(&mut &server, &mut &client);
                    }
                    let _closed = [&client, &server].map(|it| it.shutdown(Shutdown::Both));
                });
            });
        }
    });
    url
}

#[derive(Clone, Copy)]
struct Losses {
    count: usize,
    offset: usize,
}

const EARLY: Losses = Losses { count: 1, offset: MIB };
/// Beyond what is held back from a pipe, and beyond the first part of an upload.
const LATE: Losses = Losses { count: 1, offset: 17 * MIB };

fn back_up(cluster: &Processes, losses: Losses, to: &str, stdout: Stdio) -> Output {
    let left = Arc::new(AtomicUsize::new(losses.count));
    let proxies = [(); 2].map(|()| proxy(cluster.base(1), losses.offset, left.clone()));
    let mut command = cluster.command(&["backup", to, "--cluster", &proxies.join(",")]);
    command.stdout(stdout).output().unwrap()
}

#[track_caller]
fn assert_restarted(output: &Output) {
    let messages = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && messages.contains("starting again"), "{messages}");
}

fn fill(cluster: &Processes) {
    must(&cluster.admin(), "PUT /v1/files/admin/large", &pattern(MIB).repeat(18));
}

#[test]
fn a_backup_starts_again_on_another_node_unless_a_pipe_has_a_part_of_it() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = cluster_with_key_in(dir.path(), 1, "");
    fill(&cluster);
    let file = dir.path().join("backup");
    let verify = |file: &Path| cluster.run_ok(&["restore", text(file), "--verify"]);

    assert_restarted(&back_up(&cluster, LATE, text(&file), Stdio::null()));
    let good = verify(&file);
    let always = Losses { count: usize::MAX, ..EARLY };
    let failed = back_up(&cluster, always, text(&file), Stdio::null());
    assert_eq!(failed.status.code(), Some(UNREACHABLE));
    assert_eq!(verify(&file), good);

    assert_restarted(&back_up(&cluster, LATE, "-", File::create(&file).unwrap().into()));
    verify(&file);
    let piped = back_up(&cluster, EARLY, "-", Stdio::piped());
    assert_restarted(&piped);
    fs::write(&file, piped.stdout).unwrap();
    verify(&file);
    let piped = back_up(&cluster, LATE, "-", Stdio::piped());
    assert_eq!(piped.status.code(), Some(UNREACHABLE));
    assert!(String::from_utf8_lossy(&piped.stderr).contains("cannot start again"));
}

#[test]
fn a_backup_to_a_bucket_starts_again_with_a_new_upload() {
    let Some(server) = Server::start() else { return };
    server.make_bucket("backups");
    let dir = tempfile::tempdir().unwrap();
    let cluster = super::s3::cluster_with_s3(&server.endpoint, dir.path());
    fill(&cluster);
    assert_restarted(&back_up(&cluster, LATE, "s3://backups/key", Stdio::null()));
    cluster.run_ok(&["restore", "s3://backups/key", "--verify"]);
}
