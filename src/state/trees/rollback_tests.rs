//! The files of a job across checkpoints and attempts, in virtual time.

use std::time::Duration;

use faasm_files::change::{Inode, NewEntry, ROOT, TreeChange};
use faasm_files::{JobInput, TreeCheckpointError, TreeCheckpoints, TreeMount};
use faasm_util::budget::ByteBudget;
use tokio::runtime::Handle;
use tokio::time::sleep;

use super::*;
use crate::fake::{FakeSessions, MemoryPrimary};

/// A write of this size is stored in one piece.
const LARGE: usize = 1 << 20;
/// Long enough for unlinked files to be reclaimed, and for unused data to be deleted.
const SETTLE: Duration = Duration::from_secs(60);

struct TreeAttempt {
    mount: Arc<TreeMount>,
    checkpoints: TreeCheckpoints,
}

impl TreeAttempt {
    async fn start(
        primary: &Arc<MemoryPrimary>,
        number: u32,
        saved: Option<&[u8]>,
    ) -> Result<Self, TreeCheckpointError> {
        let listed = primary.clone();
        let list: KeyLister = Box::new(move |_| {
            let keys: Vec<StateKey> = listed.keys().into_iter().map(|(key, _)| key).collect();
            Box::pin(async move { keys })
        });
        let storage = StoredRollback::new(primary.clone(), "u", (CallId(1), number), list);
        let log = Arc::new(StoredTreeLog::over(storage.values(), Arc::new(FakeSessions(1))));
        let mount = TreeMount::with_log(log, ByteBudget::new(64 << 20), &Handle::current());
        mount.rollback.get_or_init(|| Arc::new(storage));
        let input = JobInput::default();
        let checkpoints = TreeCheckpoints::start(mount.clone(), &input, saved).await?;
        Ok(Self { mount, checkpoints })
    }

    async fn create(&self, name: &str) -> Inode {
        let (name, kind) = (name.to_owned(), NewEntry::File);
        let create = TreeChange::Create { directory: ROOT, name, kind, mode: 0o644 };
        self.mount.commit_change(create).await.unwrap()
    }

    async fn write(&self, file: Inode, offset: Option<u64>, bytes: &[u8]) {
        let file = self.mount.open_file(file).unwrap();
        self.mount.write(&file, offset, bytes, None).await.unwrap();
        self.mount.flush_file(&file).await.unwrap();
    }

    async fn read(&self, file: Inode) -> Vec<u8> {
        let file = self.mount.open_file(file).unwrap();
        let mut bytes = vec![0; file.len() as usize];
        assert_eq!(self.mount.read_file(&file, 0, &mut bytes).await, Ok(bytes.len()));
        bytes
    }

    async fn commit(&self) -> Bytes {
        let checkpoint = self.checkpoints.capture().await.unwrap();
        let bytes = checkpoint.bytes.clone();
        self.checkpoints.committed(checkpoint).await;
        bytes
    }
}

fn count_keys(primary: &MemoryPrimary, part: &str) -> usize {
    primary.keys().iter().filter(|(key, _)| key.key.contains(part)).count()
}

#[tokio::test(start_paused = true)]
async fn files_roll_back_across_overwrites_and_compactions() {
    let primary = MemoryPrimary::new();
    let mut job = TreeAttempt::start(&primary, 0, None).await.unwrap();
    let (log, data) = (job.create("log").await, job.create("data").await);
    let mut expected = Vec::new();
    for round in 1..=6 {
        expected.extend([round; 5_000]);
        job.write(log, None, &[round; 5_000]).await;
        job.write(data, Some(0), &vec![round; LARGE]).await;
        let saved = job.commit().await;
        job.create("late").await;
        job.write(log, None, &[0; 20_000]).await;
        job.write(data, Some(0), &vec![0; LARGE]).await;
        sleep(SETTLE).await;
        job = TreeAttempt::start(&primary, round.into(), Some(&saved)).await.unwrap();
        sleep(SETTLE).await;
        assert!(job.read(log).await == expected, "round {round}");
        assert!(job.read(data).await == vec![round; LARGE], "round {round}");
        let used = job.mount.with_tree(|tree| tree.usage().pieces().count());
        assert_eq!((count_keys(&primary, "piece-"), count_keys(&primary, "log-")), (used, 1));
    }
}

#[tokio::test(start_paused = true)]
async fn old_versions_are_freed_whether_checkpoints_succeed_or_fail() {
    let primary = MemoryPrimary::new();
    let job = TreeAttempt::start(&primary, 0, None).await.unwrap();
    let (data, mut saved) = (job.create("data").await, Bytes::new());
    for round in 0..8 {
        job.write(data, Some(0), &vec![round; LARGE]).await;
        sleep(SETTLE).await;
        match round {
            ..=3 => saved = job.commit().await,
            _ => job.checkpoints.abandoned(job.checkpoints.capture().await.unwrap()).await,
        }
        assert_eq!(count_keys(&primary, "piece-"), if round <= 3 { 1 } else { 2 });
    }
    let job = TreeAttempt::start(&primary, 1, Some(&saved)).await.unwrap();
    assert!(job.read(data).await == vec![3; LARGE]);
}

#[tokio::test(start_paused = true)]
async fn an_unlinked_file_waits_for_its_rank_and_an_earlier_attempt_is_fenced() {
    let primary = MemoryPrimary::new();
    let old = TreeAttempt::start(&primary, 0, None).await.unwrap();
    let scratch = old.create("scratch").await;
    old.write(scratch, Some(0), &vec![1; LARGE]).await;
    let name = "scratch".to_owned();
    let unlink = TreeChange::Remove { directory: ROOT, name, is_directory: false };
    old.mount.commit_change(unlink).await.unwrap();
    let saved = old.commit().await;
    sleep(SETTLE).await;
    let new = TreeAttempt::start(&primary, 2, Some(&saved)).await.unwrap();
    assert!(old.checkpoints.capture().await.is_err());
    assert!(TreeAttempt::start(&primary, 1, None).await.is_err());
    sleep(SETTLE).await;
    assert!(new.read(scratch).await == vec![1; LARGE]);
}
