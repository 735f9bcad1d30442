//! Repairs the clauses of worksharing and `simd` loops.

use std::collections::BTreeSet;

use super::mlir::{self, Operation, enclosed};
use super::nest::{LoopNest, NestedLoop, wrapped_nest};
use super::pass::RewriteContext;

/// How flang tests for the last iteration of a loop: `step < 0 ? next < upper : next > upper`.
const LAST_ITERATION_TEST: [&str; 6] =
    ["arith.addi", "arith.constant", "arith.cmpi", "arith.cmpi", "arith.cmpi", "arith.select"];

/// For `lastprivate`, flang evaluates the bounds again in each iteration, when their variables may
/// be private or have changed.
pub fn test_original_bounds(nest: &mut Operation, _: &mut RewriteContext) -> Option<String> {
    let LoopNest { loops, integer } = LoopNest::parse(nest)?;
    for NestedLoop { variable, upper, step, .. } in loops {
        let is_test = |code: &[Operation]| {
            code.iter().map(Operation::name).eq(LAST_ITERATION_TEST)
                && mlir::values(&code[0].line).nth(1) == Some(&variable)
        };
        let Some(at) = nest.body().windows(LAST_ITERATION_TEST.len()).position(is_test) else {
            continue;
        };
        let result = |offset: usize| nest.body()[at + offset].result();
        let (next, zero, descends) = (result(0)?, result(1)?, result(2)?);
        let (is_below, is_above) = (result(3)?, result(4)?);
        // Unlike the next value, the remaining distance does not overflow near `huge`.
        let left = format!("%left.{}", &next[1..]);
        let test = mlir::parse(&format!(
            "{next} = arith.addi {variable}, {step} : {integer}
             {zero} = arith.constant 0 : {integer}
             {descends} = arith.cmpi slt, {step}, {zero} : {integer}
             {left}.down = arith.subi {variable}, {upper} : {integer}
             {left}.up = arith.subi {upper}, {variable} : {integer}
             {left}.step = arith.subi {zero}, {step} : {integer}
             {is_below} = arith.cmpi ult, {left}.down, {left}.step : {integer}
             {is_above} = arith.cmpi ult, {left}.up, {step} : {integer}"
        ));
        nest.body_mut().splice(at..at + LAST_ITERATION_TEST.len() - 1, test);
    }
    Some(String::new())
}

/// In `do simd`, a second, undefined copy hides that of a `firstprivate` variable.
pub fn share_copies_with_simd(outer: &mut Operation, _: &mut RewriteContext) -> Option<String> {
    let copies = outer.bindings("private")?;
    let inner = outer.body_mut().first_mut()?;
    for binding in inner.bindings("private")? {
        // The name of a recipe consists of the variable, the clause and the type.
        let name = |recipe: &str| recipe.replace("_firstprivate_", "_private_");
        if let Some(first) = copies.iter().find(|it| name(&it.recipe) == name(&binding.recipe)) {
            inner.rename(&binding.copy, &first.copy);
        }
    }
    Some(String::new())
}

/// Flang's `linear` fails with most schedules, and leaves the variable shared in `do simd`.
pub fn lower_linear(construct: &mut Operation, context: &mut RewriteContext) -> Option<String> {
    let (mut lists, mut wrapper) = (Vec::new(), &mut *construct);
    while wrapper.name() != "omp.loop_nest" {
        lists.extend(wrapper.take_clause("linear"));
        wrapper = wrapper.regions.first_mut()?.operations.first_mut()?;
    }
    if lists.is_empty() {
        return Some(String::new());
    }
    let (nest, space, new) = (&mut *wrapper, context.fresh(), context.fresh());
    let loops = LoopNest::parse(nest)?;
    let (mut before, mut start, mut end) =
        (loops.count(&space), loops.index(&space), String::new());
    let mut seen = Vec::new();
    for item in lists.iter().flat_map(|list| mlir::items(list)) {
        let (original, rest) = item.split_once(" = ")?;
        if seen.contains(&original) {
            continue;
        }
        seen.push(original);
        let ((step, reference), it) = (rest.split_once(" : ")?, context.fresh());
        let step_definition = context.definition(step)?;
        let (integer, step_type) = (last_integer(reference)?, last_integer(&step_definition.line)?);
        before += &integer_copy(&it, original, reference, &context.definition(original)?)?;
        before += &format!("{it}.step = fir.convert {step} : ({step_type}) -> {integer}\n");
        nest.rename(mlir::values(original).next()?, &it);
        start += &format!(
            "{it}.index = fir.convert {space}.index : (i64) -> {integer}
             {it}.offset = arith.muli {it}.index, {it}.step : {integer}
             {it}.value = arith.addi {it}.first, {it}.offset : {integer}
             fir.store {it}.value to {it}.copy : !fir.ref<{integer}>\n"
        );
        end += &format!(
            "{it}.last = fir.load {it}.copy : !fir.ref<{integer}>
             fir.store {it}.last to {it}.original : !fir.ref<{integer}>\n"
        );
    }
    nest.prepend(&start);
    nest.append(&format!(
        "{new}.next = arith.addi {space}.index, {space}.one : i64
         {new} = arith.cmpi eq, {new}.next, {space}.count : i64
         fir.if {new} {{\n{end}}}"
    ));
    // All threads must read the original before one of them writes it.
    Some(before + if construct.name() == "omp.wsloop" { "omp.barrier" } else { "" })
}

