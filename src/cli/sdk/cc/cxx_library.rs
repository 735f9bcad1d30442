//! An optimized C++ library for programs that have neither threads nor exceptions.
//!
//! The toolchain of `faasm setup` comes with such a library, but it was compiled without
//! optimization, and `std::string`, `std::sort` and streams take several times as long in it. The
//! library for threads is optimized, and works without threads once its thread-local variables are
//! ordinary ones.

use std::ffi::OsString;
use std::fs;
use std::path::Path;

use super::error::{CcError, CcResult};
use super::flags::BuildContext;
use super::objects::{self, archive};
use super::process::{joined, read_file, write_file};

const ARCHIVES: [&str; 2] = ["libc++.a", "libc++abi.a"];
/// With threads, this member waits with an instruction that traps unless the memory is shared.
const WAITING_MEMBER: &str = "atomic.cpp.obj";

/// Returns the linker arguments that select the library, which must precede `-lc++`. There are none
/// if the toolchain has no such library.
pub fn linker_arguments(context: &BuildContext) -> CcResult<Vec<OsString>> {
    let threads = context.toolchain.threads.as_ref().filter(|threads| threads.uses_sdk_pthreads);
    let Some(threads) = threads else { return Ok(Vec::new()) };
    let directory = context.temporary.join("cxx");
    let member = directory.join(WAITING_MEMBER);
    if !context.request.dry_run {
        fs::create_dir_all(&directory).map_err(CcError::file(&directory))?;
        for name in ARCHIVES {
            objects::copy_without_thread_locals(&threads.directory.join(name), &directory)?;
        }
        extract_waiting_member(&threads.directory.with_file_name(ARCHIVES[0]), &member)?;
    }
    Ok(vec![
        joined("-L", &directory),
        "-Wl,--start-lib".into(),
        member.into(),
        "-Wl,--end-lib".into(),
    ])
}

fn extract_waiting_member(library: &Path, destination: &Path) -> CcResult<()> {
    let bytes = read_file(library)?;
    let members = archive::parse(&bytes).map_err(objects::invalid(library.display()))?.members;
    match members.into_iter().find(|member| member.name == Path::new(WAITING_MEMBER)) {
        Some(member) => write_file(destination, &bytes[member.range]),
        None => Err(objects::invalid(library.display())(format!("it lacks {WAITING_MEMBER}"))),
    }
}
