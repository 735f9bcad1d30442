//! Runs `tests/guests/scheduling/fanout.c`, whose first lines explain its arguments, and observes
//! where its children run.

use std::collections::BTreeMap;

use faasm::api::calls::{CALL_HEADER, CallView, CallsView, SubmittedView, SummaryView};
use faasm::api::monitor::SpansView;

use crate::client::{HttpRequest, Response, agent};
use crate::guests::guest_bytes;
use crate::wait::{WAIT_TIMEOUT, wait_for};

/// Milliseconds that outlast any test, for children that run until they are cancelled.
pub const FOREVER: u32 = 600_000;

/// An upload of the guest, and the node through which it is called.
#[derive(Clone)]
pub struct Fanout {
    base: String,
    function: String,
    query: String,
}

/// A child that has succeeded.
#[derive(Debug)]
pub struct ChildRun {
    pub start_ms: f64,
    pub end_ms: f64,
    pub value: u32,
}

/// A child that has failed, or could not be chained.
#[derive(Debug)]
pub struct ChildFailure {
    pub result: i32,
    pub message: String,
}

pub type ChildOutcome = Result<ChildRun, ChildFailure>;

impl Fanout {
    /// Uploads the guest as `USER/NAME` through the node at `base`, with a query of options.
    pub fn upload(base: &str, function: &str, options: &str) -> Self {
        let fanout = Self::existing(base, function);
        let line = format!("PUT /v1/functions/{function}?{options}");
        fanout.request(&line, &guest_bytes("scheduling/fanout"));
        fanout
    }

    /// Refers to an earlier upload.
    pub fn existing(base: &str, function: &str) -> Self {
        Self { base: base.to_owned(), function: function.to_owned(), query: String::new() }
    }

    /// Adds parameters to the invocations.
    pub fn with(&self, query: &str) -> Self {
        Self { query: format!("{}&{query}", self.query), ..self.clone() }
    }

    /// Sends a request that must succeed.
    #[track_caller]
    pub fn request(&self, line: &str, body: &[u8]) -> Response {
        let response = HttpRequest::new(line, body, &[]).send(&agent(), &self.base).expect(line);
        assert!(response.status < 300, "{line}: {}", response.text());
        response
    }

    #[track_caller]
    fn invoke(&self, group: &str) -> Response {
        let (Self { function, query, .. }, group) = (self, group.replace('=', "%3D"));
        self.request(&format!("POST /v1/functions/{function}/invoke?arg={group}{query}"), b"")
    }

    /// Runs a group of children, which may fail.
    #[track_caller]
    pub fn try_run(&self, group: &str) -> Vec<ChildOutcome> {
        parse(&self.with("timeout=50s").invoke(group).text())
    }

    /// Runs a group of children, which must all succeed.
    #[track_caller]
    pub fn run(&self, group: &str) -> Vec<ChildRun> {
        self.try_run(group).into_iter().collect::<Result<_, _>>().expect(group)
    }

    /// Like [`run`](Self::run), but returns the children's nodes in the order of their starts.
    #[track_caller]
    pub fn nodes(&self, group: &str) -> Vec<String> {
        let response = self.invoke(group);
        let outcomes = parse(&response.text());
        assert!(outcomes.iter().all(Result::is_ok), "{outcomes:?}");
        let line = format!("GET /v1/calls/{}/tree", response.header(CALL_HEADER));
        wait_for("each child has one span", WAIT_TIMEOUT, || {
            let mut spans = self.request(&line, b"").json::<SpansView>().spans;
            spans.retain(|span| span.depth == 1);
            spans.sort_by_key(|span| span.times.started_us);
            (spans.len() == outcomes.len())
                .then(|| spans.into_iter().map(|span| span.node).collect())
        })
    }

    /// Starts a group of children in a durable call.
    #[track_caller]
    pub fn start(&self, group: &str) -> RunningFanout {
        let root = self.with("async").invoke(group).json::<SubmittedView>().call;
        RunningFanout { fanout: self.clone(), root }
    }
}

