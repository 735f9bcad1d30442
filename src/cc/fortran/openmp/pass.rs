//! Applies a rewrite to the operations of a module, outermost first. Flang verifies the result.

use std::collections::HashMap;

use super::super::ir::Untranslatable;
use super::mlir::{self, Operation};

/// Edits an operation, and returns the code to insert before it. `None` rejects an unexpected form.
pub type Rewrite = fn(&mut Operation, &mut RewriteContext) -> Option<String>;

#[derive(Default)]
pub struct RewriteContext {
    /// The line that defines each visible value, except for the arguments of blocks.
    definitions: HashMap<String, String>,
    /// The `omp.declare_reduction` operations by symbol.
    pub reductions: HashMap<String, Operation>,
    /// Operations to add to the module.
    pub globals: Vec<Operation>,
    names: usize,
}

impl RewriteContext {
    pub fn new(module: &Operation) -> Self {
        let reductions = module.children().filter(|it| it.name() == "omp.declare_reduction");
        let reductions = reductions.filter_map(|it| Some((it.symbol()?.to_owned(), it.clone())));
        Self { reductions: reductions.collect(), ..Self::default() }
    }

    /// An unused name for a value. A dot and a suffix give further ones.
    pub fn fresh(&mut self) -> String {
        self.names += 1;
        format!("%omp{}", self.names)
    }

    /// The operation that defines a value, without its regions and its location.
    pub fn definition(&self, value: &str) -> Option<Operation> {
        let line = self.definitions.get(mlir::values(value).next()?)?;
        Some(Operation { line: line.split(" loc(").next()?.into(), regions: Vec::new() })
    }

    pub fn apply(
        &mut self,
        module: &mut Operation,
        names: &[&str],
        rewrite: Rewrite,
    ) -> Result<(), Untranslatable> {
        for global in module.body_mut() {
            if names.contains(&global.name())
                || global.any(&|it| names.iter().any(|name| it.is_construct(name)))
            {
                self.visit(global, names, rewrite).map_err(|name| {
                    let construct = format!("this form of OpenMP's `{}`", name.replace("omp.", ""));
                    Untranslatable::new(global.symbol().unwrap_or_default(), construct)
                })?;
            }
        }
        Ok(())
    }

    /// Returns the code to insert before the operation, or the name of the rejected operation.
    fn visit<'n>(
        &mut self,
        operation: &mut Operation,
        names: &[&'n str],
        rewrite: Rewrite,
    ) -> Result<String, &'n str> {
        let before = match names.iter().find(|name| **name == operation.name()) {
            Some(name) => rewrite(operation, self).ok_or(*name)?,
            None => String::new(),
        };
        for region in &mut operation.regions {
            for mut child in std::mem::take(&mut region.operations) {
                if !child.regions.is_empty() {
                    region.operations.extend(mlir::parse(&self.visit(&mut child, names, rewrite)?));
                }
                self.definitions.extend(child.result().map(|it| (it.into(), child.line.clone())));
                region.operations.push(child);
            }
            for value in region.operations.iter().filter_map(Operation::result) {
                self.definitions.remove(value);
            }
        }
        Ok(before)
    }
}
