//! Clients that call, upload and cancel through all nodes, and record their observations.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use faasm::api::calls::{CALL_HEADER, CallView, ErrorBody, RESULT_HEADER, SubmittedView};
use faasm_testkit::client::Response;
use faasm_testkit::netns::{Hosts, Request};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::history::{Call, CallKind, Observation, Outcome, Read, Status, Upload};
use crate::call_load::version_module;

/// The timeout of calls.
const LIMIT: Duration = Duration::from_secs(5);
/// The timeout of a request that does not wait for a call.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(6);
/// A lookup waits for 1 s, and may then need two requests of 3 s each: for the row and its spec.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(8);
/// The timeout of a synchronous call: its deadline, plus the time to detect a lost node.
const SYNC_TIMEOUT: Duration = Duration::from_secs(14);
/// How long a client keeps polling a call after its deadline.
const POLL_TIMEOUT: Duration = Duration::from_secs(12);
/// The prefix of the keys of values.
const VALUE: &str = "value-";
/// A pause between two calls of a client, in milliseconds.
const PAUSE: std::ops::Range<u64> = 20..200;

/// The state that the clients share.
pub struct Run<'a> {
    pub hosts: &'a Hosts,
    pub start: Instant,
    /// Tells the clients to stop.
    pub stop: AtomicBool,
    /// The calls that they made.
    pub calls: Mutex<Vec<Call>>,
    /// The versions they uploaded.
    pub uploads: Mutex<Vec<Upload>>,
    /// The versions they saw.
    pub reads: Mutex<Vec<Read>>,
}

pub struct Client<'a> {
    run: &'a Run<'a>,
    random: StdRng,
    name: String,
    turn: u32,
    version: u32,
    /// The key that it writes, and the number of its writes.
    value: (u32, u32),
}

impl Run<'_> {
    /// The time since the start of the run.
    pub fn now(&self) -> Duration {
        self.start.elapsed()
    }

    /// Polls a call through a node.
    pub fn poll(&self, call: &str, through: usize) -> Observation {
        let line = format!("GET /v1/calls/{call}?wait=1s");
        let request = Request { timeout: LOOKUP_TIMEOUT, ..Request::default() };
        let response = self.hosts.request(through, &line, request);
        let what = match response {
            Err(_) => Status::NoResponse,
            Ok(response) if response.status == 404 => Status::Unknown,
            Ok(response) if response.status != 200 => Status::Rejected(response.code()),
            Ok(response) => match response.json::<CallView>() {
                record if record.phase != "done" => Status::Pending,
                record => Status::Completed(self.end(&record, through)),
            },
        };
        Observation { at: self.now(), through, what }
    }

    fn end(&self, record: &CallView, through: usize) -> Outcome {
        let get = |what: &str| {
            let line = format!("GET /v1/calls/{}/{what}", record.call);
            let response = self.hosts.request(through, &line, Request::default()).ok()?;
            (response.status == 200).then(|| response.text())
        };
        let result = match (&record.error, record.result) {
            // A rank that cannot reach another rank's node aborts the job itself.
            (Some(error), _) if error.detail.contains("was lost with its node") => {
                Err("FAASM_EHOSTLOST".to_owned())
            }
            // This is always a violation, and the text gives the cause.
            (Some(error), _) if error.code == "FAASM_EFAILED" => {
                Err(format!("{}: {}", error.code, error.detail))
            }
            (Some(error), _) => Err(error.code.clone()),
            (None, result) => Ok(result.unwrap_or(u8::MAX)),
        };
        let output = if result.is_ok() { get("output") } else { None };
        let runs = get("logs").map(|log| log.lines().filter(|l| l.starts_with("ran ")).count());
        Outcome { result, output, attempt: Some(record.attempt), runs }
    }

    /// Reads a function or a value through a node. Returns whether the node responded.
    pub fn read(&self, name: &str, through: usize) -> bool {
        match name.starts_with(VALUE) {
            true => self.read_value(name, through),
            false => self.read_version(name, through),
        }
    }

    /// Calls a function that prints its version. Returns whether the node responded.
    fn read_version(&self, function: &str, through: usize) -> bool {
        let started = self.now();
        let line = format!("POST /v1/functions/chaos/{function}/invoke?timeout=5s");
        let request = Request { timeout: SYNC_TIMEOUT, ..Request::default() };
        let Ok(response) = self.hosts.request(through, &line, request) else { return false };
        let Some(version) =
            (response.status == 200).then(|| response.text().parse().ok()).flatten()
        else {
            return false;
        };
        let read = Read { function: function.to_owned(), started, through, version };
        self.reads.lock().expect("no client should have panicked").push(read);
        true
    }

    fn read_value(&self, key: &str, through: usize) -> bool {
        let started = self.now();
        let response =
            self.hosts.request(through, &format!("GET /v1/state/chaos/{key}"), slow_request(b""));
        let version = match response {
            Ok(response) if response.status == 200 => response.text().parse().expect("a number"),
            Ok(response) if response.status == 404 => 0,
            _ => return false,
        };
        let read = Read { function: key.to_owned(), started, through, version };
        self.reads.lock().expect("no client should have panicked").push(read);
        true
    }

    /// Writes a value through a node. Returns whether the write was acknowledged.
    fn write_value(&self, key: &str, version: u32, through: usize) -> bool {
        let text = version.to_string();
        let line = format!("PUT /v1/state/chaos/{key}");
        self.change(key, version, || {
            self.hosts.request(through, &line, slow_request(text.as_bytes()))
        })
    }

    /// Records a change, performs it, and records whether it was acknowledged.
    fn change<E>(
        &self,
        name: &str,
        version: u32,
        make: impl FnOnce() -> Result<Response, E>,
    ) -> bool {
        let upload = Upload { function: name.to_owned(), version, confirmed: None };
        // Recorded first, because others may see it before it is acknowledged.
        let at = {
            let mut uploads = self.uploads.lock().expect("no client should have panicked");
            uploads.push(upload);
            uploads.len() - 1
        };
        let confirmed = make().is_ok_and(|response| response.status / 100 == 2);
        if confirmed {
            let mut uploads = self.uploads.lock().expect("no client should have panicked");
            uploads[at].confirmed = Some(self.now());
        }
        confirmed
    }

    /// Uploads the next version of a function. Returns whether the upload was acknowledged.
    pub fn upload(&self, function: &str, version: u32, through: usize) -> bool {
        let wasm = version_module(version.into());
        let line = format!("PUT /v1/functions/chaos/{function}");
        self.change(function, version, || self.hosts.request(through, &line, slow_request(&wasm)))
    }
}

