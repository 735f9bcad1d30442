//! Valid inputs, built from real messages, which the mutator starts from.

#[path = "actor_frames.rs"]
mod actor_frames;
#[path = "heads.rs"]
mod heads;

use faasm::blobs::fuzzing as files;
use faasm::consensus::fuzzing as consensus;
use faasm::errno::{CallError, Errno};
use faasm::id::{Attempt, BlobHash, CallId, ClusterId, Incarnation, NodeId};
use faasm::net::{CertificateAuthority, fuzzing as net};
use faasm::tar::{END, TarKind, TarMember, padding};
use faasm::wire::calls::records::{CallRow, RowPhase};
use faasm::wire::calls::{
    CallDone, CallEntry, CallPhase, CallRecord, CallTimes, CapacityReport, FunctionWork,
    PayloadLocation, PayloadRef, StartCall, TreeContext,
};
use faasm::wire::consensus::members::{KeyHash, MemberCommand, TokenHash};
use faasm::wire::consensus::{ConsensusCommand, LogProposal, RequestId, SessionId};
use faasm::wire::function::{FunctionEntry, FunctionLimits, PlacementPolicy, UploadOptions};
use faasm::wire::jobs::{JobAbort, JobRecord, JobTraffic, RankExitReport, SentTraffic};
use faasm::wire::net::hello::HelloMessage;
use faasm::wire::objects::ObjectRef;
use faasm::wire::users::UserCommand;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;

pub use heads::heads;

const NODE: NodeId = NodeId(2);
const CALL: CallId = CallId(0x0123_4567_89ab_cdef);
const OBJECT: ObjectRef =
    ObjectRef { id: 77, len: 1 << 20, origin: NODE, incarnation: Incarnation(1) };
const TIMES: CallTimes = CallTimes { accepted_us: 1_000, started_us: 2_000, ended_us: 3_000 };
const LOAD: CapacityReport =
    CapacityReport { free_run_permits: 4, free_instance_permits: 100, running: 1, live: 2 };

/// A start message with an input of this size.
pub fn start(input_len: u64) -> StartCall {
    StartCall {
        call: CALL,
        attempt: Attempt(0),
        user: "alice".into(),
        name: "wordcount".into(),
        version: 17,
        version_number: 3,
        wasm: BlobHash::of(b"module"),
        limits: FunctionLimits::default(),
        details: None,
        input_len,
        entry: CallEntry::Table(3),
        args: vec!["one".into(), "an argument that is stored out of line".into()],
        tree: TreeContext {
            root: CALL,
            coordinator: NODE,
            fencing_token: 1,
            remaining_ms: 5_000,
            depth: 1,
            trace: 7,
            caller_span: 0,
            clock: 99,
        },
        ancestors: vec![CALL],
        may_queue: true,
        rank_assignment: None,
    }
}

/// The outcome of a call, with inline output.
pub fn done(output: u64) -> CallDone {
    let work =
        vec![
            FunctionWork { node: NODE, function: "wordcount_map".into(), calls: 3, busy_us: 40 };
            3
        ];
    CallDone {
        call: CALL,
        attempt: Attempt(0),
        result: Err(CallError::new(Errno::Failed, "it stopped at an unreachable instruction")),
        output: PayloadRef::Inline(output),
        log: PayloadRef::Remote(PayloadLocation {
            node: NODE,
            incarnation: Incarnation(1),
            attempt: Attempt(0),
            len: 100_000,
        }),
        times: TIMES,
        work,
        clock: 100,
        capacity: LOAD,
        rank: Some(rank_end()),
        children: None,
    }
}

fn rank_end() -> RankExitReport {
    let sent = vec![SentTraffic { to: 1, messages: 2, bytes: 3 }];
    let aborted = Some(JobAbort { code: Some(-1), reason: "rank 1 called MPI_Abort".into() });
    RankExitReport { initialized: true, finalized: false, handled_failures: false, aborted, sent }
}

