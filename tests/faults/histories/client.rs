//! Each client uses one node and one data type, and records its operations.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::ErrorKind;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use faasm_testkit::client::{HttpRequest, Response};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::history::{Entry, Histories, Seen};
use super::model::{CounterOp, MISSING, PutOutcome, RegisterOp};
use super::testbed::{Testbed, invocation};

/// New keys are used after this time, so that the history of each stays short.
const ROUND: Duration = Duration::from_secs(10);
/// Keys per data type and round.
const KEYS: u64 = 2;
/// Reads time out early, because a later read may observe more.
const READ: Duration = Duration::from_millis(900);
/// Writes outlast any pause, because their outcome would otherwise be indeterminate.
const WRITE: Duration = Duration::from_secs(12);
/// The backoff after a failure.
const PAUSE: Duration = Duration::from_millis(25);
/// The longest time that a client holds a lock, in milliseconds.
pub const MAX_HOLD_MS: u64 = 500;
/// The largest register, in words of 8 bytes. It exceeds a chunk.
const WORDS: usize = 1_500;

/// How a value is used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DataType {
    Register,
    List,
    Counter,
}

/// The state that the clients share.
pub struct Run<'a> {
    pub testbed: &'a dyn Testbed,
    pub start: Instant,
    pub stop: AtomicBool,
    pub ids: AtomicU64,
    pub seen: Mutex<Histories>,
}

pub struct Client<'a> {
    run: &'a Run<'a>,
    number: u32,
    node: usize,
    random: StdRng,
    /// The key and the tag of the register that it saw last.
    tag: Option<(String, String)>,
}

/// The result of a request.
enum Reply {
    Response(Response),
    NotSent,
    /// It may or may not have taken effect.
    Indeterminate,
}

impl<'a> Run<'a> {
    pub fn new(testbed: &'a dyn Testbed) -> Self {
        Self {
            testbed,
            start: Instant::now(),
            stop: AtomicBool::new(false),
            ids: AtomicU64::new(MISSING + 1),
            seen: Mutex::default(),
        }
    }

    /// The time since the start of the run.
    pub fn now(&self) -> Duration {
        self.start.elapsed()
    }

    /// A key of the current round.
    pub fn key(&self, data_type: DataType, which: u64) -> String {
        let round = self.now().as_secs() / ROUND.as_secs();
        format!("{data_type:?}-{round}-{which}").to_lowercase()
    }

    fn id(&self) -> u64 {
        self.ids.fetch_add(1, Ordering::Relaxed)
    }
}

impl<'a> Client<'a> {
    /// A client of a node.
    pub fn new(run: &'a Run<'a>, seed: u64, number: u32, node: usize) -> Self {
        let random = StdRng::seed_from_u64(seed ^ (u64::from(number) << 32));
        Self { run, number, node, random, tag: None }
    }

    /// Runs until it is told to stop.
    pub fn work(mut self, data_type: DataType) {
        while !self.run.stop.load(Ordering::SeqCst) {
            let which = self.random.random_range(0..KEYS);
            let key = self.run.key(data_type, which);
            let done = match data_type {
                DataType::Register if self.random.random_bool(0.5) => self.get(&key),
                DataType::Register => self.put(&key),
                DataType::List if self.random.random_bool(0.75) => self.append(&key),
                DataType::List => self.list(&key),
                DataType::Counter if self.random.random_bool(0.1) => self.set(&key),
                DataType::Counter if self.random.random_bool(0.7) => self.add(&key),
                DataType::Counter => self.read_counter(&key),
            };
            if !done {
                std::thread::sleep(PAUSE);
            }
        }
    }

    /// Reads a value, and returns whether that succeeded.
    pub fn read_as(&mut self, data_type: DataType, key: &str) -> bool {
        match data_type {
            DataType::Register => self.get(key),
            DataType::List => self.list(key),
            DataType::Counter => self.read_counter(key),
        }
    }

    fn entry<O>(&self, called: Duration, known: bool, what: O) -> Entry<O> {
        let returned = known.then(|| self.run.now());
        Entry { client: self.number, called, returned, what }
    }

    fn request(&self, request: &HttpRequest<'_>) -> Reply {
        match self.run.testbed.send(self.node, request) {
            Ok(response) => Reply::Response(response),
            Err(ureq::Error::Io(error)) if error.kind() == ErrorKind::ConnectionRefused => {
                Reply::NotSent
            }
            Err(_) => Reply::Indeterminate,
        }
    }