fn parse(output: &str) -> Vec<ChildOutcome> {
    let outcome = |line: &str| match line.split_once(' ')? {
        ("0", rest) => {
            let mut words = rest.split(' ');
            Some(Ok(ChildRun {
                start_ms: words.next()?.parse().ok()?,
                end_ms: words.next()?.parse().ok()?,
                value: words.next()?.parse().ok()?,
            }))
        }
        (result, rest) => {
            Some(Err(ChildFailure { result: result.parse().ok()?, message: rest.to_owned() }))
        }
    };
    let (_makespan, lines) = output.split_once('\n').expect("the parent should succeed");
    lines.lines().map(|line| outcome(line).expect(line)).collect()
}

/// The largest number of these children that ran at the same time.
pub fn concurrency(children: &[ChildRun]) -> usize {
    let running_at = |time| {
        children.iter().filter(|child| (child.start_ms..child.end_ms).contains(&time)).count()
    };
    children.iter().map(|child| running_at(child.start_ms)).max().unwrap_or(0)
}

/// The live children of a fan-out.
#[derive(Debug, Default, PartialEq)]
pub struct ChildCounts {
    /// By node.
    pub running: BTreeMap<String, usize>,
    /// The wait reason of each.
    pub queued: Vec<String>,
}

impl ChildCounts {
    pub fn total_running(&self) -> usize {
        self.running.values().sum()
    }
}

/// A fan-out that runs in the background.
pub struct RunningFanout {
    fanout: Fanout,
    pub root: String,
}

impl RunningFanout {
    fn live_calls(&self) -> impl Iterator<Item = SummaryView> {
        let view: CallsView = self.fanout.request("GET /v1/calls?limit=1000", b"").json();
        view.calls.into_iter().filter(|call| call.root == self.root)
    }

    /// Polls the children until they meet a condition. Prints each change, to explain a timeout.
    #[track_caller]
    pub fn wait_until(&self, what: &str, holds: impl Fn(&ChildCounts) -> bool) -> ChildCounts {
        let mut previous = ChildCounts::default();
        wait_for(what, WAIT_TIMEOUT, || {
            let mut counts = ChildCounts::default();
            for child in self.live_calls().filter(|call| call.depth > 0) {
                match child.phase.as_str() {
                    "queued" => counts.queued.push(child.note),
                    _ => *counts.running.entry(child.node).or_default() += 1,
                }
            }
            if holds(&counts) {
                return Some(counts);
            }
            if counts != previous {
                let ChildCounts { running, queued } = &counts;
                eprintln!("running: {running:?}; {} queued: {:?}", queued.len(), queued.first());
            }
            previous = counts;
            None
        })
    }

    /// Waits until so many children run on each node that has any, and `queued` others wait for a
    /// reason that contains the word `reason`.
    #[track_caller]
    pub fn expect(&self, running: &[usize], queued: usize, reason: &str) {
        let what = format!("{running:?} children run and {queued} wait for `{reason}`");
        self.wait_until(&what, |counts| {
            counts.running.values().eq(running)
                && counts.queued.len() == queued
                && counts.queued.iter().all(|note| note.contains(reason))
        });
    }

    /// Cancels the tree, and waits until all of its calls have completed.
    #[track_caller]
    pub fn cancel(self) {
        self.fanout.request(&format!("DELETE /v1/calls/{}", self.root), b"");
        wait_for("the cancelled calls complete", WAIT_TIMEOUT, || {
            self.live_calls().next().is_none().then_some(())
        });
    }

    /// Waits for the parent, which must succeed.
    #[track_caller]
    pub fn finish(self) -> Vec<ChildOutcome> {
        let line = format!("GET /v1/calls/{}", self.root);
        let record: CallView = self.fanout.request(&format!("{line}?wait=50s"), b"").json();
        assert_eq!(record.result, Some(0), "{record:?}");
        parse(&self.fanout.request(&format!("{line}/output"), b"").text())
    }
}