fn job() -> JobRecord {
    JobRecord {
        ranks: 4,
        attempt: 1,
        note: "rank 2 on n2 called MPI_Abort with 3".into(),
        nodes: vec![(NODE, 4)],
        traffic: vec![JobTraffic { from: 0, to: 1, messages: 2, bytes: 3 }],
        by_node: false,
    }
}

/// A record.
pub fn row() -> CallRow {
    CallRow {
        call: CALL,
        user: "alice".into(),
        name: "wordcount".into(),
        schedule: String::new(),
        requested_us: 5,
        phase: RowPhase::Running,
        fencing_token: 1,
        prior_attempts: 0,
        coordinator: NODE,
        session: 3,
        due_ms: 0,
        ended_ms: 0,
        retention_ms: 1_000,
        code: 0,
        node: NODE,
        spec_len: 10,
        outcome_len: 0,
    }
}

pub fn record() -> CallRecord {
    let CallDone { result, work, times, log, .. } = done(0);
    CallRecord {
        call: CALL,
        user: "alice".into(),
        name: "wordcount".into(),
        parent: Some(CallId(5)),
        coordinator: NODE,
        coordinator_incarnation: Incarnation(1),
        coordinator_session: 3,
        node: Some(NodeId(3)),
        attempt: Attempt(1),
        phase: CallPhase::Done,
        result: Some(result),
        output: PayloadRef::Inline(0),
        log,
        times,
        requested_us: 900,
        work,
        trace: 7,
        job: Some(job()),
        http: None,
        details: Default::default(),
    }
}

fn entry() -> FunctionEntry {
    let options =
        UploadOptions { policy: PlacementPolicy::Spread, retries: 2, pin: vec![NODE, NodeId(3)] };
    FunctionEntry {
        wasm: BlobHash::of(b"module"),
        size: 6,
        version: 17,
        uploaded_ms: 1,
        limits: FunctionLimits::default(),
        options,
        settings: Default::default(),
        meta: Default::default(),
    }
}

/// One proposal of each kind.
pub fn proposals() -> Vec<LogProposal> {
    let session = SessionId { node: NODE, incarnation: Incarnation(1), opened: 3 };
    let (wasm, artifact) = (BlobHash::of(b"module"), BlobHash::of(b"artifact"));
    let commands = [
        ConsensusCommand::OpenSession {
            node: NODE,
            incarnation: Incarnation(1),
            http: "127.0.0.1:8081".into(),
            key: Some(KeyHash([3; 32])),
            log_id: 77,
        },
        ConsensusCommand::PutFunction {
            user: "alice".into(),
            name: "wordcount".into(),
            entry: entry(),
        },
        ConsensusCommand::RecordArtifact { wasm, engine: 9, artifact },
        ConsensusCommand::DeleteFunction {
            user: "alice".into(),
            name: "an_unknown_function".into(),
        },
        ConsensusCommand::ExpireSession { session },
        ConsensusCommand::Member(MemberCommand::Join {
            token: TokenHash::of("faasm_join"),
            key: KeyHash([4; 32]),
            quic: "10.0.0.4:7101".into(),
            http: "10.0.0.4:7001".into(),
            replaces: Some(NODE),
            now_ms: 1,
        }),
        ConsensusCommand::Member(MemberCommand::SetDraining { node: NODE, draining: true }),
        ConsensusCommand::User(UserCommand::Remove { name: "alice".into() }),
    ];
    let propose = |(number, command)| LogProposal {
        id: RequestId { node: NODE, incarnation: Incarnation(1), number },
        command,
    };
    (1..).zip(commands).map(propose).collect()
}

/// For the target `messages`.
pub fn messages() -> Vec<Vec<u8>> {
    let kinds = (0..).zip(heads());
    kinds
        .flat_map(|(kind, heads)| heads.into_iter().map(move |h| [&[kind], &h[..]].concat()))
        .collect()
}