    /// Reads a value over HTTP. A missing value is empty and has no tag.
    fn read(&self, key: &str) -> Option<(Vec<u8>, String)> {
        let line = format!("GET /v1/state/alice/{key}");
        let request = HttpRequest { line: &line, body: b"", headers: &[], timeout: READ };
        match self.request(&request) {
            Reply::Response(response) if response.status == 200 => {
                let tag = response.header("etag").to_owned();
                Some((response.body, tag))
            }
            Reply::Response(response) if response.status == 404 => {
                Some((Vec::new(), String::new()))
            }
            _ => None,
        }
    }

    /// Runs the guest, and returns its reply.
    fn call(&self, args: &[&str]) -> Reply {
        self.call_within(args, WRITE)
    }

    fn call_within(&self, args: &[&str], timeout: Duration) -> Reply {
        let line = invocation(self.node, args, timeout - Duration::from_secs(2));
        self.request(&HttpRequest { line: &line, body: b"", headers: &[], timeout })
    }

    fn get(&mut self, key: &str) -> bool {
        let called = self.run.now();
        let Some((bytes, tag)) = self.read(key) else { return false };
        let mut words =
            bytes.chunks(8).map(|word| word.try_into().map_or(u64::MAX, u64::from_le_bytes));
        let value = words.next().unwrap_or(MISSING);
        // A torn value matches no write.
        let value = if words.all(|word| word == value) { value } else { u64::MAX };
        let what = RegisterOp::Get { value, tag: hashed(&tag) };
        self.tag = Some((key.to_owned(), tag)).filter(|(_, tag)| !tag.is_empty());
        let entry = self.entry(called, true, what);
        self.register(key, entry);
        true
    }

    fn register(&self, key: &str, entry: Entry<RegisterOp>) {
        let mut seen = self.run.seen.lock().expect("no client should have panicked");
        seen.registers.entry(key.to_owned()).or_default().push(entry);
    }

    fn put(&mut self, key: &str) -> bool {
        let value = self.run.id();
        let only = self.tag.take().filter(|(of, _)| of == key && self.random.random_bool(0.6));
        let only = only.map(|(_, tag)| tag);
        let words = self.random.random_range(1..WORDS);
        let body = value.to_le_bytes().repeat(words);
        let headers: Vec<(&str, &str)> = only.iter().map(|tag| ("if-match", &**tag)).collect();
        let line = format!("PUT /v1/state/alice/{key}");
        let called = self.run.now();
        let reply = self.request(&HttpRequest {
            line: &line,
            body: &body,
            headers: &headers,
            timeout: WRITE,
        });
        let outcome = match reply {
            Reply::Response(response) if matches!(response.status, 200 | 201) => {
                let tag = response.header("etag").to_owned();
                let outcome = PutOutcome::Done(hashed(&tag));
                self.tag = Some((key.to_owned(), tag));
                outcome
            }
            Reply::Response(response) if response.status == 412 => PutOutcome::Rejected,
            Reply::NotSent => return false,
            Reply::Response(_) | Reply::Indeterminate => PutOutcome::Unknown,
        };
        let only = only.as_deref().map(hashed);
        let what = RegisterOp::Put { value, only, outcome };
        let entry = self.entry(called, outcome != PutOutcome::Unknown, what);
        self.register(key, entry);
        outcome != PutOutcome::Unknown
    }

    fn append(&self, key: &str) -> bool {
        let (id, called) = (self.run.id(), self.run.now());
        let done = match self.call(&["append", key, &id.to_string()]) {
            Reply::Response(response) => {
                reply(&response).is_some_and(|(step, _, _, error)| step == "done" && error == 0)
            }
            Reply::Indeterminate => false,
            Reply::NotSent => return false,
        };
        self.listed(key, self.entry(called, done, Seen::Append(id)));
        done
    }

    fn listed(&self, key: &str, entry: Entry<Seen>) {
        let mut seen = self.run.seen.lock().expect("no client should have panicked");
        seen.lists.entry(key.to_owned()).or_default().push(entry);
    }

