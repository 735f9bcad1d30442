//! The test mode that delays messages.

use bytes::Bytes;

use super::harness::{TestCa, TestNode, connect, note};
use crate::{Reordering, ServiceId};

#[tokio::test(flavor = "multi_thread")]
async fn services_overtake_each_other_but_each_stays_in_order() {
    let ca = TestCa::new();
    let (one, mut two) = (TestNode::start(ca.setup(1, &[2])), TestNode::start(ca.setup(2, &[1])));
    two.net.reorder_messages(Reordering { seed: 1, percent: 1_000 });
    connect(&one, &two).await;
    let mut overtaken = 0;
    for _ in 0..60 {
        // Without delays, the last message also arrives last, because of its lower priority.
        for (number, service) in (0..).zip([ServiceId::Mpi, ServiceId::Mpi, ServiceId::State]) {
            one.net.send(two.id, service, &note(number), Bytes::new()).unwrap();
        }
        let mut order = Vec::new();
        for _ in 0..3 {
            order.push(two.next_message().await.1.number);
        }
        overtaken += usize::from(order[2] != 2);
        order.retain(|number| *number != 2);
        assert_eq!(order, [0, 1]);
    }
    assert!(overtaken > 0);
}