/// A request that may take as long as a call.
fn slow_request(body: &[u8]) -> Request<'_> {
    Request { body, timeout: SYNC_TIMEOUT, ..Request::default() }
}

impl<'a> Client<'a> {
    /// Creates a client whose actions are determined by the seed and its number.
    pub fn new(run: &'a Run<'a>, seed: u64, number: u64) -> Self {
        let random = StdRng::seed_from_u64(seed.wrapping_mul(1_000).wrapping_add(number));
        Self { run, random, name: format!("c{number}"), turn: 0, version: 0, value: (0, 0) }
    }

    /// Runs until it is told to stop.
    pub fn work(mut self) {
        while !self.run.stop.load(Ordering::SeqCst) {
            self.turn += 1;
            match self.random.random_range(0..100) {
                0..28 => self.sync(CallKind::Sync, "witness"),
                28..42 => self.sync(CallKind::Tree, "tree"),
                42..59 => self.detached(CallKind::Keyed, "witness"),
                59..68 => self.detached(CallKind::Retried, "patient"),
                68..76 => self.detached(CallKind::Endless, "witness"),
                76..80 => self.detached(CallKind::Job, "sums"),
                80..90 => self.values(),
                _ => self.versions(),
            }
            std::thread::sleep(Duration::from_millis(self.random.random_range(PAUSE)));
        }
    }

    fn host(&mut self) -> usize {
        self.random.random_range(1..=self.run.hosts.count)
    }

    fn call(&mut self, call_kind: CallKind) -> Call {
        Call {
            name: format!("{}-{}", self.name, self.turn),
            id: None,
            call_kind,
            through: self.host(),
            started: self.run.now(),
            accepted: None,
            limit: LIMIT,
            cancelled: None,
            seen: Vec::new(),
        }
    }

    fn line(&mut self, call_kind: CallKind, function: &str) -> String {
        let args = match call_kind {
            CallKind::Sync => format!("arg={}", self.random.random_range(0..300)),
            CallKind::Tree => "arg=3&arg=2&policy=spread".to_owned(),
            CallKind::Keyed | CallKind::Retried => {
                format!("async&policy=spread&arg={}", self.random.random_range(0..3_000))
            }
            CallKind::Endless => "async&policy=spread&arg=3600000".to_owned(),
            CallKind::Job => {
                format!("async&mpi=3&map_by=node&arg={}", self.random.random_range(0..800))
            }
        };
        let limit = LIMIT.as_secs();
        format!("POST /v1/functions/chaos/{function}/invoke?timeout={limit}s&{args}")
    }

