//! The part of the corpus that has the headers of messages between nodes.

use faasm::errno::{CallError, Errno};
use faasm::id::{Attempt, BlobHash, Incarnation};
use faasm::wire::blobs::{BlobBulk, BulkReply, HaveBlobs, MissingBlobs};
use faasm::wire::calls::load::{
    CallActivity, LoadReport, LoadRumor, NodeLoad, ResourceReport, ResourceRumor, SchedulerMessage,
    StartMode, StartTerms,
};
use faasm::wire::calls::records::{ListRows, RowPhase};
use faasm::wire::calls::{
    CallBulk, CallMessage, CallPhase, CallReply, CallRequest, CallSummary, PayloadKey, PayloadKind,
    StartCall, StartScheduling,
};
use faasm::wire::consensus::{
    ConsensusMessage, ConsensusRequest, ConsensusResponse, RaftFragmentHeader, RenewalRequest,
    SessionId,
};
use faasm::wire::function::PlacementPolicy;
use faasm::wire::jobs::{JobMessage, JobRequest, RankSummary, ReserveRanks};
use faasm::wire::monitor::{NodeResources, ResourceAmounts, WaitingCalls};
use faasm::wire::mpi::{
    MpiEnvelope, MpiMessage, MpiMessageKind, MpiPull, RankAssignment, RankRoute, WorldId,
};
use faasm::wire::objects::{
    MissingReplicas, ObjectHolder, ObjectKey, ObjectOwner, ObjectReply, ObjectRequest,
    ObjectSession, ObjectUser, ReplicateObject,
};
use faasm::wire::{WireEncode, encode};

use super::{CALL, LOAD, NODE, OBJECT, actor_frames, done, proposals, record, row, start};

const KEPT: PayloadKey = PayloadKey { call: CALL, attempt: Attempt(0), kind: PayloadKind::Output };
const RUMOR: LoadRumor = LoadRumor {
    node: 4,
    incarnation: 1,
    age_ms: 120,
    free_run_permits: 3,
    free_instance_permits: 900,
    running: 5,
    accepting: true,
    tags: [1, 2, 0, 0],
};

fn bytes<T: WireEncode>(message: &T) -> Vec<u8> {
    encode(message).to_vec()
}

fn assignment() -> RankAssignment {
    RankAssignment::new(CALL, 1, 2, vec![NODE; 4])
}

fn reserve() -> ReserveRanks {
    let (user, name) = ("alice".into(), "jacobi".into());
    ReserveRanks { ticket: 17, user, name, ranks: 4, instances: 100 }
}

fn list_rows() -> ListRows {
    let (user, name) = ("alice".into(), String::new());
    let phases = vec![RowPhase::Failed];
    ListRows { user, name, phases, schedules: false, after: Some((5, CALL)), limit: 10 }
}

fn summary() -> CallSummary {
    CallSummary {
        call: CALL,
        root: CALL,
        user: "alice".into(),
        name: "wordcount".into(),
        node: NODE,
        depth: 2,
        phase: CallPhase::Running,
        since_us: 1_000,
        note: "waits for 4 places".into(),
        rank: Some(RankSummary { rank: 1, messages: 2, bytes: 3 }),
    }
}

