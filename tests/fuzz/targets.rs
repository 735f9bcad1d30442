//! The targets that the fuzzers and the tests share. Each passes arbitrary bytes to a parser of
//! untrusted input and returns its error message. None may panic or allocate without bound.

use std::fmt::Display;
use std::fs;
use std::path::Path;
use std::str::FromStr;

use bytes::Bytes;
use faasm::config::{ClusterConfig, NodeOptions};
use faasm::consensus::fuzzing as consensus;
use faasm::id::{BlobHash, ClusterId, NodeId};
use faasm::net::{CertName, fuzzing as net};
use faasm::tar::{TarEvent, TarReader};
use faasm::wire::actors::transport::ActorFrame;
use faasm::wire::blobs::{BlobBulk, BulkReply, HaveBlobs, MissingBlobs};
use faasm::wire::calls::cpus::Cpus;
use faasm::wire::calls::load::{LoadReport, SchedulerMessage};
use faasm::wire::calls::{CallBulk, CallMessage, CallReply, CallRequest};
use faasm::wire::consensus::{ConsensusMessage, ConsensusRequest, ConsensusResponse};
use faasm::wire::monitor::NodeResources;
use faasm::wire::mpi::{MpiMessage, MpiPull};
use faasm::wire::net::hello::{HelloMessage, PREFIX_LEN};
use faasm::wire::objects::{ObjectRef, ObjectReply, ObjectRequest, ObjectSession};
use faasm::wire::{decode, encode};

/// Accepted, or rejected with this message.
pub type Verdict = Result<(), String>;

/// Decodes an archive, and checks that an accepted one survives a round trip.
macro_rules! archive {
    ($what:ty, $bytes:expr) => {{
        let read: $what = decode("message", $bytes).map_err(|error| error.to_string())?;
        let again: $what =
            decode("message", &encode(&read)).expect("an encoded value should decode");
        assert!(again == read, "{read:?} became {again:?}");
    }};
}

/// A message header. The first byte selects its type, in place of the service and the frame kind.
pub fn message(kind: u8, head: &[u8]) -> Verdict {
    match kind % 19 {
        0 => archive!(ConsensusMessage, head),
        1 => archive!(ConsensusRequest, head),
        2 => archive!(CallMessage, head),
        3 => archive!(CallRequest, head),
        4 => archive!(CallReply, head),
        5 => archive!(CallBulk, head),
        6 => archive!(BlobBulk, head),
        7 => archive!(BulkReply, head),
        8 => archive!(HaveBlobs, head),
        9 => archive!(MissingBlobs, head),
        10 => archive!(LoadReport, head),
        12 => archive!(MpiMessage, head),
        13 => archive!(MpiPull, head),
        14 => archive!(SchedulerMessage, head),
        15 => archive!(ObjectRequest, head),
        16 => archive!(ObjectReply, head),
        17 => archive!(NodeResources, head),
        18 => archive!(ActorFrame, head),
        _ => archive!(ConsensusResponse, head),
    }
    Ok(())
}

/// A stream: the service, the size of the pieces it comes in, and its bytes.
pub fn frames(input: &[u8]) -> Verdict {
    let [service, step, stream @ ..] = input else { return Err("too short".to_owned()) };
    net::frames(stream, usize::from(*step), |kind, head, _body| match (service % 3, kind) {
        (_, 4) => Ok(()),
        (0, 1) => message(0, head),
        (0, 2) => message(1, head),
        (0, _) => message(11, head),
        (1, 1) => message(2, head),
        (1, 2) => message(3, head),
        (1, _) => message(4, head),
        (_, 1) => message(12, head),
        (_, 3) => message(9, head),
        _ => message(8, head),
    })
    .map_err(|error| error.to_string())
}

/// A single message, whose type the first byte selects.
pub fn messages(input: &[u8]) -> Verdict {
    let [kind, head @ ..] = input else { return Err("too short".to_owned()) };
    message(*kind, head)
}

/// A hello.
pub fn hello(input: &[u8]) -> Verdict {
    let (prefix, rest) = input.split_first_chunk::<PREFIX_LEN>().ok_or("too short")?;
    let len = HelloMessage::rest_len(prefix).map_err(|error| error.to_string())?;
    let rest = rest.get(..len).ok_or("cut")?;
    HelloMessage::decode_rest(rest).map(drop).map_err(|error| error.to_string())
}

/// A parameter of a request, whose type the first byte selects.
pub fn parameter(input: &[u8]) -> Verdict {
    fn round_trip<T: FromStr<Err: Display> + Display + PartialEq>(text: &str) -> Verdict {
        let value = text.parse::<T>().map_err(|error| error.to_string())?;
        assert!(value.to_string().parse::<T>().is_ok_and(|again| again == value), "{text}");
        Ok(())
    }
    let [kind, text @ ..] = input else { return Err("too short".to_owned()) };
    let text = String::from_utf8_lossy(text);
    match kind % 3 {
        0 => round_trip::<Cpus>(&text),
        1 => round_trip::<ObjectRef>(&text),
        _ => text.parse::<ObjectSession>().map(drop).map_err(|error| error.to_string()),
    }
}

