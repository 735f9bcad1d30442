//! Renders `/metrics`: the recorder's metrics, and those whose series must disappear with their
//! function, schedule or node.

use faasm_consensus::Consensus;
use faasm_consensus::metrics::{HAS_SESSION, MEMBER_UP};
use faasm_telemetry::series::Exposition;

use crate::state::GatewayState;

pub async fn render(gateway: &GatewayState) -> String {
    let handles = &gateway.handles;
    let mut out = Exposition(gateway.recorder.render());
    render_membership(&handles.consensus, &mut out);
    handles.calls.render_function_metrics(&mut gateway.function_series.lock(), &mut out);
    handles.monitor.responses().render(|key| handles.consensus.function(key).is_some(), &mut out);
    let is_leader = handles.consensus.status().leader == Some(handles.node);
    handles.records.render_schedule_metrics(is_leader, &mut out).await;
    handles.redundancy.render_metrics(&mut out).await;
    out.0
}

fn render_membership(consensus: &Consensus, out: &mut Exposition) {
    let help = "1 if this node has a session with a majority, and so may start calls";
    out.gauge(HAS_SESSION, help, u8::from(consensus.session_is_live()));
    out.describe(MEMBER_UP, "gauge", "1 if the member has a session, as far as this node knows");
    // A worker node that is down needs no operator, so it must not trigger the alert.
    for member in consensus.members().into_iter().filter(|it| !it.worker || it.session.is_some()) {
        let is_up = u8::from(member.session.is_some());
        out.sample(MEMBER_UP, format_args!("node=\"{}\"", member.node), is_up);
    }
}
