//! Golden encodings of all messages and stored formats, which keep a build compatible with its
//! predecessor. docs/internals/protocol.md explains how to change one.
//!
//! Nobody writes samples: they are derived from the definitions in `src/`, so a new type, variant or
//! field is noticed. A second test checks that the real encoder agrees with every derived sample.

mod manifest;
mod samples;
mod source;

use std::path::Path;

use bytes::Bytes;
use faasm::id::{CallId, ClusterId, Incarnation, NodeId};
use faasm::wire::consensus::members::{ClusterMember, MemberCommand, TokenHash};
use faasm::wire::consensus::{ConsensusCommand, LogProposal, RequestId};
use faasm::wire::net::hello::HelloMessage;
use faasm::wire::protocol::{ProtocolCommand, ProtocolRange};
use faasm::wire::state::shards::StateKey;
use faasm::wire::{self, MalformedMessage, PROTOCOL_MAX};
use faasm::{blobs, consensus, files, mpi, net, state};

use manifest::{Encodings, Manifest, describe, hex};
use samples::Shape;
use source::Definitions;

/// Relative to the package, which is the working directory of a test.
const GOLDEN_FILE: &str = "tests/data/encodings.txt";

/// Decodes an archive, and returns its encoding and its debug form.
type Codec = fn(&[u8]) -> Result<(Vec<u8>, String), MalformedMessage>;

macro_rules! codecs {
    (@name $name:ident) => { stringify!($name) };
    (@name $module:ident $($rest:ident)+) => { codecs!(@name $($rest)+) };
    ($($component:ident $(:: $part:ident)+),* $(,)?) => {
        [$((concat!(stringify!($component), "::", codecs!(@name $($part)+)), (|bytes| {
            let value: $component$(::$part)+ = wire::decode("sample", bytes)?;
            Ok((wire::encode(&value).to_vec(), format!("{value:?}")))
        }) as Codec)),*]
    };
}

/// The outermost types. Every archived type in `src/wire` must be part of one of them.
const CODECS: &[(&str, Codec)] = &codecs![
    files::change::TreeRecord,
    state::values::ShardChangeRecord,
    wire::actors::transport::ActorFrame,
    wire::actors::requests::ActorRequest,
    wire::actors::requests::ActorResponse,
    wire::actors::HeaderExtension,
    wire::actors::ActorHeader,
    wire::actors::ActorMessage,
    wire::actors::JournalEntry,
    wire::blobs::BlobBulk,
    wire::blobs::BulkReply,
    wire::blobs::HaveBlobs,
    wire::blobs::MissingBlobs,
    wire::calls::CallBulk,
    wire::calls::CallMessage,
    wire::calls::CallReply,
    wire::calls::CallRequest,
    wire::consensus::CommandResponse,
    wire::consensus::ConsensusMessage,
    wire::consensus::ConsensusRequest,
    wire::consensus::ConsensusResponse,
    wire::gc::FreedSpace,
    wire::gc::GcRequest,
    wire::gc::UseReport,
    wire::inspection::NodeProfile,
    wire::inspection::NodeStacks,
    wire::net::links::LinkMeasurement,
    wire::net::links::LinkRequest,
    wire::net::links::StripeHead,
    wire::calls::load::LoadReport,
    wire::jobs::queue::QueueReport,
    wire::calls::load::SchedulerMessage,
    wire::monitor::MonitorRequest,
    wire::monitor::NamedResources,
    wire::monitor::NodeActivity,
    wire::monitor::NodeResources,
    wire::monitor::NodeUsage,
    wire::monitor::SpanSet,
    wire::mpi::MpiMessage,
    wire::mpi::MpiPull,
    wire::objects::ObjectReply,
    wire::objects::ObjectRequest,
    wire::state::replicas::ReplicaBatch,
    wire::state::shards::ShardEntry,
    wire::state::StateNodeRequest,
    wire::state::StateNodeResponse,
    wire::users::UserEntry,
];

