//! The part of the corpus that has the frames of the actor service.

use faasm::errno::{CallError, Errno};
use faasm::wire::actors::transport::ActorFrame;
use faasm::wire::actors::{
    ActorAddress, ActorMessage, DeadlockProbe, MailboxRequest, MailboxResponse, MessageContext,
    MessageEnvelope, MessageId, MessageKind, OpenOutcome, SenderId, WaitVertex,
};

use super::{CALL, NODE};

pub fn frames() -> Vec<ActorFrame> {
    let actor = || ActorAddress { user: "alice".into(), function: "f".into(), key: "eu".into() };
    let sender = SenderId::Client(7);
    let id = MessageId { sender, number: 2 };
    let (kind, context) = (MessageKind::Call, MessageContext { call: CALL, trace: 1 });
    let envelope =
        MessageEnvelope { id, after: 1, ack: 1, kind, generation: Some(1), context, key: None };
    let probe = DeadlockProbe {
        origin: NODE,
        victim: CALL,
        started_ms: 1,
        unvisited: vec![(NODE, WaitVertex::Mail(CALL, id))],
        visited: vec![WaitVertex::Call(CALL)],
        has_cycle: false,
    };
    let outcome = OpenOutcome::Failed(CallError::new(Errno::Failed, "the actor trapped"));
    let status = MailboxResponse::Status { sender, admitted: vec![2], missing: vec![3] };
    let messages = [
        ActorMessage::Open { actor: actor(), request: 1, create: Some(Default::default()) },
        ActorMessage::Opened { actor: actor(), request: 1, outcome },
        ActorMessage::Delete { actor: actor(), creation: 1 },
        ActorMessage::ToActivation(CALL, MailboxRequest::Deliver(envelope)),
        ActorMessage::ToActivation(CALL, MailboxRequest::Poll { sender, ack: 1, numbers: vec![2] }),
        ActorMessage::FromActivation(CALL, status),
        ActorMessage::Probe(Box::new(probe)),
    ];
    messages.map(|message| ActorFrame { message: Some(message), offset: 0, clock: 1 }).into()
}
