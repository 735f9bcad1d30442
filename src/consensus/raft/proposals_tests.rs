use super::*;
use crate::testnet::put;

const LEADER: NodeId = NodeId(9);

struct ProposalsFixture {
    proposals: PendingProposals,
    now: Instant,
    deadline: Instant,
}

fn test() -> ProposalsFixture {
    let now = Instant::now();
    let proposals = PendingProposals::new(NodeId(1), Incarnation(4), Arc::default());
    ProposalsFixture { proposals, now, deadline: now + Duration::from_secs(60) }
}

impl ProposalsFixture {
    fn open(&mut self, bytes: usize) -> Result<u64, ProposalsFull> {
        self.proposals.open(put("f"), bytes, self.deadline, self.now)
    }

    /// The numbers of each batch handed out after `wait`.
    fn sent(&mut self, wait: Duration) -> Vec<(NodeId, Vec<u64>)> {
        let batches = self.proposals.take_due_batches(self.now + wait);
        let numbers = |batch: &ProposalBatch| batch.proposals.iter().map(|p| p.id.number).collect();
        batches.iter().map(|batch| (batch.to, numbers(batch))).collect()
    }
}

fn id(incarnation: u64, number: u64) -> RequestId {
    RequestId { node: NodeId(1), incarnation: Incarnation(incarnation), number }
}

#[test]
fn proposals_are_batched_once_there_is_a_leader() {
    let mut test = test();
    assert_eq!((test.open(10), test.open(10)), (Ok(1), Ok(2)));
    assert_eq!(test.sent(Duration::ZERO), vec![]);
    test.proposals.set_leader(Some(LEADER));
    assert_eq!(test.sent(Duration::ZERO), vec![(LEADER, vec![1, 2])]);
    assert_eq!(test.sent(Duration::ZERO), vec![]);
}

#[test]
fn pending_proposals_are_resent_to_a_new_leader() {
    let mut test = test();
    test.proposals.set_leader(Some(LEADER));
    test.open(10).unwrap();
    test.open(10).unwrap();
    test.sent(Duration::ZERO);
    assert_eq!(test.proposals.complete(id(4, 1), test.now), Some((1, Duration::ZERO)));
    test.proposals.set_leader(None);
    assert_eq!(test.sent(Duration::ZERO), vec![]);
    test.proposals.set_leader(Some(NodeId(8)));
    assert_eq!(test.sent(Duration::ZERO), vec![(NodeId(8), vec![2])]);
    test.proposals.set_leader(Some(NodeId(8)));
    assert_eq!(test.sent(Duration::ZERO), vec![], "nothing changed");
}

#[test]
fn a_pending_proposal_is_resent_with_the_same_id() {
    let mut test = test();
    test.proposals.set_leader(Some(LEADER));
    test.open(10).unwrap();
    assert_eq!(test.sent(Duration::ZERO).len(), 1);
    assert_eq!(test.sent(RESEND_INTERVAL - Duration::from_millis(1)), vec![]);
    assert_eq!(test.sent(RESEND_INTERVAL), vec![(LEADER, vec![1])]);
}

#[test]
fn proposals_are_matched_by_id_and_completed_once() {
    let mut test = test();
    test.open(10).unwrap();
    let now = test.now;
    assert_eq!(test.proposals.complete(id(3, 1), now), None, "from an earlier incarnation");
    assert_eq!(test.proposals.complete(id(4, 2), now), None, "never proposed");
    assert!(test.proposals.complete(id(4, 1), now).is_some());
    assert_eq!(test.proposals.complete(id(4, 1), now), None, "a second time");
}

#[test]
fn proposals_expire_at_their_deadline() {
    let mut test = test();
    test.open(10).unwrap();
    assert_eq!(test.proposals.expire(test.now), Vec::<u64>::new());
    assert_eq!(test.proposals.expire(test.deadline), vec![1]);
    assert_eq!(test.proposals.len(), 0);
}

#[test]
fn a_batch_is_bounded_in_number_and_bytes() {
    let mut test = test();
    test.proposals.set_leader(Some(LEADER));
    for _ in 0..MAX_PROPOSALS + 1 {
        test.open(1).unwrap();
    }
    let sizes = |sent: Vec<(NodeId, Vec<u64>)>| sent.iter().map(|s| s.1.len()).collect::<Vec<_>>();
    assert_eq!(sizes(test.sent(Duration::ZERO)), vec![MAX_PROPOSALS, 1]);
    for _ in 0..3 {
        test.open(MAX_BATCH_BYTES / 2).unwrap();
    }
    assert_eq!(sizes(test.sent(Duration::ZERO)), vec![2, 1]);
}

#[test]
fn the_count_and_the_span_of_pending_proposals_are_bounded() {
    let mut test = test();
    for _ in 0..MAX_PENDING_PROPOSALS {
        test.open(1).unwrap();
    }
    assert_eq!(test.open(1), Err(ProposalsFull));
    let mut span = self::test();
    span.open(1).unwrap();
    for number in 2..=DEDUP_WINDOW {
        assert_eq!(span.open(1), Ok(number));
        span.proposals.complete(id(4, number), span.now);
    }
    assert_eq!(span.open(1), Err(ProposalsFull), "the state machine would forget the first one");
    span.proposals.complete(id(4, 1), span.now);
    assert_eq!(span.open(1), Ok(DEDUP_WINDOW + 1));
}
