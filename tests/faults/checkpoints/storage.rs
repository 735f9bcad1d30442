//! What jobs store, on a node in this process whose hidden values the test can read and damage.

use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm::records::Records;
use faasm::records::transfer::ImportedAs;
use faasm::state::State;
use faasm::state::stream::{GlobalValue, ValueCommit, ValueWriter};
use faasm::wire::state::{ByteExtent, ListValues, MAX_LISTED, WriteCondition};
use faasm_testkit::cluster::Cluster;
use faasm_testkit::wait::wait_for;
use tokio::runtime::Runtime;

use super::solver::{FUNCTION, Gateway, RESTART_TIMEOUT, SolverJob};

struct StorageNode<'a> {
    runtime: &'a Runtime,
    state: &'a State,
    records: &'a Records,
    gateway: Gateway,
}

impl StorageNode<'_> {
    fn wait_until_freed(&self) {
        wait_for("all images and files are freed", RESTART_TIMEOUT, || {
            self.values("\0job-".into()).is_empty().then_some(())
        });
    }

    fn values(&self, prefix: String) -> Vec<GlobalValue> {
        let list = ListValues { user: "alice".into(), prefix, after: None, limit: MAX_LISTED };
        let (values, _) =
            self.runtime.block_on(self.state.list(list, Instant::now() + RESTART_TIMEOUT));
        values.into_iter().map(|it| GlobalValue::new(self.state.global(), it.key)).collect()
    }

    /// The parts of a suspended job's images, each with its size and its first fragment.
    fn parts(&self, job: &SolverJob) -> Vec<(GlobalValue, u64, Bytes)> {
        let read = |value: GlobalValue| {
            let first = value.read_first(ByteExtent { off: 0, len: 1 << 20 });
            let first = self.runtime.block_on(first).expect("a listed part exists");
            (value, first.len, first.bytes)
        };
        self.values(format!("\0job-{}-image/", job.call)).into_iter().map(read).collect()
    }

    fn has_plaintext(&self, job: &SolverJob) -> bool {
        self.parts(job)
            .iter()
            .any(|(.., bytes)| String::from_utf8_lossy(bytes).contains("step %u:"))
    }

    /// Uploads the solver and runs a short job. A node compiles the module again for its first job
    /// with checkpoints, which could make that job's first checkpoint time out.
    fn warm_up(&self) {
        self.gateway.upload(&[]);
        let job = self.gateway.start(1, "mpi=1&checkpoint");
        job.stop();
        let record = job.wait_for_end();
        assert_eq!(record.result, Some(0), "{record:?}");
    }
}