/// Message headers, indexed by the kind that `message` takes.
pub fn heads() -> [Vec<Vec<u8>>; 19] {
    let session = SessionId { node: NODE, incarnation: Incarnation(1), opened: 3 };
    let renewal = RenewalRequest { session, number: 4, applied: 20 };
    let hashes: Vec<_> = (0..9_u8).map(|n| BlobHash::of(&[n])).collect();
    [
        vec![
            bytes(&ConsensusMessage::Raft(RaftFragmentHeader { message: 1, index: 0, count: 2 })),
            bytes(&ConsensusMessage::Propose(proposals())),
            bytes(&ConsensusMessage::Renew(renewal)),
            bytes(&ConsensusMessage::Renewed { session, number: 4 }),
        ],
        vec![bytes(&ConsensusRequest::WaitApplied { index: 5, wait_ms: 10 })],
        vec![
            bytes(&CallMessage::Start(start(4))),
            bytes(&CallMessage::Accepted(CALL, Attempt(0), LOAD)),
            bytes(&CallMessage::Rejected(
                CALL,
                Attempt(0),
                CallError::new(Errno::Full, "the node has no slot free"),
                LOAD,
            )),
            bytes(&CallMessage::Done(done(4))),
            bytes(&CallMessage::Cancel(CALL, Attempt(0))),
            bytes(&CallMessage::CancelTree(CALL, 1)),
            bytes(&CallMessage::CancelDescendants(CALL)),
            bytes(&CallMessage::StoreRecord(Box::new(record()))),
            bytes(&CallMessage::WaitsForLock(CALL)),
            bytes(&CallMessage::Start(StartCall {
                rank_assignment: Some((assignment(), 17)),
                ..start(4)
            })),
            bytes(&CallMessage::Job(CALL, JobMessage::Printed(3))),
            bytes(&CallMessage::Job(CALL, JobMessage::ToleratesFailures(3))),
            bytes(&CallMessage::Job(CALL, JobMessage::Release(17))),
            bytes(&CallMessage::Job(CALL, JobMessage::Withdraw(1, 4, 2))),
            bytes(&CallMessage::ScheduledStart(Box::new(start(4)), Box::new(SCHEDULING), None)),
            bytes(&CallMessage::ScheduledResponse(CALL, Attempt(0), None, Box::new(resources()))),
            bytes(&CallMessage::ScheduledDone(Box::new(done(4)), Box::new(resources()), 1 << 20)),
        ],
        vec![
            bytes(&CallRequest::FenceTree(CALL, 1)),
            bytes(&CallRequest::ListRecords(list_rows())),
            bytes(&CallRequest::Lookup(CALL)),
            bytes(&CallRequest::Cancel(CALL)),
            bytes(&CallRequest::List(100, None, Some((5, CALL)))),
            bytes(&CallRequest::Job(CALL, JobRequest::Reserve(reserve()))),
            bytes(&CallRequest::Follow(CALL, Attempt(0), 9)),
            bytes(&CallRequest::Job(CALL, JobRequest::WriteStdin(9, true))),
            bytes(&CallRequest::Job(CALL, JobRequest::ReadStdin(9))),
        ],
        vec![
            bytes(&CallReply::Done),
            bytes(&CallReply::InsufficientCapacity(3)),
            bytes(&CallReply::Data(true)),
            bytes(&CallReply::AcceptedUpTo(9)),
            bytes(&CallReply::Record(Box::new(record()))),
            bytes(&CallReply::Rows(vec![row()])),
            bytes(&CallReply::Calls(vec![summary(); 4])),
        ],
        vec![bytes(&CallBulk::Input(CALL, Attempt(0))), bytes(&CallBulk::Payload(KEPT))],
        vec![
            bytes(&BlobBulk::Fetch(BlobHash::of(b"x"))),
            bytes(&BlobBulk::Store(BlobHash::of(b"x"), 1 << 20)),
        ],
        vec![bytes(&BulkReply::Found(7)), bytes(&BulkReply::rejected("the disk is full, it says"))],
        vec![bytes(&HaveBlobs(hashes.clone()))],
        vec![bytes(&MissingBlobs(hashes))],
        vec![bytes(&LoadReport {
            own: NodeLoad { seq: 5, capacity: LOAD, modules: vec![1, 2, 3], ..NodeLoad::default() },
            rumors: vec![RUMOR],
        })],
        vec![bytes(&ConsensusResponse::Applied(9))],
        mpi().iter().map(bytes).collect(),
        vec![bytes(&MpiPull { world: WORLD, route: ROUTE, number: 7, max_bytes: 1 << 20 })],
        scheduler().iter().map(bytes).collect(),
        object_requests().iter().map(bytes).collect(),
        object_replies().iter().map(bytes).collect(),
        vec![bytes(&node_resources())],
        actor_frames::frames().iter().map(bytes).collect(),
    ]
}

