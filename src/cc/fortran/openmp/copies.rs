//! Repairs the `omp.private` operations, which say how to create and destroy private copies. In the
//! regions `init` and `copy`, `%arg0` is the original and `%arg1` the copy.

use std::collections::HashSet;

use super::super::ir::Untranslatable;
use super::mlir::{self, Operation, Region, enclosed};
use super::pass::RewriteContext;

/// Rejects the copies that have no repair.
pub fn check(module: &Operation) -> Result<(), Untranslatable> {
    for global in module.children() {
        let symbol = global.symbol().unwrap_or_default();
        if global.name() == "omp.private"
            && let Some(class) = copied_type(global).and_then(|it| it.strip_prefix("!fir.class<"))
            && !class.starts_with("!fir.heap<")
            && !class.starts_with("!fir.ptr<")
        {
            let procedure = symbol.split('E').next().unwrap_or(symbol);
            return Err(Untranslatable::new(procedure, "a private polymorphic dummy argument"));
        }
        if global.any(&applies_declared_reduction_to_array) {
            return Err(Untranslatable::new(
                symbol,
                "`declare reduction` on an array or an allocatable variable",
            ));
        }
        if reduces_assumed_size(global) {
            return Err(Untranslatable::new(symbol, "a reduction on an assumed-size array"));
        }
        if let Some(name) = loses_bounds(global, &mut HashSet::new()) {
            let construct =
                format!("a private copy of `{name}`, which has lower bounds, in this construct");
            return Err(Untranslatable::new(symbol, construct));
        }
    }
    Ok(())
}

/// Only flang's own reductions have variants for descriptors, with `_byref` in their names.
fn applies_declared_reduction_to_array(construct: &Operation) -> bool {
    let clauses =
        ["reduction", "in_reduction"].into_iter().filter(|_| !construct.regions.is_empty());
    let mut bindings = clauses.filter_map(|clause| construct.bindings(clause)).flatten();
    bindings
        .any(|it| it.value_type.starts_with("!fir.ref<!fir.box<") && !it.recipe.contains("_byref"))
}

/// For a section in a reduction, flang copies the whole array, even if its size is unknown.
fn reduces_assumed_size(function: &Operation) -> bool {
    let mut unknown = Vec::new();
    function.body().iter().any(|operation| {
        let uses_unknown =
            !unknown.is_empty() && mlir::values(&operation.line).any(|it| unknown.contains(&it));
        match operation.name() {
            "fir.assumed_size_extent" => unknown.extend(operation.result()),
            "fir.shape" | "fir.shape_shift" if uses_unknown => unknown.extend(operation.result()),
            "hlfir.declare" if uses_unknown => {
                let name = operation.line.split('"').nth(1).unwrap_or_default();
                let copy = format!("\"{name}\"}} : (!fir.ref<!fir.box<!fir.array<");
                return function.any(&|it| it.line.contains(&copy));
            }
            _ => {}
        }
        false
    })
}

/// Finds an array that `teams`, `single` or `sections` declares again without its lower bounds.
fn loses_bounds<'a>(parent: &'a Operation, shifted: &mut HashSet<&'a str>) -> Option<&'a str> {
    let is_copy = matches!(parent.name(), "omp.teams" | "omp.single")
        || parent.children().any(|it| it.is_construct("omp.sections"));
    parent.children().find_map(|child| {
        if child.name() != "hlfir.declare" {
            return loses_bounds(child, shifted);
        }
        let name = child.line.split_once("uniq_name = \"_Q")?.1.split('"').next()?;
        if child.line.contains("shift<") {
            shifted.insert(name);
        }
        (is_copy && shifted.contains(name) && child.line.contains("!fir.shape<"))
            .then(|| name.rsplit('E').next())?
    })
}

fn copied_type(privatizer: &Operation) -> Option<&str> {
    let (_, rest) = privatizer.line.split_once(" : ")?;
    Some(rest.split(" loc(").next()?.trim_end_matches(" init {").trim_end_matches(" copy {"))
}

pub fn repair_privatizer(privatizer: &mut Operation, _: &mut RewriteContext) -> Option<String> {
    let copied = copied_type(privatizer)?.to_owned();
    if copied.starts_with("!fir.ptr<") {
        // For a variable in an `equivalence`, flang would allocate only a pointer.
        privatizer.line = privatizer.line.replacen(&copied, enclosed(&copied, "<")?, 1);
    } else if copied.starts_with("!fir.boxchar<") {
        copy_while_initializing(privatizer)?;
    } else if copied.starts_with("!fir.class<!fir.heap<") {
        allocate_dynamic_type(privatizer, &copied)?;
    } else if let Some((wrappers, components)) = copied.split_once("!fir.type<")
        && !wrappers.contains("!fir.ptr<")
        && !wrappers.contains("!fir.boxproc<")
    {
        initialize_components(privatizer, &copied);
        if !wrappers.contains("!fir.heap<") && components.contains("!fir.heap<") {
            free_components(privatizer, &copied)?;
        }
    }
    Some(String::new())
}