/// For the target `frames`.
pub fn frames() -> Vec<Vec<u8>> {
    let heads = heads();
    let services: [&[(u8, usize)]; 3] =
        [&[(1, 0), (2, 1), (3, 11)], &[(1, 2), (2, 3), (3, 4)], &[(2, 8), (3, 9)]];
    let mut out = Vec::new();
    for (service, kinds) in (0_u8..).zip(services) {
        for step in [1, 7, 255] {
            let mut stream = vec![service, step];
            for (kind, of) in kinds {
                for head in &heads[*of] {
                    let id = u64::from(*kind != 1);
                    stream.extend(net::frame(*kind, id, head, b"body").expect("short parts"));
                }
            }
            stream.extend(net::frame(4, 1, b"why not", b"").expect("short parts"));
            out.push(stream);
        }
    }
    out
}

/// For the target `hello`.
pub fn hellos() -> Vec<Vec<u8>> {
    let hello = HelloMessage::new(ClusterId(77), NODE, Incarnation(3)).encode();
    let mut longer = hello.clone();
    longer[8] += 3;
    longer.extend_from_slice(b"new");
    vec![hello, longer]
}

/// For the target `parameter`.
pub fn parameters() -> Vec<Vec<u8>> {
    let texts = [(0, "0.125"), (0, "4096"), (1, &*OBJECT.to_string()), (2, &*"7f".repeat(16))];
    texts.iter().map(|(kind, text)| [&[*kind], text.as_bytes()].concat()).collect()
}

/// For the target `certificate`.
pub fn certificates() -> Vec<Vec<u8>> {
    let authority = CertificateAuthority::create(ClusterId(77)).expect("a CA");
    let addrs = ["127.0.0.1".parse().expect("an address")];
    let node = authority.issue(NODE, &addrs).expect("a certificate");
    let der = CertificateDer::from_pem_slice(node.cert_pem.as_bytes());
    vec![der.expect("PEM").to_vec()]
}

/// For the target `cluster_file`.
pub fn cluster_files() -> Vec<Vec<u8>> {
    let local = include_bytes!("../../cluster/local.toml").to_vec();
    vec![local]
}

/// For the target `options_file`.
pub fn options_files() -> Vec<Vec<u8>> {
    let all = toml::to_string(&faasm::config::NodeOptions::default()).expect("TOML");
    vec![all.into_bytes(), b"[net]\nsilence = 3000\n\n[function]\nworkers = 2\n".to_vec()]
}

/// For the target `identity_file`.
pub fn identity_files() -> Vec<Vec<u8>> {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let made = faasm::consensus::membership::identity::next_incarnation(
        dir.path(),
        NodeId(1),
        ClusterId(1),
    );
    made.expect("an identity");
    vec![std::fs::read(dir.path().join("identity.json")).expect("the file")]
}

/// For the target `log_entry`.
pub fn log_entries() -> Vec<Vec<u8>> {
    proposals().iter().map(consensus::entry).collect()
}

/// For the target `image`.
pub fn images() -> Vec<Vec<u8>> {
    vec![consensus::build_snapshot(&log_entries()), consensus::build_snapshot(&[])]
}

/// For the target `snapshot_file`.
pub fn snapshot_files() -> Vec<Vec<u8>> {
    let dir = tempfile::tempdir().expect("a temporary directory");
    consensus::write_snapshot_file(dir.path(), &images()[0]).expect("a file");
    let file = std::fs::read_dir(dir.path()).expect("the directory").flatten().next();
    vec![std::fs::read(file.expect("the file").path()).expect("the content")]
}

/// For the target `blob_file`.
pub fn blob_files() -> Vec<Vec<u8>> {
    vec![files::file(b"a blob of some bytes")]
}