const WORLD: WorldId = WorldId { world: CALL, attempt: 1 };
const ROUTE: RankRoute = RankRoute { from: 0, to: 1 };

fn mpi() -> Vec<MpiMessage> {
    let mark = MpiEnvelope { context: 4, source: 0, tag: 9 };
    [
        MpiMessageKind::Eager(ROUTE, mark, 3),
        MpiMessageKind::RequestToSend(ROUTE, mark, 1 << 20, 4),
        MpiMessageKind::Received(ROUTE, 3),
        MpiMessageKind::Credit(ROUTE, 4096),
        MpiMessageKind::Cancelled(ROUTE, 4),
        MpiMessageKind::RankExited(1, true),
        MpiMessageKind::Abort(5, "rank 0 called MPI_Abort with 5".to_owned()),
        MpiMessageKind::Revoke(8),
        MpiMessageKind::NoLocalRanks,
    ]
    .map(|what| MpiMessage { world: WORLD, kind: what })
    .into()
}

const SCHEDULING: StartScheduling = StartScheduling {
    terms: StartTerms {
        ticket: 7,
        mode: StartMode::FreeCore,
        batch: Some(9),
        max_wait_ms: 10,
        memory_estimate: 1 << 20,
    },
    cpus: Some(500),
    reserve_memory: Some(1 << 20),
    policy: Some(PlacementPolicy::Spread),
};

fn resources() -> ResourceReport {
    ResourceReport {
        seq: 5,
        capacity: LOAD,
        workers: 2,
        demand: 1_000,
        accepting: true,
        ..Default::default()
    }
}

fn scheduler() -> Vec<SchedulerMessage> {
    let rumor = ResourceRumor { load: RUMOR, workers: 2, busy_cores: 1, memory_limit_mib: 960 };
    let call = CallActivity { ticket: 7, peak_memory: 1 << 20, is_asleep: true, may_spin: false };
    vec![
        SchedulerMessage::Load { own: resources(), modules: vec![1, 2], rumors: vec![rumor] },
        SchedulerMessage::Probe,
        SchedulerMessage::Offer(resources()),
        SchedulerMessage::Activity(resources(), vec![call; 2]),
    ]
}

fn object_requests() -> Vec<ObjectRequest> {
    let user = || ObjectUser { name: "alice".into(), created_ms: 1 };
    let key = || ObjectKey { user: user(), object: OBJECT };
    let holders = || vec![ObjectHolder { node: NODE, incarnation: Incarnation(1) }];
    let session = ObjectSession([7; 16]);
    let owner = ObjectOwner::Session(session);
    let replicate = ReplicateObject { key: key(), owner, holders: holders(), is_repair: false };
    vec![
        ObjectRequest::Locate(key()),
        ObjectRequest::Read(key(), 1),
        ObjectRequest::Replicate(Box::new(replicate)),
        ObjectRequest::Release(user(), vec![OBJECT; 2]),
        ObjectRequest::RenewSession(user(), session),
        ObjectRequest::CloseSession(user(), session),
        ObjectRequest::ActiveTrees(vec![CALL]),
        ObjectRequest::Census(holders()),
    ]
}

fn object_replies() -> Vec<ObjectReply> {
    vec![
        ObjectReply::Done,
        ObjectReply::Held(ObjectOwner::Tree(CALL)),
        ObjectReply::Failed(CallError::new(Errno::NoMem, "the object does not fit")),
        ObjectReply::ActiveTrees(vec![CALL]),
        ObjectReply::Census(MissingReplicas { pending: vec![(NODE, 3)], rejected: 1 }),
    ]
}

fn node_resources() -> NodeResources {
    let amounts = ResourceAmounts { millicores: 2_000, memory: 1 << 30 };
    let waiting = vec![WaitingCalls { reason: "instance_limit".into(), calls: 3 }];
    NodeResources { capacity: amounts, used: vec![amounts; 3], waiting, ..Default::default() }
}
