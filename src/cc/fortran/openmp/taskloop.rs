//! Turns `taskloop` into a loop that creates tasks. Flang's own translation lacks reductions and
//! `collapse`, and shares temporaries between the tasks.

use super::mlir::{self, Operation};
use super::nest::LoopNest;
use super::pass::RewriteContext;

/// Moves the stack slots that only a `taskloop` uses into its body.
pub fn sink_temporaries(owner: &mut Operation, _: &mut RewriteContext) -> Option<String> {
    if !owner.any(&|it| it.is_construct("omp.taskloop")) {
        return Some(String::new());
    }
    for at in (0..owner.body().len()).rev() {
        if owner.body()[at].name() == "fir.alloca" {
            let slot = owner.body_mut().remove(at);
            match only_user(owner, slot.result()?) {
                Some(taskloop) => taskloop.body_mut().first_mut()?.body_mut().insert(0, slot),
                None => owner.body_mut().insert(at, slot),
            }
        }
    }
    Some(String::new())
}

/// The `taskloop` whose body has all uses of a value.
fn only_user<'a>(parent: &'a mut Operation, value: &str) -> Option<&'a mut Operation> {
    let uses = |it: &Operation| mlir::values(&it.line).any(|operand| operand == value);
    let children = parent.regions.iter_mut().flat_map(|region| &mut region.operations);
    let mut users = children.filter(|child| child.any(&uses));
    let user = users.next().filter(|user| !uses(user) && users.next().is_none())?;
    if user.name() == "omp.taskloop" && only_user(user, value).is_none() {
        return Some(user);
    }
    only_user(user, value)
}

pub fn lower(taskloop: &mut Operation, context: &mut RewriteContext) -> Option<String> {
    let (mut nest, new) = (taskloop.body_mut().pop()?, context.fresh());
    let loops = LoopNest::parse(&nest)?;
    let mut before = loops.count(&new);
    let is_strict = taskloop.line.contains("(strict, ");
    for name in ["grainsize", "num_tasks"] {
        let argument = taskloop.take_clause(name).unwrap_or_else(|| format!("{new}.zero: i64"));
        let (value, integer) = argument.trim_start_matches("strict, ").split_once(": ")?;
        before += &format!("{new}.{name} = fir.convert {value} : ({integer}) -> i64\n");
    }
    let has_group = !taskloop.take_flag("nogroup");
    // The last task may write the originals, but no task copies them after it has been created.
    taskloop.take_flag("private_barrier");
    for binding in taskloop.take_bindings("reduction")? {
        taskloop.add_binding("in_reduction", &binding);
    }
    for exit in nest.body_mut().iter_mut().filter(|it| it.name() == "omp.yield") {
        exit.line = format!("cf.br ^test({new}.next : i64)");
    }
    let task = taskloop.line.replacen("omp.taskloop", "omp.task", 1);
    let (variables, body, strict) =
        (loops.variables(&new), mlir::print(nest.body()), u8::from(is_strict));
    before += &format!(
        "{new}.strict = arith.constant {strict} : i32
         {new}.first = arith.constant 0 : index
         {new}.step = arith.constant 1 : index
         {new}.most = fir.convert {new}.count : (i64) -> index
         {new}.any = arith.cmpi ne, {new}.count, {new}.zero : i64"
    );
    let mut code = format!(
        "{new}:2 = fir.iterate_while ({new}.task = {new}.first to {new}.most step {new}.step) \
         and ({new}.goes = {new}.any) iter_args({new}.begin = {new}.zero) -> (i64) {{
           {new}.end = fir.call @__omp_flang_task_end({new}.begin, {new}.count, {new}.grainsize, \
           {new}.num_tasks, {new}.strict) : (i64, i64, i64, i64, i32) -> i64
           {task}
             cf.br ^test({new}.begin : i64)
           ^test({new}.index: i64):
             {new}.next = arith.addi {new}.index, {new}.one : i64
             {new}.runs = arith.cmpi slt, {new}.index, {new}.end : i64
             cf.cond_br {new}.runs, ^iteration, ^exit
           ^iteration:
             {variables}{body}
           ^exit:
             omp.terminator
           }}
           {new}.more = arith.cmpi slt, {new}.end, {new}.count : i64
           fir.result {new}.more, {new}.end : i1, i64
         }}"
    );
    if has_group {
        code = format!("omp.taskgroup {{\n{code}\nomp.terminator\n}}");
    }
    *taskloop = mlir::parse(&code).pop()?;
    Some(before)
}
