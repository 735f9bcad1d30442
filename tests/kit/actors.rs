//! Clients of actors: single messages, and numbered batches.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut};
use faasm::api::actors::ActorView;
use faasm::api::calls::{ErrorBody, ErrorView};

use crate::client::Response;
use crate::processes::Processes;
use crate::wait::{WAIT_TIMEOUT, wait_for};

/// One of alice's actors, which the admin reaches through a node.
#[derive(Clone, Copy)]
pub struct ActorClient<'a> {
    pub cluster: &'a Processes,
    pub function: &'a str,
    /// Percent-encoded.
    pub key: &'a str,
    pub gateway: usize,
}

impl Processes {
    /// A client that uses n1.
    pub fn actor<'a>(&'a self, function: &'a str, key: &'a str) -> ActorClient<'a> {
        ActorClient { cluster: self, function, key, gateway: 1 }
    }
}

impl ActorClient<'_> {
    #[must_use]
    pub fn through(self, gateway: usize) -> Self {
        Self { gateway, ..self }
    }

    /// Sends a message with further query parameters and headers.
    pub fn send_with(&self, message: &str, query: &str, headers: &[(&str, &str)]) -> Response {
        let Self { cluster, function, key, gateway } = self;
        let line = format!("POST /v1/functions/alice/{function}/invoke?actor={key}&{query}");
        cluster.admin().request_with(*gateway, &line, message.as_bytes(), headers)
    }

    pub fn send(&self, message: &str) -> Response {
        self.send_with(message, "", &[])
    }

    /// Sends a message that must succeed, and returns the reply.
    #[track_caller]
    pub fn ask(&self, message: &str) -> String {
        let reply = self.send(message);
        assert_eq!(
            reply.status,
            200,
            "{} {}: {message}: {}",
            self.function,
            self.key,
            reply.text()
        );
        reply.text()
    }

    /// Repeats a message until it has this reply.
    #[track_caller]
    pub fn ask_until(&self, message: &str, reply: &str) {
        let what = format!("{} {} replies {reply:?} to {message:?}", self.function, self.key);
        wait_for(&what, WAIT_TIMEOUT, || (self.ask(message) == reply).then_some(()));
    }

    /// Sends a batch, and returns each reply or error code.
    #[track_caller]
    pub fn send_batch(&self, batch: &Batch<'_>) -> Vec<String> {
        let line = batch.request_line(self.function, self.key);
        let response = self.cluster.admin().request(self.gateway, &line, &batch.body());
        assert_eq!(response.status, 200, "{}", response.text());
        let outcomes = batch_outcomes(&response.body).into_values();
        outcomes.map(|outcome| outcome.unwrap_or_else(|error| error.code)).collect()
    }

    /// Describes the actor without waking it, or returns `None` if it does not exist.
    pub fn view(&self) -> Option<ActorView> {
        let line = format!("GET /v1/actors/alice/{}?actor={}", self.function, self.key);
        let response = self.cluster.admin().request(self.gateway, &line, b"");
        (response.status != 404).then(|| response.json())
    }

    /// The number of the node on which it is active.
    pub fn node(&self) -> Option<usize> {
        self.view()?.node?.trim_start_matches('n').parse().ok()
    }

    #[track_caller]
    pub fn wait_for_status(&self, status: &str) -> ActorView {
        let what = format!("{} {} is {status}", self.function, self.key);
        wait_for(&what, WAIT_TIMEOUT, || self.view().filter(|view| view.status == status))
    }
}

/// Consecutive messages of one sender, which has the outcomes of all its earlier ones.
pub struct Batch<'a> {
    pub sender: u64,
    pub first: u64,
    pub messages: &'a [String],
}

impl Batch<'_> {
    pub fn request_line(&self, function: &str, key: &str) -> String {
        let Self { sender, first, .. } = self;
        let query = format!("actor={key}&sender={sender:032x}&first={first}&ack={}", first - 1);
        format!("POST /v1/functions/alice/{function}/messages?{query}")
    }

    pub fn body(&self) -> Vec<u8> {
        let mut body = Vec::new();
        for message in self.messages {
            body.put_u8(b'M');
            body.put_u32(message.len().try_into().expect("a message fits into a frame"));
            body.put_slice(message.as_bytes());
        }
        body
    }
}

/// The outcomes in the response to a batch, by the numbers of their messages.
pub fn batch_outcomes(mut body: &[u8]) -> BTreeMap<u64, Result<String, ErrorView>> {
    let mut outcomes = BTreeMap::new();
    while !body.is_empty() {
        let (kind, len) = (body.get_u8(), body.get_u32());
        let mut payload = body.copy_to_bytes(len as usize);
        let number = payload.get_u64();
        let outcome = match kind {
            b'O' => {
                assert_eq!(payload.get_u8(), 0, "the result of message {number}");
                let _generation = payload.get_u64();
                Ok(String::from_utf8_lossy(&payload).into_owned())
            }
            b'E' => Err(serde_json::from_slice::<ErrorBody>(&payload).expect("an error").error),
            _ => continue,
        };
        assert!(outcomes.insert(number, outcome).is_none(), "message {number} has two outcomes");
    }
    outcomes
}