/// Runs a scenario on a new node, and checks that its jobs leave no images or files.
fn on_new_node(scenario: impl FnOnce(&StorageNode<'_>)) {
    let runtime = Runtime::new().unwrap();
    let builder = Cluster::builder().options(|options| options.state.user_bytes = 32 << 20);
    let cluster = runtime.block_on(builder.start());
    let gateway = Gateway::new(&format!("http://{}", cluster.node(0).http()));
    let handles = cluster.node(0).handles();
    let node = StorageNode {
        runtime: &runtime,
        state: &handles.state,
        records: &handles.records,
        gateway,
    };
    scenario(&node);
    node.wait_until_freed();
}

#[test]
fn a_suspended_job_keeps_its_secrets_and_outlives_its_function() {
    on_new_node(|node| {
        const SECRET: &str = "/v1/secrets/alice/key";
        node.gateway.expect(&format!("PUT {SECRET}"), b"hidden");
        node.gateway.upload(&[("Faasm-Settings", r#"{"secret_refs":{"KEY":"key"}}"#)]);
        let job = node.gateway.start(2, "checkpoint_every=50ms");
        job.wait_for("an incremental checkpoint", |history| {
            history.last.is_some_and(|it| it.bytes > 8 << 20 && it.written_bytes < it.bytes / 10)
        });
        let history = job.post("suspend").checkpoints.expect("the job has a history");
        let stored: u64 = node.parts(&job).iter().map(|(_, len, _)| len).sum();
        assert_eq!(history.last.map(|it| it.bytes), Some(stored), "only the last one is kept");
        assert!(history.suspended && !node.has_plaintext(&job));
        node.gateway.expect(&format!("DELETE {FUNCTION}"), b"");
        node.gateway.expect(&format!("DELETE {SECRET}"), b"");
        node.gateway.expect("POST /v1/gc", b"");
        job.post("resume");
        wait_for("the job waits for its secret", RESTART_TIMEOUT, || {
            let record = job.record();
            assert!(record.phase != "done", "{record:?}");
            record
                .job
                .filter(|it| it.note.contains("waiting to start") && it.note.contains("secret"))
        });
        node.gateway.expect(&format!("PUT {SECRET}"), b"hidden");
        job.wait_for("another checkpoint", |it| it.restarts == 1 && it.last != history.last);
        node.gateway.upload(&[]);
        job.finish();
    });
}

#[test]
fn a_full_quota_skips_checkpoints_but_the_job_succeeds() {
    on_new_node(|node| {
        node.warm_up();
        let job = node.gateway.start(8, "checkpoint_every=50ms");
        let history = job.wait_for("a skipped checkpoint", |it| it.skipped > 0);
        let rejected = node.gateway.send(&format!("POST /v1/calls/{}/suspend", job.call), b"");
        assert_eq!(rejected.status, 400);
        for reason in [&history.events.last().expect("a skip is an event").reason, &rejected.text()]
        {
            assert!(reason.contains("quota") && reason.contains("which rank "), "{reason}");
        }
        job.finish();
    });
}

#[test]
fn a_suspended_job_is_not_restored_from_a_backup_and_can_be_cancelled() {
    on_new_node(|node| {
        node.warm_up();
        let job = node.gateway.start(1, "mpi=1&checkpoint");
        job.wait_for("the rank starts", |it| it.attempt.is_some());
        job.post("suspend");
        let exported = node.runtime.block_on(node.records.export_call(job.call.parse().unwrap()));
        assert_eq!(exported.unwrap().unwrap().imported_as(), ImportedAs::WithoutCheckpoints);
        node.gateway.expect(&format!("DELETE /v1/calls/{}", job.call), b"");
        let history = job.wait_for_end().checkpoints.expect("a cancelled job keeps its history");
        assert!(history.last.is_some() && !history.suspended, "{history:?}");
    });
}

/// The log keeps 16 of the 17 MiB, which do not fit in the quota together with the image.
#[test]
fn a_large_log_displaces_the_images_and_a_late_follower_misses_nothing() {
    on_new_node(|node| {
        node.warm_up();
        let job = node.gateway.start(18, "mpi=1&arg=17&checkpoint_every=200ms");
        job.wait_for("a checkpoint", |it| it.last.is_some_and(|last| last.bytes > 18 << 20));
        job.stop();
        std::thread::sleep(Duration::from_secs(1));
        let tail = job.get(&format!("/logs?follow&attempt=0&offset={}", 15 << 20)).text();
        assert!(tail.len() > 2 << 20 && tail.ends_with(" 17407\n"), "{} bytes", tail.len());
        let record = job.wait_for_end();
        assert_eq!(record.result, Some(0), "{record:?}");
    });
}

#[test]
fn a_corrupt_image_fails_the_job_before_it_runs() {
    on_new_node(|node| {
        node.warm_up();
        let job = node.gateway.start(1, "checkpoint_every=50ms");
        job.wait_for("a checkpoint", |history| history.last.is_some_and(|it| it.log_offset > 0));
        let last = job.post("suspend").checkpoints.and_then(|it| it.last).expect("it is saved");
        assert!(node.has_plaintext(&job), "the check for plaintext should be able to fail");
        let (part, _, bytes) = node.parts(&job).into_iter().max_by_key(|it| it.1).unwrap();
        node.runtime.block_on(async {
            let mut writer = ValueWriter::new(part, 100);
            writer.write_fragment(vec![!bytes[100]].into(), ()).await.unwrap();
            let commit = ValueCommit { replace: false, condition: WriteCondition::Exists };
            writer.commit(commit).await.unwrap();
        });
        job.post("resume");
        let error = format!("{:?}", job.wait_for_end().error);
        assert!(error.contains("checkpoint is corrupt"), "{error}");
        let log = node.gateway.expect(&format!("GET /v1/calls/{}/logs", job.call), b"").text();
        assert!(log[last.log_offset as usize..].matches("step").count() <= 1, "{log}");
        node.gateway.expect(&format!("DELETE /v1/calls/{}", job.call), b"");
    });
}

#[test]
fn a_job_is_continued_once_and_its_encrypted_checkpoint_outlasts_the_sweep() {
    on_new_node(|node| {
        node.gateway.upload(&[("Faasm-Settings", r#"{"secrets":{"KEY":"hidden"}}"#)]);
        let first = node.gateway.start(1, "checkpoint_every=50ms");
        first.wait_for("a checkpoint", |history| history.last.is_some_and(|it| it.log_offset > 0));
        assert!(first.terminate().kept);
        // Two passes of the sweep.
        std::thread::sleep(Duration::from_secs(5));
        node.gateway.expect(&format!("DELETE {FUNCTION}"), b"");
        node.gateway.expect("POST /v1/gc", b"");
        let [second, same] = std::thread::scope(|scope| {
            [(); 2].map(|()| scope.spawn(|| first.continued())).map(|it| it.join().unwrap())
        });
        assert_eq!(second.call, same.call);
        second.wait_for("a restart", |history| history.restarts == 1);
        assert_eq!(
            node.gateway.send(&format!("DELETE /v1/calls/{}/files", first.call), b"").status,
            404
        );
        node.gateway.expect(&format!("DELETE /v1/calls/{}", first.call), b"");
        assert!(second.terminate().kept);
        let third = first.continued();
        assert_eq!(second.record().checkpoints.unwrap().continued_by, Some(third.call.clone()));
        node.gateway.upload(&[]);
        third.finish();
    });
}

#[test]
fn a_kept_checkpoint_yields_its_quota_to_a_running_job() {
    on_new_node(|node| {
        node.warm_up();
        let failed = node.gateway.start(18, "mpi=1&checkpoint");
        wait_for("the rank has filled its memory", RESTART_TIMEOUT, || {
            let files = node.gateway.send(&format!("GET /v1/calls/{}/files", failed.call), b"");
            files.text().contains("log.0").then_some(())
        });
        assert!(failed.terminate().kept);
        let running = node.gateway.start(18, "mpi=1&checkpoint_every=200ms");
        running
            .wait_for("a large checkpoint", |it| it.last.is_some_and(|last| last.bytes > 18 << 20));
        assert!(!failed.record().checkpoints.unwrap().kept);
        let rejected = node.gateway.send(&format!("POST /v1/calls/{}/continue", failed.call), b"");
        assert!(
            rejected.status == 404 && rejected.text().contains("discarded"),
            "{}",
            rejected.text()
        );
        node.gateway.expect(&format!("DELETE /v1/calls/{}", running.call), b"");
    });
}