/// The output of the hand-written encoders, and of the hashes on which nodes must agree.
fn hand_encoded(all: &Definitions) -> Encodings {
    let (node, incarnation, call) = (NodeId(1), Incarnation(2), CallId(3));
    let (quic, http) = ("127.0.0.1:7101".to_owned(), "127.0.0.1:7001".to_owned());
    let members = vec![ClusterMember { node, quic, http, keys: Vec::new(), draining: false }];
    let admin = Some(TokenHash::of("token"));
    let bootstrap = MemberCommand::Bootstrap { members, ca: None, admin, now_ms: 4 };
    let (range, release) = (ProtocolRange { min: 12, max: 12 }, "0.1.0".to_owned());
    let announce = Box::new(ProtocolCommand::Announce { range, release, initial: 12 });
    let commands = [ConsensusCommand::Member(bootstrap), ConsensusCommand::Protocol(announce)];
    let entry = |(number, command)| {
        let id = RequestId { node, incarnation, number };
        consensus::fuzzing::entry(&LogProposal { id, command })
    };
    let entries: Vec<Vec<u8>> = (1..).zip(commands).map(entry).collect();
    let cluster = ClusterId(5);
    let hello = HelloMessage { protocol_min: 12, protocol_max: 13, cluster, node, incarnation };
    let sample = |name| Shape::of(all, name).sample(("", 0));
    let tree: files::change::TreeRecord = wire::decode("", &sample("files::TreeRecord")).unwrap();
    let change: state::values::ShardChangeRecord =
        wire::decode("", &sample("state::ShardChangeRecord")).unwrap();
    let key = StateKey { user: "alice".to_owned(), key: "counter".to_owned() };
    let data = Bytes::from_static(b"data");
    let encodings = [
        ("hello", hex(&hello.encode())),
        ("frame", hex(&net::fuzzing::frame(2, 7, b"head", &data).unwrap())),
        ("log-entry", hex(&entries[1])),
        ("snapshot", hex(&consensus::fuzzing::build_snapshot(&entries))),
        ("blob-file", hex(&blobs::fuzzing::file(&data))),
        ("shard-record", hex(&change.encode(&data))),
        ("tree-record", hex(&tree.encode(std::slice::from_ref(&data)))),
        ("mpi-list", hex(&mpi::encode_list(&[data, Bytes::new()]))),
        ("shard-of-key", key.shard().to_string()),
        ("shard-of-call", wire::calls::records::row_shard(call).to_string()),
        ("rendezvous", faasm::rendezvous::weight(b"key", node).to_string()),
        ("rendezvous-of-call", faasm::rendezvous::call_weight(call, node).to_string()),
    ];
    encodings.into_iter().map(|(name, encoding)| (format!("bytes {name}"), encoding)).collect()
}

/// With `FAASM_GOLDEN`, which `scripts/golden` sets, this updates the file instead.
#[test]
fn all_encodings_match_the_golden_file() {
    let mode = std::env::var("FAASM_GOLDEN").ok();
    let all = Definitions::read(Path::new("src"));
    let mut current = describe(&all);
    current.extend(hand_encoded(&all));
    let mut golden = Manifest::parse(&std::fs::read_to_string(GOLDEN_FILE).expect(GOLDEN_FILE));
    if mode.as_deref() == Some("refactored") {
        golden.accept_refactoring(&current);
    }
    let (mut updated, differences) = golden.update(&current, PROTOCOL_MAX).unwrap_or_else(|all| {
        let all = all.join("\n");
        panic!("these changes break earlier builds; see docs/internals/protocol.md:\n{all}")
    });
    let differences = differences.join("\n");
    if mode.is_none() {
        assert!(differences.is_empty(), "run ./scripts/golden to record:\n{differences}");
        return;
    }
    if mode.as_deref() == Some("release") {
        updated.released = PROTOCOL_MAX;
    }
    println!("{differences}");
    std::fs::write(GOLDEN_FILE, updated.render()).expect(GOLDEN_FILE);
}

