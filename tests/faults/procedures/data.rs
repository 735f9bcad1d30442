//! How each kind of data is written and checked. The number of a write determines its content.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use faasm::api::calls::SubmittedView;
use faasm_harness::{cache_directory, require};
use faasm_testkit::client::{Gateways, HttpRequest, Response};
use faasm_testkit::guests::guest_bytes;
use faasm_testkit::modules::{content, environment_module, padded_module};
use faasm_testkit::wait::wait_until;
use serde_json::{Value, json};

const SMALL: usize = 32;
/// Large enough to be stored outside of the file log, and in several chunks.
const LARGE: usize = 70_000;
const MODULE: usize = 16_000;
/// The smallest mapping that shares the node's copy of its file.
const MAPPED_KIB: usize = 256;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    NewValue,
    ReplacedValue,
    Append,
    NewFile,
    ReplacedFile,
    Sqlite,
    DurableCall,
    Schedule,
    /// An encrypted durable actor that handles one message and one alarm, and then hibernates.
    NewActor,
    /// A message to an actor that stays active.
    Message,
    /// A file that an actor maps and partly overwrites, and that the next write replaces.
    Mapping,
    /// A function with two kinds of secrets, and an earlier version that no node has loaded.
    Function,
    /// Versions that push each other out, and so become garbage.
    ReplacedModule,
    User,
}

/// An acknowledged write: its number, and the response.
pub type Acknowledged = (u64, String);

/// Sends requests to one node.
pub struct Client<'a> {
    pub cluster: &'a dyn Gateways,
    pub node: usize,
}

impl Client<'_> {
    pub fn send(
        &self,
        line: &str,
        body: &[u8],
        headers: &[(&str, &str)],
    ) -> Result<Response, String> {
        match self.cluster.send(self.node, &HttpRequest::new(line, body, headers)) {
            Ok(it) if it.status < 300 && matches!(it.header("faasm-result"), "" | "0") => Ok(it),
            Ok(response) => Err(format!("{line}: {} {}", response.status, response.text())),
            Err(error) => Err(format!("{line}: {error}")),
        }
    }

    fn put(&self, path: &str, body: &[u8]) -> Result<Response, String> {
        self.send(&format!("PUT /v1/{path}"), body, &[])
    }

    fn invoke(&self, function: &str, query: &str, input: &[u8]) -> Result<Response, String> {
        self.send(&format!("POST /v1/functions/alice/{function}/invoke?{query}"), input, &[])
    }

    fn message(&self, actor: &str, text: &str) -> Result<Response, String> {
        self.invoke("probe", &format!("actor={actor}&timeout=30s"), text.as_bytes())
    }

    /// Uploads the function for [`Kind::Mapping`].
    pub fn upload_mapper(&self) -> Result<Response, String> {
        let line = "PUT /v1/functions/alice/mapper?actor=durable&output=stdout";
        let commands = format!("anonymous 0 0 {MAPPED_KIB}");
        let settings = json!({ "environment": { "INITIALIZE": commands } }).to_string();
        self.send(line, &guest_bytes("mappings/program"), &[("faasm-settings", &settings)])
    }

    fn run_in_mapper(&self, commands: &str) -> Result<Response, String> {
        self.invoke("mapper", "actor=a&timeout=30s", commands.as_bytes())
    }

    /// The number of the write whose file the actor has mapped. Panics unless its memory is intact.
    fn mapped_number(&self) -> u64 {
        let commands = format!("number 0 0 0; sum 0 0 {MAPPED_KIB}");
        let reply = self.run_in_mapper(&commands).expect("the actor should reply").text();
        let (number, sum) = reply.trim().split_once('\n').expect("the reply should have two lines");
        let number = number.parse().unwrap();
        let mut bytes = content(number, MAPPED_KIB << 10);
        bytes[8 << 10..12 << 10].fill(7);
        let words = bytes.as_chunks().0.iter().map(|word| u64::from_le_bytes(*word));
        let expected = words.fold(0u64, |sum, word| sum.wrapping_mul(31).wrapping_add(word));
        assert_eq!(sum, format!("{expected:016x}"), "the mapping of write {number} is corrupt");
        number
    }

    fn total_of(&self, actor: &str) -> u64 {
        self.message(actor, "add 0").expect("the actor should reply").text().parse().unwrap()
    }

    fn get(&self, path: &str) -> Vec<u8> {
        self.send(&format!("GET /v1/{path}"), b"", &[]).expect("the data should be readable").body
    }

    fn expect(&self, path: &str, expected: &[u8]) {
        assert!(self.get(path) == expected, "{path} has the wrong content");
    }

    /// The field `name` of all entries of a listing.
    pub fn names(&self, list: &str, query: &str, name: &str) -> BTreeSet<String> {
        let listing: Value = serde_json::from_slice(&self.get(&format!("{list}{query}"))).unwrap();
        let entries = listing[list].as_array().expect("the listing should have entries");
        entries.iter().map(|entry| entry[name].as_str().expect(name).to_owned()).collect()
    }
}

