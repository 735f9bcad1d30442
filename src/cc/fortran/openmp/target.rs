//! Repairs `target` regions, which run on the host.

use super::mlir::{self, Operation, enclosed};
use super::pass::RewriteContext;

/// Passes the bounds of a loop into `target` as variables, since `host_eval` allows no arithmetic.
pub fn map_host_values(target: &mut Operation, context: &mut RewriteContext) -> Option<String> {
    // If the region has no other construct, flang looks for the bounds in `host_eval` and crashes.
    if target.any(&|it| it.is_construct("omp.distribute")) {
        target.prepend("omp.flush");
    }
    let mut before = String::new();
    let Some(argument) = target.take_clause("host_eval") else { return Some(before) };
    let (list, types) = argument.split_once(" : ")?;
    for (item, integer) in list.split(", ").zip(types.split(", ")) {
        let ((outer, inner), new) = (item.split_once(" -> ")?, context.fresh());
        let reference = format!("!fir.ref<{integer}>");
        before += &format!(
            "{new}.slot = fir.alloca {integer} {{pinned}}
             fir.store {outer} to {new}.slot : {reference}
             {new}.map = omp.map.info var_ptr({new}.slot : {reference}, {integer}) map_clauses(to) \
             capture(ByRef) -> {reference}\n"
        );
        // `private` must come last, and refers to the entries by their index.
        let private = target.take_clause("private");
        target.add_item("map_entries", &format!("{new}.map -> {new}"), &reference);
        if let Some(private) = private {
            target.add_clause("private", &private);
        }
        target.prepend(&format!("{inner} = fir.load {new} : {reference}"));
    }
    Some(before)
}

/// A scalar without a clause is `firstprivate`, but flang lets the region change some originals.
pub fn copy_scalars(target: &mut Operation, context: &mut RewriteContext) -> Option<String> {
    let Some(argument) = target.clause("map_entries").map(str::to_owned) else {
        return Some(String::new());
    };
    let (list, types) = argument.split_once(" : ")?;
    for (item, reference) in list.split(", ").zip(mlir::items(types)) {
        let (map, original) = item.split_once(" -> ")?;
        if context.definition(map)?.line.contains("map_clauses(implicit) capture(ByCopy)")
            && let Some(content) = enclosed(reference, "<").filter(|it| !it.contains('?'))
        {
            let (new, scalar) = (context.fresh(), content.trim_end_matches(", volatile"));
            target.rename(original, &new);
            target.prepend(&format!(
                "{new}.slot = fir.alloca {scalar} {{pinned}}
                 {new} = fir.convert {new}.slot : (!fir.ref<{scalar}>) -> {reference}
                 {new}.value = fir.load {original} : {reference}
                 fir.store {new}.value to {new} : {reference}"
            ));
        }
    }
    Some(String::new())
}
