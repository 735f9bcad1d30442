//! Decides which of the `-fsanitize` options take effect.

use std::ffi::OsString;

use crate::args::{IgnoredOption, Request, SourceFile};
use crate::error::{CcError, CcResult};
use crate::flags::BuildContext;
use crate::process::joined;

/// The shadow is allocated at run time, because the stack occupies clang's default address. Without
/// the indicators, variables that `-fcommon` merges are not duplicate symbols. The private aliases
/// make each object mark the redzone of its own copy.
const ADDRESS_OPTIONS: [&str; 5] = [
    "-mllvm",
    "-asan-force-dynamic-shadow",
    "-fno-sanitize-address-use-odr-indicator",
    "-mllvm",
    "-asan-use-private-alias",
];

/// Sanitizers that have no runtime. A build that asks for one wants nothing else, so it fails.
const REJECTED: [&str; 6] = ["thread", "memory", "hwaddress", "dataflow", "type", "realtime"];

/// Checks that builds request together with the supported ones, and why they are omitted.
const OMITTED: [(&str, &str); 5] = [
    ("leak", "leaks are not detected"),
    ("vptr", "the dynamic types of objects are not checked"),
    ("function", "the types of called functions are not checked"),
    ("pointer-compare", "pairs of pointers are not checked"),
    ("pointer-subtract", "pairs of pointers are not checked"),
];

/// Rewrites the options for clang, and records whether AddressSanitizer is enabled.
pub fn select(context: &mut BuildContext) -> CcResult<()> {
    let request = &mut context.request;
    filter(request)?;
    if !request.sanitizes_addresses {
        return Ok(());
    }
    if !context.toolchain.has_sanitizers() {
        return Err(CcError::SanitizerToolchain);
    }
    request.options.extend(ADDRESS_OPTIONS.map(OsString::from));
    request.options.push(joined("-isystem", context.sdk.join("src/sanitizers/include")));
    // Clang would give no redzone to a variable that another module can replace.
    request.interposition = false;
    // The driver's default of -O2 would remove some of the faulty accesses.
    if request.optimization.is_none() {
        request.optimization = Some("0".into());
        request.options.push("-O0".into());
    }
    Ok(())
}

/// Clang's additional options for a source that may have cleanups for exceptions. It takes the end
/// of each cleanup for the end of the function, and would report later uses of its variables.
pub fn for_exceptions(request: &Request) -> Option<&'static str> {
    request.sanitizes_addresses.then_some("-fsanitize-address-use-after-return=never")
}

fn filter(request: &mut Request) -> CcResult<()> {
    let mut rejected = Vec::new();
    for option in std::mem::take(&mut request.options) {
        let text = option.to_string_lossy();
        if let Some(list) = text.strip_prefix("-fsanitize=") {
            rejected.extend(REJECTED.iter().filter(|it| list.split(',').any(|name| name == **it)));
            for name in list.split(',').filter(|name| !REJECTED.contains(name)) {
                enable(request, name);
            }
            continue;
        }
        if let Some(list) = text.strip_prefix("-fno-sanitize=") {
            let disables = |name: &str| list.split(',').any(|it| it == name || it == "all");
            request.sanitizes_addresses &= !disables("address");
            rejected.retain(|name: &&str| !disables(name));
        }
        request.options.push(option);
    }
    rejected.first().map_or(Ok(()), |name| Err(CcError::UnsupportedSanitizer(name)))
}

fn enable(request: &mut Request, name: &str) {
    // Clang's check of bounds is as strict as this one of gcc.
    let name = if name == "bounds-strict" { "bounds" } else { name };
    let option = format!("-fsanitize={name}");
    if let Some((_, reason)) = OMITTED.iter().find(|(omitted, _)| *omitted == name) {
        request.ignored_options.push(IgnoredOption { option, reason });
        return;
    }
    if name == "address" {
        request.sanitizes_addresses = true;
    } else if request.sources.iter().any(SourceFile::is_fortran) {
        let reason = "of the sanitizers, only -fsanitize=address checks Fortran sources";
        request.ignored_options.push(IgnoredOption { option: option.clone(), reason });
    }
    request.options.push(option.into());
}