    fn sync(&mut self, call_kind: CallKind, function: &str) {
        let mut call = self.call(call_kind);
        let line = self.line(call_kind, function);
        let body = call.name.clone();
        let request =
            Request { body: body.as_bytes(), timeout: SYNC_TIMEOUT, ..Request::default() };
        let response = self.run.hosts.request(call.through, &line, request);
        let what = response.map_or(Status::NoResponse, |response| sync_end(&response));
        if matches!(what, Status::Completed(_)) {
            call.accepted = Some(call.started);
        }
        call.seen.push(Observation { at: self.run.now(), through: call.through, what });
        self.run.calls.lock().expect("no client should have panicked").push(call);
    }

    /// Submits a call, retrying on other nodes with the same key. It may then cancel the call, and
    /// polls it through all nodes until it completes.
    fn detached(&mut self, call_kind: CallKind, function: &str) {
        let mut call = self.call(call_kind);
        let line = self.line(call_kind, function);
        let body = call.name.clone();
        let mut id = None;
        let mut through = call.through;
        for _ in 0..3 {
            let (body, key) = (body.as_bytes(), Some(&*body));
            let request = Request { body, key, timeout: REQUEST_TIMEOUT, ..Request::default() };
            match self.run.hosts.request(through, &line, request) {
                Ok(response) if response.status == 202 => {
                    id = Some(response.json::<SubmittedView>().call);
                    break;
                }
                Ok(response) => {
                    let what = Status::Rejected(response.code());
                    call.seen.push(Observation { at: self.run.now(), through, what });
                }
                Err(_) => {
                    call.seen.push(Observation {
                        at: self.run.now(),
                        through,
                        what: Status::NoResponse,
                    });
                }
            }
            through = self.host();
        }
        if let Some(id) = id {
            call.accepted = Some(self.run.now());
            self.follow(&mut call, &id);
            call.id = Some(id);
        }
        self.run.calls.lock().expect("no client should have panicked").push(call);
    }

    fn follow(&mut self, call: &mut Call, id: &str) {
        if call.call_kind == CallKind::Endless && self.random.random_ratio(2, 3) {
            std::thread::sleep(Duration::from_millis(self.random.random_range(0..1_000)));
            let line = format!("DELETE /v1/calls/{id}");
            let response = self.run.hosts.request(self.host(), &line, Request::default());
            if response.is_ok_and(|response| response.status == 200) {
                call.cancelled = Some(self.run.now());
            }
        }
        let until = self.run.now() + call.limit + POLL_TIMEOUT;
        let mut ended = 0;
        // The second poll goes through another node, and must see the same outcome.
        while ended < 2 && self.run.now() < until {
            let seen = self.run.poll(id, self.host());
            if matches!(seen.what, Status::Completed(_)) {
                ended += 1;
            } else {
                std::thread::sleep(Duration::from_millis(50));
            }
            call.seen.push(seen);
        }
    }

    /// Uploads the next version of this client's function, or calls that or another client's.
    fn versions(&mut self) {
        let function = format!("version-{}", self.name);
        if self.version == 0 || self.random.random_ratio(1, 3) {
            self.version += 1;
            let host = self.host();
            self.run.upload(&function, self.version, host);
        } else {
            let host = self.host();
            self.run.read_version(&function, host);
        }
    }

    /// Writes the next version of this client's value, or reads it.
    fn values(&mut self) {
        let (number, version) = self.value;
        let key = format!("{VALUE}{}-{number}", self.name);
        let host = self.host();
        if version > 0 && self.random.random_ratio(2, 3) {
            self.run.read(&key, host);
        } else if self.run.write_value(&key, version + 1, host) {
            self.value.1 += 1;
        } else {
            // The write may still take effect after the next one, so that uses another key.
            self.value = (number + 1, 0);
        }
    }
}

/// Interprets the response to a synchronous call.
fn sync_end(response: &Response) -> Status {
    if response.status == 200 {
        let result = Ok(response.header(RESULT_HEADER).parse().unwrap_or(u8::MAX));
        return Status::Completed(Outcome {
            result,
            output: Some(response.text()),
            attempt: None,
            runs: None,
        });
    }
    let error = response.json::<ErrorBody>().error;
    match error.call.is_some() || !response.header(CALL_HEADER).is_empty() {
        false => Status::Rejected(error.code),
        true => {
            let result = Err(error.code);
            Status::Completed(Outcome { result, output: None, attempt: None, runs: None })
        }
    }
}