#[test]
fn the_real_encoder_reproduces_a_sample_of_every_variant() {
    let all = Definitions::read(Path::new("src"));
    let roots: Vec<_> =
        CODECS.iter().map(|(name, codec)| (name, Shape::of(&all, name), codec)).collect();
    let (mut checked, mut failures) = (0, Vec::new());
    for (name, definition) in all.types.iter().filter(|(_, definition)| definition.is_archived) {
        let Some((root, shape, codec)) = roots.iter().find(|(_, shape, _)| shape.contains(name))
        else {
            failures.extend(name.starts_with("wire::").then(|| format!("add {name} to CODECS")));
            continue;
        };
        for variant in &definition.variants {
            let (sample, variant) = (shape.sample((name, variant.tag)), &variant.name);
            match codec(&sample) {
                Ok((bytes, debug)) if bytes == sample && debug.contains(variant) => checked += 1,
                Ok((bytes, debug)) => failures.push(format!(
                    "{name} {variant} in {root} is {debug}\n  derived {}\n  encoded {}",
                    hex(&sample),
                    hex(&bytes)
                )),
                Err(error) => failures.push(format!("{name} {variant} in {root}: {error}")),
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert!(checked > 300, "only {checked} variants were found");
}

const RELEASED: &str = "
    #[derive(Archive)] enum Message { Ping { from: u64, to: u64 }, Stop }
    #[derive(serde::Deserialize)] struct Settings { name: String }
    fn header(len: u32) -> [u8; 4] { len.to_le_bytes() }";

/// Edits [`RELEASED`], which is version 12, in a build whose newest version is `newest`.
fn edit(from: &str, to: &str, newest: u16) -> Result<Vec<String>, Vec<String>> {
    let encodings = |text: &str| {
        let mut all = Definitions::default();
        all.add_file("wire/example", text);
        describe(&all)
    };
    let (mut released, _) = Manifest::default().update(&encodings(RELEASED), 12).unwrap();
    released.released = 12;
    let released = Manifest::parse(&released.render());
    let updated = released.update(&encodings(&RELEASED.replace(from, to)), newest);
    updated.map(|(_, differences)| differences)
}

#[test]
fn the_encodings_of_an_earlier_version_cannot_be_regenerated() {
    for (from, to) in [
        ("from: u64, to: u64", "to: u64, from: u64"),
        ("to: u64", "to: u64, ttl: u8"),
        ("to: u64", "to: u32"),
        ("Stop", "Start, Stop"),
        (", Stop", ""),
        // An appended variant that makes the enum larger changes the encoding of all others.
        ("Stop", "Stop, Large(u64, u64, u64)"),
        ("name: String", "#[serde(rename = \"n\")] name: String"),
        ("to_le_bytes", "to_be_bytes"),
    ] {
        assert!(edit(from, to, 13).is_err(), "`{to}` instead of `{from}` was accepted");
    }
    assert_eq!(edit("Stop", "/// A comment.\n Stop,", 12), Ok(Vec::new()));
}

#[test]
fn an_addition_is_noticed_and_needs_a_new_version() {
    for (from, to, new) in [
        ("Stop", "Stop, Large(Box<(u64, u64, u64)>)", "rkyv wire::Message::Large"),
        ("name: String", "name: String, size: u64", "json wire::Settings.size"),
        ("fn header", "#[derive(Archive)] struct Pong(u8); fn header", "rkyv wire::Pong"),
    ] {
        assert_eq!(edit(from, to, 13), Ok(vec![format!("{new} is new")]));
        assert_eq!(
            edit(from, to, 12),
            Err(vec![format!("{new} is new; raise PROTOCOL_MAX first")])
        );
    }
}
