//! The iteration space of an `omp.loop_nest`. Its logical iterations are numbered from 0 with 64 bits.
//! The names of all generated values begin with `new`.

use super::mlir::{Operation, enclosed, items};

pub struct NestedLoop {
    pub variable: String,
    lower: String,
    pub upper: String,
    pub step: String,
}

pub struct LoopNest {
    /// The outermost comes first.
    pub loops: Vec<NestedLoop>,
    pub integer: String,
}

/// The `omp.loop_nest` in a loop construct.
pub fn wrapped_nest(operation: &mut Operation) -> Option<&mut Operation> {
    match operation.name() {
        "omp.loop_nest" => Some(operation),
        _ => wrapped_nest(operation.regions.first_mut()?.operations.first_mut()?),
    }
}

impl LoopNest {
    pub fn parse(nest: &Operation) -> Option<Self> {
        let list = |start| enclosed(&nest.line, start).map(items);
        let (lower, upper, step) = (list("= (")?, list("to (")?, list("inclusive step (")?);
        let loops = list("(")?.into_iter().enumerate().map(|(at, variable)| NestedLoop {
            variable: variable.into(),
            lower: lower[at].into(),
            upper: upper[at].into(),
            step: step[at].into(),
        });
        let integer = nest.line.split_once(" : ")?.1.split(' ').next()?.into();
        Some(Self { loops: loops.collect(), integer })
    }

    /// Defines `.zero`, `.one`, the number of iterations `.count`, and what the other methods use.
    pub fn count(&self, new: &str) -> String {
        let integer = &self.integer;
        let mut code =
            format!("{new}.zero = arith.constant 0 : i64\n{new}.one = arith.constant 1 : i64\n");
        let mut product = format!("{new}.one");
        for (at, NestedLoop { lower, upper, step, .. }) in self.loops.iter().enumerate() {
            let it = format!("{new}.{at}");
            code += &format!(
                "{it}.lower = fir.convert {lower} : ({integer}) -> i64
                 {it}.upper = fir.convert {upper} : ({integer}) -> i64
                 {it}.step = fir.convert {step} : ({integer}) -> i64
                 {it}.distance = arith.subi {it}.upper, {it}.lower : i64
                 {it}.span = arith.addi {it}.distance, {it}.step : i64
                 {it}.steps = arith.divsi {it}.span, {it}.step : i64
                 {it}.count = arith.maxsi {it}.steps, {new}.zero : i64
                 {it}.product = arith.muli {it}.count, {product} : i64\n"
            );
            product = format!("{it}.product");
        }
        code + &format!("{new}.count = fir.convert {product} : (i64) -> i64\n")
    }

    /// Defines the logical iteration `.index` from the loop variables.
    pub fn index(&self, new: &str) -> String {
        let (integer, mut code, mut index) = (&self.integer, String::new(), format!("{new}.zero"));
        for (at, NestedLoop { variable, .. }) in self.loops.iter().enumerate() {
            let it = format!("{new}.{at}");
            code += &format!(
                "{it}.value = fir.convert {variable} : ({integer}) -> i64
                 {it}.offset = arith.subi {it}.value, {it}.lower : i64
                 {it}.number = arith.divsi {it}.offset, {it}.step : i64
                 {it}.outer = arith.muli {index}, {it}.count : i64
                 {it}.index = arith.addi {it}.outer, {it}.number : i64\n"
            );
            index = format!("{it}.index");
        }
        code + &format!("{new}.index = fir.convert {index} : (i64) -> i64\n")
    }

    /// Defines the loop variables from the logical iteration `.index`.
    pub fn variables(&self, new: &str) -> String {
        let (integer, mut code, mut index) = (&self.integer, String::new(), format!("{new}.index"));
        for (at, NestedLoop { variable, .. }) in self.loops.iter().enumerate().rev() {
            let it = format!("{new}.{at}");
            if at > 0 {
                code += &format!(
                    "{it}.outer = arith.divui {index}, {it}.count : i64
                     {it}.number = arith.remui {index}, {it}.count : i64\n"
                );
                index = format!("{it}.number");
            }
            code += &format!(
                "{it}.offset = arith.muli {index}, {it}.step : i64
                 {it}.value = arith.addi {it}.offset, {it}.lower : i64
                 {variable} = fir.convert {it}.value : (i64) -> {integer}\n"
            );
            index = format!("{it}.outer");
        }
        code
    }
}