    /// Reads a list, over HTTP or by a function.
    fn list(&mut self, key: &str) -> bool {
        let called = self.run.now();
        let bytes = if self.random.random_bool(0.7) {
            self.read(key).map(|(bytes, _)| bytes)
        } else {
            match self.call(&["elements", key]) {
                Reply::Response(response)
                    if response.status == 200 && reply(&response).is_none() =>
                {
                    Some(response.body)
                }
                _ => None,
            }
        };
        let Some(bytes) = bytes else { return false };
        let elements = bytes.chunks(8).map(|id| id.try_into().map_or(u64::MAX, u64::from_le_bytes));
        self.listed(key, self.entry(called, true, Seen::Read(elements.collect())));
        true
    }

    fn add(&mut self, key: &str) -> bool {
        let dwells = self.random.random_bool(0.2);
        let hold_ms = if dwells { self.random.random_range(1..MAX_HOLD_MS) } else { 0 };
        self.add_after(key, hold_ms)
    }

    /// Increments a counter, and sleeps for this many milliseconds between the read and the write.
    pub fn add_after(&self, key: &str, hold_ms: u64) -> bool {
        let (id, called) = (self.run.id(), self.run.now());
        // A call that holds the lock for long may also be paused.
        let timeout = WRITE + Duration::from_millis(10 * hold_ms);
        let args = ["add", key, &id.to_string(), &hold_ms.to_string()];
        let reported = match self.call_within(&args, timeout) {
            Reply::NotSent => return false,
            Reply::Indeterminate => None,
            Reply::Response(response) => match reply(&response) {
                Some(("done", count, before, 0)) => Some((count, before)),
                // Nothing was sent to the primary.
                Some(("lock" | "get", ..)) => return false,
                _ => None,
            },
        };
        let what = CounterOp::Add { id, reported };
        self.counted(key, self.entry(called, reported.is_some(), what));
        reported.is_some()
    }

    /// Overwrites a counter without its lock.
    fn set(&self, key: &str) -> bool {
        let id = self.run.id();
        let count = id << 20;
        let body = [count.to_le_bytes(), id.to_le_bytes()].concat();
        let line = format!("PUT /v1/state/alice/{key}");
        let called = self.run.now();
        let reply =
            self.request(&HttpRequest { line: &line, body: &body, headers: &[], timeout: WRITE });
        let done = match reply {
            Reply::Response(response) if response.status == 423 => return false,
            Reply::NotSent => return false,
            Reply::Response(response) => matches!(response.status, 200 | 201),
            Reply::Indeterminate => false,
        };
        self.counted(key, self.entry(called, done, CounterOp::Set { id, count }));
        done
    }

    fn counted(&self, key: &str, entry: Entry<CounterOp>) {
        let mut seen = self.run.seen.lock().expect("no client should have panicked");
        seen.counters.entry(key.to_owned()).or_default().push(entry);
    }

    /// Reads a counter, over HTTP or under the read lock.
    fn read_counter(&mut self, key: &str) -> bool {
        let called = self.run.now();
        let found = if self.random.random_bool(0.6) {
            self.read(key).map(|(bytes, _)| {
                let word = |at: usize| {
                    let bytes = bytes.get(at..at + 8).and_then(|word| word.try_into().ok());
                    bytes.map_or(0, u64::from_le_bytes)
                };
                (word(0), word(8))
            })
        } else {
            match self.call(&["look", key]) {
                Reply::Response(response) => match reply(&response) {
                    Some(("done", count, last, 0)) => Some((count, last)),
                    _ => None,
                },
                _ => None,
            }
        };
        let Some((count, last)) = found else { return false };
        self.counted(key, self.entry(called, true, CounterOp::Read { count, last }));
        true
    }
}

/// The words of the guest's output, if the call succeeded and the output has the expected form.
fn reply(response: &Response) -> Option<(&str, u64, u64, i64)> {
    if response.status != 200 {
        return None;
    }
    let mut words = std::str::from_utf8(&response.body).ok()?.split(' ');
    let step = words.next()?;
    let (one, two) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
    Some((step, one, two, words.next()?.parse().ok()?))
}

fn hashed(tag: &str) -> u64 {
    if tag.is_empty() {
        return MISSING;
    }
    let mut hasher = DefaultHasher::new();
    tag.hash(&mut hasher);
    hasher.finish()
}