impl Kind {
    pub const ALL: [Self; 14] = [
        Self::NewValue,
        Self::ReplacedValue,
        Self::Append,
        Self::NewFile,
        Self::ReplacedFile,
        Self::Sqlite,
        Self::DurableCall,
        Self::Schedule,
        Self::NewActor,
        Self::Message,
        Self::Mapping,
        Self::Function,
        Self::ReplacedModule,
        Self::User,
    ];

    /// Whether a majority acknowledges it, so that the survivor of a recovery may lack it.
    pub fn is_in_registry(self) -> bool {
        matches!(self, Self::Function | Self::ReplacedModule | Self::User)
    }

    /// After an error, the write may or may not have taken effect.
    pub fn write(self, client: &Client, n: u64) -> Result<Acknowledged, String> {
        let response = match self {
            Self::NewValue => client.put(&format!("state/alice/v{n}"), &content(n, LARGE)),
            Self::ReplacedValue => client.put("state/alice/replaced", &content(n, LARGE)),
            Self::Append => client.put("state/alice/list?append", &content(n, SMALL)),
            Self::NewFile => client.put(&format!("files/alice/f{n}"), &content(n, file_size(n))),
            Self::ReplacedFile => client.put("files/alice/replaced", &content(n, LARGE)),
            Self::Sqlite => client.invoke("entries", &format!("arg={n}&timeout=30s"), b""),
            Self::DurableCall => client.invoke("echo", "in=1s", &content(n, SMALL)),
            Self::Schedule => {
                client.put(&format!("schedules/alice/s{n}?function=echo&cron=@yearly"), b"")
            }
            Self::NewActor => {
                client.message(&format!("a{n}"), &format!("add {n}; alarm 1000 add {n}"))
            }
            Self::Message => client.message("counter", "add 1"),
            Self::Mapping => {
                client.put("files/alice/mapped", &content(n, MAPPED_KIB << 10))?;
                client.run_in_mapper(&format!(
                    "unmap 0 0 {MAPPED_KIB}; map 0 0 {MAPPED_KIB} mapped; fill 0 8 4 7"
                ))
            }
            Self::Function => {
                client.put(&format!("secrets/alice/s{n}"), format!("shared-{n}").as_bytes())?;
                client.put(&format!("functions/alice/f{n}"), &padded_module(n, MODULE))?;
                let settings = json!({
                    "secret_refs": { "SHARED": format!("s{n}") },
                    "secrets": { "OWN": format!("own-{n}") },
                });
                let line = format!("PUT /v1/functions/alice/f{n}?output=stdout");
                let settings = settings.to_string();
                client.send(&line, &environment_module(), &[("faasm-settings", &settings)])
            }
            Self::ReplacedModule => {
                client.put("functions/alice/replaced", &padded_module(n, SMALL))
            }
            Self::User => client.put(&format!("users/u{n}"), b""),
        };
        Ok((n, response?.text()))
    }