fn region<'a>(privatizer: &'a mut Operation, keyword: &str) -> Option<&'a mut Vec<Operation>> {
    privatizer.region_index(keyword).map(|index| &mut privatizer.regions[index].operations)
}

/// For a string of variable length in a task, flang gives the `copy` region a wrong argument.
fn copy_while_initializing(privatizer: &mut Operation) -> Option<()> {
    let Some(index) = privatizer.region_index("copy") else { return Some(()) };
    privatizer.regions[0].end = privatizer.regions.remove(index).end;
    privatizer.line = privatizer.line.replacen("= firstprivate", "= private", 1);
    let (copy, string) = enclosed(&privatizer.body().last()?.line, "(")?.split_once(" : ")?;
    privatizer.append(&format!("hlfir.assign %arg0 to {copy} : {string}, {string}"));
    Some(())
}

/// Flang would give the copy of a polymorphic variable its declared type.
fn allocate_dynamic_type(privatizer: &mut Operation, class: &str) -> Option<()> {
    let test = privatizer.body_mut().iter_mut().find(|it| it.name() == "fir.if")?;
    let [unallocated, allocated] = &mut test.regions[..] else { return None };
    let embox = unallocated.operations.iter().find(|it| it.name() == "fir.embox")?;
    let (address, heap) = (mlir::values(&embox.line).nth(1)?, enclosed(class, "<")?);
    let null = |value: &str| (value == address).then(|| "%null".into());
    let establish = mlir::renamed(&mlir::print(&unallocated.operations), null);
    let rank = enclosed(&embox.line, "!fir.shape<").unwrap_or("0");
    allocated.operations = mlir::parse(&format!(
        "%null = fir.zero_bits {heap}
         {establish}
         %rank = arith.constant {rank} : i32
         %original = fir.load %arg0 : !fir.ref<{class}>
         %mold = fir.convert %original : ({class}) -> !fir.box<none>
         %copy = fir.convert %arg1 : (!fir.ref<{class}>) -> !fir.ref<!fir.box<none>>
         fir.call @_FortranFaasmAllocatePrivate(%copy, %mold, %rank) : \
         (!fir.ref<!fir.box<none>>, !fir.box<none>, i32) -> ()"
    ));
    Some(())
}

/// Flang skips the default initialization of a type in which only pointers have one. It also
/// finalizes a `firstprivate` copy before that has a value.
fn initialize_components(privatizer: &mut Operation, copied: &str) {
    if privatizer.region_index("init").is_some()
        && !privatizer.any(&|it| it.line.contains("@_FortranAInitialize"))
    {
        privatizer.append(&call_with_descriptor("Initialize", "%arg1", copied));
    }
    for operation in region(privatizer, "copy").into_iter().flatten() {
        operation.line = operation.line.replacen(" to %arg1 : ", " to %arg1 temporary_lhs : ", 1);
    }
}

/// Flang would leak the allocatable components of each copy.
fn free_components(privatizer: &mut Operation, copied: &str) -> Option<()> {
    if privatizer.region_index("dealloc").is_none() {
        let end = std::mem::replace(&mut privatizer.regions.last_mut()?.end, "} dealloc {".into());
        let operations = mlir::parse(&format!("^bb0(%arg0: !fir.ref<{copied}>):\nomp.yield"));
        privatizer.regions.push(Region { operations, end });
    }
    let destroy = mlir::parse(&call_with_descriptor("Destroy", "%arg0", copied));
    region(privatizer, "dealloc")?.splice(1..1, destroy);
    Some(())
}

fn call_with_descriptor(action: &str, variable: &str, copied: &str) -> String {
    let reference = format!("!fir.ref<{copied}>");
    let (operation, descriptor) = if copied.starts_with("!fir.box<") {
        (format!("fir.load {variable} : {reference}"), copied.to_owned())
    } else {
        let descriptor = format!("!fir.box<{copied}>");
        (format!("fir.embox {variable} : ({reference}) -> {descriptor}"), descriptor)
    };
    format!(
        "%typed = {operation}
         %untyped = fir.convert %typed : ({descriptor}) -> !fir.box<none>
         fir.call @_FortranFaasm{action}Private(%untyped) : (!fir.box<none>) -> ()"
    )
}
