//! Describes which losses a cluster would survive.

use faasm_api::redundancy::ToleranceView;
use faasm_util::plural::counted;

/// One line for each kind of loss, with the reasons below each that the cluster would not survive.
pub fn describe(view: &ToleranceView) -> String {
    let ToleranceView { nodes, node_limits, zone, zone_limits } = view;
    let mut lines = vec!["Losses that the cluster survives now:".to_owned()];
    let mut add = |loss: String, survives: bool, reasons: &[String]| {
        lines.push(format!("  any {loss}: {}", super::table::yes_no(survives)));
        lines.extend(reasons.iter().map(|reason| format!("    {reason}")));
    };
    if *nodes > 0 {
        add(counted(nodes, "node"), true, &[]);
    }
    add(counted(nodes.saturating_add(1), "node"), false, node_limits);
    add(counted(1, "zone"), *zone, zone_limits);
    lines.join("\n")
}