    /// Panics unless all `writes` have taken effect.
    pub fn check(self, client: &Client, writes: &[Acknowledged]) {
        let numbers = || writes.iter().map(|(n, _)| *n);
        let includes_all = |has: &dyn Fn(u64) -> bool| {
            let lost: Vec<_> = numbers().filter(|n| !has(*n)).collect();
            assert!(lost.is_empty(), "{self:?}: the writes {lost:?} are lost");
        };
        // A write that failed may take effect at any later time.
        let assert_not_stale = |n: u64| {
            let is_stale = numbers().any(|it| it == n) && Some(n) != numbers().max();
            assert!(!is_stale, "{self:?}: write {n} is visible after {:?}", numbers().max());
        };
        let is_latest = |bytes: &[u8], len: usize| {
            assert_not_stale(number_of(&bytes[bytes.len() - len..]));
        };
        match self {
            Self::NewValue => numbers()
                .for_each(|n| client.expect(&format!("state/alice/v{n}"), &content(n, LARGE))),
            Self::NewFile => numbers().for_each(|n| {
                client.expect(&format!("files/alice/f{n}"), &content(n, file_size(n)));
            }),
            Self::ReplacedValue => is_latest(&client.get("state/alice/replaced"), LARGE),
            Self::ReplacedFile => is_latest(&client.get("files/alice/replaced"), LARGE),
            Self::ReplacedModule => {
                is_latest(&client.get("functions/alice/replaced/module"), SMALL);
            }
            Self::Append => {
                let list = client.get("state/alice/list");
                let mut found: Vec<_> = list.chunks(SMALL).map(number_of).collect();
                found.retain(|n| numbers().any(|it| it == *n));
                assert_eq!(found, numbers().collect::<Vec<_>>(), "appended elements");
            }
            Self::Sqlite => {
                let output = client.invoke("entries", "", b"").expect("SQLite should work").text();
                let entries = output.strip_prefix("ok\n0\n");
                let entries = entries.unwrap_or_else(|| panic!("corrupt database: {output}"));
                includes_all(&|n| entries.lines().any(|line| line == n.to_string()));
            }
            Self::DurableCall => {
                for (n, response) in writes {
                    let call = serde_json::from_str::<SubmittedView>(response).unwrap().call;
                    client.get(&format!("calls/{call}?wait=50s"));
                    client.expect(&format!("calls/{call}/output"), &content(*n, SMALL));
                }
            }
            Self::Schedule => {
                let names = client.names("schedules", "?limit=1000", "schedule");
                includes_all(&|n| names.contains(&format!("alice/s{n}")));
            }
            Self::NewActor => numbers().for_each(|n| {
                let what = format!("actor a{n} has handled its message and its alarm once");
                wait_until(&what, || client.total_of(&format!("a{n}")) == 2 * n);
            }),
            Self::Message => {
                let replies = writes.iter().map(|(_, total)| total.parse().unwrap());
                let totals: Vec<u64> = replies.chain([client.total_of("counter") + 1]).collect();
                assert!(totals.is_sorted_by(|a, b| a < b), "the actor has gone back: {totals:?}");
            }
            Self::Mapping => assert_not_stale(client.mapped_number()),
            Self::Function => numbers().for_each(|n| {
                let first = format!("functions/alice/f{n}/module?version_number=1");
                client.expect(&first, &padded_module(n, MODULE));
                let output = client.invoke(&format!("f{n}"), "", b"").expect("a result").text();
                for variable in [format!("SHARED=shared-{n}\0"), format!("OWN=own-{n}\0")] {
                    assert!(output.contains(&variable), "f{n} lacks {variable:?}: {output:?}");
                }
            }),
            Self::User => {
                let names = client.names("users", "", "user");
                includes_all(&|n| names.contains(&format!("u{n}")));
            }
        }
    }
}

fn file_size(number: u64) -> usize {
    if number.is_multiple_of(2) { SMALL } else { LARGE }
}

/// The number of the write that `bytes` are from. Panics unless they are intact.
fn number_of(bytes: &[u8]) -> u64 {
    let number = u64::from_le_bytes(bytes[..8].try_into().unwrap());
    assert!(bytes == content(number, bytes.len()), "write {number} is torn or corrupt");
    number
}

/// Links a guest with the SQLite of the Python runtime, or reports a skip.
pub fn build_sqlite_function(directory: &Path) -> Option<Vec<u8>> {
    let (root, prefix) = (Path::new(env!("CARGO_MANIFEST_DIR")), "python/prefix");
    let prefix = cache_directory().join(prefix);
    let (library, module) = (prefix.join("lib/libsqlite3.a"), directory.join("entries.wasm"));
    if !require(library.exists(), "SQLite is not built; run `./scripts/setup --ci`") {
        return None;
    }
    let mut compiler = Command::new(root.join("sdk/c/faasm-cc"));
    compiler.args(["-milp32", "-pthread", "-I"]).arg(prefix.join("include"));
    compiler.arg(root.join("tests/guests/sqlite/entries.c")).arg(library).arg("-o").arg(&module);
    assert!(compiler.status().expect("the compiler should start").success());
    Some(std::fs::read(module).expect("the module should exist"))
}