/// A certificate, in DER.
pub fn certificate(input: &[u8]) -> Verdict {
    CertName::from_der(&input.into()).map(drop).map_err(|error| error.to_string())
}

/// Input to a Raft member. The first byte selects a follower or a leader. Each message follows a
/// two-byte length and a byte that marks it as a raw Raft message or a service message.
pub fn raft(input: &[u8]) -> Verdict {
    let [role, rest @ ..] = input else { return Err("too short".to_owned()) };
    let mut member = match role % 2 {
        0 => consensus::FuzzedMember::new().map_err(|error| error.to_string())?,
        _ => consensus::FuzzedMember::elected().map_err(|error| error.to_string())?,
    };
    let mut rest = rest;
    while let [low, high, kind, after @ ..] = rest {
        let len = usize::from(u16::from_le_bytes([*low, *high])).min(after.len());
        let (one, others) = after.split_at(len);
        match kind % 3 {
            0 => member.receive_raft(one).map_err(|error| error.to_string())?,
            1 => member.receive(one, Bytes::new()).map_err(|error| error.to_string())?,
            _ => member.tick().map_err(|error| error.to_string())?,
        }
        rest = others;
    }
    Ok(())
}

/// The bytes of one HTTP connection.
pub fn http(input: &[u8]) -> Verdict {
    thread_local! {
        static SERVER: (tokio::runtime::Runtime, faasm::gateway::fuzzing::GatewayReaders) = (
            tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime"),
            Default::default(),
        );
    }
    SERVER.with(|(runtime, readers)| {
        let response = runtime.block_on(readers.serve(input));
        assert_eq!(readers.reserved_bytes(), 0, "a completed request still holds body memory");
        let text = String::from_utf8_lossy(&response).into_owned();
        match text.contains(" 200 OK\r\n") {
            true => Ok(()),
            false if text.is_empty() => Err("no answer".to_owned()),
            false => Err(text),
        }
    })
}

/// A directory for this thread, on an in-memory file system if there is one.
fn scratch<T>(work: impl FnOnce(&Path) -> T) -> T {
    thread_local! {
        static DIR: tempfile::TempDir = {
            let shm = Path::new("/dev/shm");
            let dir = if shm.is_dir() { tempfile::tempdir_in(shm) } else { tempfile::tempdir() };
            dir.expect("a directory")
        };
    }
    DIR.with(|dir| work(dir.path()))
}

fn in_file(name: &str, input: &[u8], read: impl FnOnce(&Path) -> Verdict) -> Verdict {
    scratch(|dir| {
        let path = dir.join(name);
        fs::write(&path, input).expect("a file");
        read(&path)
    })
}

/// A cluster file.
pub fn cluster_file(input: &[u8]) -> Verdict {
    in_file("cluster.toml", input, |path| {
        ClusterConfig::load(path).map(drop).map_err(|error| error.to_string())
    })
}

/// An options file.
pub fn options_file(input: &[u8]) -> Verdict {
    in_file("options.toml", input, |path| {
        NodeOptions::load(path).map(drop).map_err(|error| error.to_string())
    })
}

/// The file that stores a node's incarnation.
pub fn identity_file(input: &[u8]) -> Verdict {
    in_file("identity.json", input, |path| {
        let dir = path.parent().expect("a directory");
        faasm::consensus::membership::identity::next_incarnation(dir, NodeId(1), ClusterId(1))
            .map(drop)
            .map_err(|error| error.to_string())
    })
}

/// A log entry.
pub fn log_entry(input: &[u8]) -> Verdict {
    consensus::read_entry(input).map_err(|error| error.to_string())
}

/// The encoded state in a Raft snapshot.
pub fn image(input: &[u8]) -> Verdict {
    consensus::read_snapshot(input).map_err(|error| error.to_string())
}

/// A whole snapshot file.
pub fn snapshot_file(input: &[u8]) -> Verdict {
    scratch(|dir| {
        consensus::write_snapshot_file(dir, b"").expect("a file to replace");
        let file = fs::read_dir(dir).expect("the directory").flatten().map(|entry| entry.path());
        let mut file = file.filter(|path| path.to_string_lossy().contains("snapshot-"));
        fs::write(file.next().expect("the file"), input).expect("the file should be replaced");
        consensus::read_snapshot_file(dir).map_err(|error| error.to_string())
    })
}

/// A blob's file, under the name of a blob.
pub fn blob_file(input: &[u8]) -> Verdict {
    let blob = faasm::blobs::fuzzing::open(&BlobHash::of(BLOB), input.to_vec())
        .map_err(|error| error.to_string())?;
    assert_eq!(blob, BLOB, "the bytes do not match the hash");
    Ok(())
}

/// The blob that [`blob_file`] expects.
pub const BLOB: &[u8] = b"a blob of some bytes";

/// An archive that a client sends to be unpacked, in pieces.
pub fn archive(input: &[u8]) -> Verdict {
    let mut reader = TarReader::default();
    for piece in input.chunks(700) {
        reader.feed(bytes::Bytes::copy_from_slice(piece));
        while let Some(piece) = reader.next_event().map_err(|error| error.to_string())? {
            if let TarEvent::End = piece {
                return Ok(());
            }
        }
    }
    Err("it has no end".to_owned())
}