/// For the target `http`.
pub fn connections() -> Vec<Vec<u8>> {
    let texts = [
        "GET /v1/functions?user=alice HTTP/1.1\r\nHost: localhost\r\n\r\n",
        "PUT /v1/functions/alice/f?memory=64MiB&run_time=10s&output=1MiB&log=1KiB&instances=5\
         &policy=spread&retries=2&pin=n1,2 HTTP/1.1\r\nHost: localhost\r\nContent-Length: 8\r\n\r\n\
         \0asm\x01\0\0\0",
        "POST /v1/functions/alice/f/invoke?async&timeout=5s&arg=a%20b&arg=c+d&policy=locality\
         &node=2 HTTP/1.1\r\nHost: localhost\r\nIdempotency-Key: k1\r\ntraceparent: \
         00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01\r\nContent-Length: 5\r\n\r\nhello",
        "POST /v1/functions/alice/f/invoke HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\
         Expect: 100-continue\r\n\r\n5\r\nhello\r\na;x=\"y\"\r\n, 10 bytes\r\n0\r\nTrailer: t\r\n\r\n",
        "GET /v1/calls/0123456789abcdef0123456789abcdef?wait=10s HTTP/1.1\r\nHost: localhost\r\n\r\n\
         GET /v1/calls?limit=10 HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n",
        "POST /v1/functions/alice/f/invoke?cpus=0.5&reserve_memory=100MiB&memory_estimate=4096\
         &near=a%20key&batch=label HTTP/1.1\r\nHost: localhost\r\nContent-Length: 0\r\n\r\n",
        "POST /v1/functions/alice/f/messages?actor=a%2Fb&sender=0123456789abcdef0123456789abcdef\
         &first=5&ack=3&must_exist&generation=2 HTTP/1.1\r\nHost: localhost\r\n\
         Content-Length: 17\r\n\r\nM\0\0\0\x02hiC\0\0\0\0U\0\0\0\0",
        "GET /v1/actors?function=alice/f&limit=9&after=alice/f:a HTTP/1.1\r\nHost: localhost\r\n\r\n",
        "GET /v1/functions/alice/a%2Eb HTTP/1.0\r\n\r\n",
    ];
    texts.iter().map(|text| text.as_bytes().to_vec()).collect()
}

/// For the target `module`: small modules that use most WebAssembly features.
pub fn modules() -> Vec<Vec<u8>> {
    let texts = [
        r#"(module (memory (export "memory") 1) (func (export "_start")))"#,
        r#"(module
            (import "wasi_snapshot_preview1" "fd_write"
                (func $write (param i32 i32 i32 i32) (result i32)))
            (memory (export "memory") 1 4)
            (table (export "__indirect_function_table") 4 funcref)
            (elem (i32.const 1) $one $start)
            (data (i32.const 8) "hello\0a")
            (global $g (mut i32) (i32.const 3))
            (func $one (param i32) (result i32) local.get 0 i32.const 1 i32.add)
            (func $start (export "_start") (local i32 i64 f64)
                (i32.store (i32.const 0) (i32.const 8))
                (i32.store (i32.const 4) (i32.const 6))
                (drop (call $write (i32.const 1) (i32.const 0) (i32.const 1) (i32.const 20)))
                (loop $again
                    (local.set 0 (call $one (local.get 0)))
                    (br_if $again (i32.lt_u (local.get 0) (i32.const 100))))
                (drop (memory.grow (i32.const 1)))
                (global.set $g (i32.div_s (i32.const 7) (global.get $g)))))"#,
        r#"(module
            (memory (export "memory") 1)
            (func (export "main") (param i32 i32) (result i32) i32.const 0)
            (func (export "_initialize")))"#,
    ];
    texts.iter().map(|text| wat::parse_str(text).expect("a module")).collect()
}