/// Flang leaves the variable of an implied `do` in an input or output statement shared.
pub fn privatize_implied_do(
    region: &mut Operation,
    context: &mut RewriteContext,
) -> Option<String> {
    let mut variables = BTreeSet::new();
    find_implied_do(region, &mut variables);
    for (original, reference) in variables {
        // Only a shared variable is declared outside the region.
        let Some(declare) = context.definition(&original) else { continue };
        let (new, integer) = (context.fresh(), last_integer(&reference)?);
        let copy = integer_copy(&new, &original, &reference, &declare)?;
        region.rename(declare.result()?, &new);
        region.prepend(&format!("{copy}fir.store {new}.first to {new}.copy : !fir.ref<{integer}>"));
    }
    Some(String::new())
}

/// Collects the variables with their types, except in nested regions. Unlike a `do` statement, such
/// a loop begins by converting its counter.
fn find_implied_do(parent: &Operation, variables: &mut BTreeSet<(String, String)>) {
    if matches!(parent.name(), "fir.do_loop" | "fir.iterate_while")
        && let [convert, store, ..] = parent.body()
        && convert.name() == "fir.convert"
        && let ["fir.store", _, "to", variable, ":", reference, ..] =
            store.line.split(' ').collect::<Vec<_>>()[..]
        && variable.contains('#')
        && parent.any(&|it| it.line.contains("@_FortranAio"))
    {
        variables.insert((variable.into(), reference.into()));
    }
    let constructs = parent.children().filter(|it| !it.regions.is_empty());
    for child in constructs.filter(|it| !matches!(it.name(), "omp.parallel" | "omp.task")) {
        find_implied_do(child, variables);
    }
}

/// The integer type with which a type or an operation ends.
fn last_integer(text: &str) -> Option<&str> {
    let mut words = text.rsplit(|c: char| !c.is_ascii_alphanumeric());
    words.find(|word| ["i8", "i16", "i32", "i64", "i128"].contains(word))
}

/// Declares `new` like the original. Also defines the addresses `.original` and `.copy` of the two
/// integers, and the initial value `.first`.
fn integer_copy(new: &str, original: &str, reference: &str, declare: &Operation) -> Option<String> {
    let (integer, attributes) = (last_integer(reference)?, enclosed(&declare.line, "{")?);
    let plain = format!("!fir.ref<{integer}>");
    let addresses = match enclosed(reference, "!fir.box<") {
        Some(data) => format!(
            "{new}.box = fir.load {original} : {reference}
             {new}.data = fir.box_addr {new}.box : (!fir.box<{data}>) -> {data}
             {new}.original = fir.convert {new}.data : ({data}) -> {plain}
             {new}.boxed = fir.embox {new}.copy : ({plain}) -> !fir.box<{data}>
             {new}.variable = fir.alloca !fir.box<{data}> {{pinned}}
             fir.store {new}.boxed to {new}.variable : {reference}"
        ),
        None => format!(
            "{new}.original = fir.convert {original} : ({reference}) -> {plain}
             {new}.variable = fir.convert {new}.copy : ({plain}) -> {reference}"
        ),
    };
    Some(format!(
        "{new}.copy = fir.alloca {integer} {{pinned}}
         {addresses}
         {new}.first = fir.load {new}.original : {plain}
         {new}:2 = hlfir.declare {new}.variable {{{attributes}}} : ({reference}) -> \
         ({reference}, {reference})\n"
    ))
}

/// Turns `distribute parallel do` into a `parallel do` over the team's iterations. With a dynamic
/// schedule, flang would have each team run the whole loop.
pub fn lower_distribute(parallel: &mut Operation, context: &mut RewriteContext) -> Option<String> {
    let Some(at) = parallel.body().iter().position(|it| it.name() == "omp.distribute") else {
        return Some(String::new());
    };
    let (mut distribute, new) = (parallel.body_mut().remove(at), context.fresh());
    let mut worksharing = distribute.body_mut().pop()?;
    for construct in [&mut *parallel, &mut worksharing] {
        construct.regions.first_mut()?.end = "}".into();
    }
    let nest = wrapped_nest(&mut worksharing)?;
    let loops = LoopNest::parse(nest)?;
    let default = format!("{new}.zero : i64");
    let chunk = distribute.clause("dist_schedule_chunk_size");
    let (size, size_type) = chunk.unwrap_or(&default).split_once(" : ")?;
    let (count, signature) = (loops.count(&new), "(i64, i64) -> i64");
    let mut code = mlir::parse(&format!(
        "{count}{new}.asked = fir.convert {size} : ({size_type}) -> i64
         {new}.chunk = fir.call @__omp_flang_team_chunk({new}.count, {new}.asked) : {signature}
         {new}.own = fir.call @__omp_flang_team_count({new}.count, {new}.chunk) : {signature}
         {new}.start = fir.call @__omp_flang_team_iteration({new}.zero, {new}.chunk) : {signature}"
    ));
    let index = match chunk {
        Some(_) => {
            format!("fir.call @__omp_flang_team_iteration({new}, {new}.chunk) : {signature}")
        }
        None => format!("arith.addi {new}.start, {new} : i64"),
    };
    nest.line =
        format!("omp.loop_nest ({new}) : i64 = ({new}.zero) to ({new}.own) step ({new}.one) {{");
    nest.prepend(&format!("{new}.index = {index}\n{}", loops.variables(&new)));
    code.push(worksharing);
    parallel.body_mut().splice(at..at, code);
    Some(String::new())
}