/// A program that loads its input as a library and runs its initializers. It returns 1 if the
/// library is rejected, and 2 if it cannot be bound.
pub fn loader() -> Vec<u8> {
    let text = r#"(module
    (import "faasm" "input_size" (func $size (result i32)))
    (import "faasm" "input_read" (func $read (param i32 i32) (result i32)))
    (import "faasm" "library_load" (func $load (param i32 i32 i32) (result i32)))
    (import "faasm" "library_bind"
        (func $bind (param i32 i32 i32 i32 i32 i32) (result i32)))
    (memory (export "memory") 32)
    (table (export "__indirect_function_table") 4 funcref)
    (global (export "__stack_pointer") (mut i32) (i32.const 4096))
    (func $nothing)
    (elem (i32.const 1) $nothing $nothing $nothing)
    (func $call (param i32)
        (if (local.get 0) (then (call_indirect (local.get 0)))))
    (func (export "main") (result i32)
        (drop (call $read (i32.const 0x10000) (call $size)))
        (if (i32.lt_s (call $load (i32.const 0x10000) (call $size) (i32.const 64)) (i32.const 0))
            (then (return (i32.const 1))))
        (if (call $bind (i32.const 0) (i32.const 0x8000) (i32.const 0) (i32.const 0) (i32.const 1)
                (i32.const 80))
            (then (return (i32.const 2))))
        (call $call (i32.load (i32.const 80)))
        (call $call (i32.load (i32.const 84)))
        (i32.const 0)))"#;
    wat::parse_str(text).expect("a module")
}

/// Libraries with the sections that the linker emits.
pub fn libraries() -> Vec<Vec<u8>> {
    let texts = [
        r#"(module
            (@custom "dylink.0" (before first) "\01\04\20\02\01\00\04\08\01\03env\01w\01")
            (import "env" "memory" (memory 1))
            (import "env" "__indirect_function_table" (table 0 funcref))
            (import "env" "__stack_pointer" (global $stack (mut i32)))
            (import "env" "__memory_base" (global $at i32))
            (import "env" "__table_base" (global $first i32))
            (import "GOT.mem" "value" (global $value (mut i32)))
            (import "GOT.func" "own" (global $own (mut i32)))
            (import "env" "w" (func $weak))
            (import "env" "own" (func $inline (result i32)))
            (elem (global.get $first) $hidden)
            (data (global.get $at) "data")
            (global (export "value") i32 (i32.const 16))
            (func $hidden)
            (func (export "own") (result i32) (i32.const 1))
            (func (export "__wasm_apply_data_relocs")
                (i32.store (i32.add (global.get $at) (i32.const 8)) (global.get $own)))
            (func (export "__wasm_call_ctors")
                (i32.store (global.get $value) (call $inline))
                (call_indirect (global.get $first))))"#,
        r#"(module
            (@custom "dylink" (before first) "\08\02\00\00\01\05other")
            (import "env" "memory" (memory 1)))"#,
    ];
    texts.iter().map(|text| wat::parse_str(text).expect("a library")).collect()
}

/// For the target `raft`: messages to a member, interleaved with ticks.
pub fn raft() -> Vec<Vec<u8>> {
    let message = |kind: u8, bytes: &[u8]| {
        let len = u16::try_from(bytes.len()).expect("short").to_le_bytes();
        [&len[..], &[kind], bytes].concat()
    };
    let mut whole = Vec::new();
    for kind in super::raft::KINDS {
        whole.extend(message(0, &consensus::encode_raft_message(&super::raft::usual(kind, 1, 1))));
        whole.extend(message(2, b""));
    }
    whole.extend(heads()[0].iter().flat_map(|head| message(1, head)));
    vec![[&[0], &whole[..]].concat(), [&[1], &whole[..]].concat()]
}

/// Archives of files.
pub fn archives() -> Vec<Vec<u8>> {
    let mut archive = Vec::new();
    let long = "folder/".repeat(30);
    for (path, kind, size) in [
        ("a", TarKind::Directory, 0),
        ("a/f", TarKind::File, 700),
        (&*long, TarKind::Link(long.clone()), 0),
        ("same", TarKind::HardLink("a/f".to_owned()), 0),
    ] {
        let member = TarMember { path: path.to_owned(), kind, mode: 0o644, size, modified: 7 };
        archive.extend(member.pax_header());
        archive.resize(archive.len() + size as usize + padding(size), 0);
    }
    archive.extend(END);
    vec![archive]
}
