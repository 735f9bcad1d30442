//! Faasm's S3 imports, over the function's files (see `buckets`). Names and contents are returned
//! in buffers from the guest's `malloc`, each followed by a NUL that its length excludes. A failure
//! aborts the call, because existing functions use the results without checking them.

use std::collections::BTreeSet;

use faasm_files::{FileError, FileUpload, MAX_INLINE_FILE, PIECE_SIZE};
use faasm_types::errno::{CallError, Errno};
use faasm_util::coop::yield_now;
use wasmtime::{Linker, Result};

use super::buckets::{BucketTree, ObjectPath};
use super::reading::{abort_on_file, current_namespace};
use crate::host::wasi::files::wait_io;
use crate::host::wasi::wasi_state;
use crate::host::{guest, heap, imports};
use crate::termination::abort_call;
use crate::{Guest, InstanceState};

/// The number of different queries whose latest count is remembered.
const MAX_REMEMBERED_COUNTS: usize = 64;
/// The number of names that are copied to the guest between yields.
const NAMES_PER_YIELD: u32 = 64;

/// The guest addresses at which an import stores buffers and their lengths.
type ResultPointers = (u32, u32);

pub fn add(linker: &mut Linker<InstanceState>) -> Result<()> {
    imports!(linker, "env", |caller| {
        async "__faasm_s3_get_num_buckets"() -> i32 => count(&mut caller, S3Query::Buckets).await;
        async "__faasm_s3_list_buckets"(names: u32, lens: u32) -> () =>
            list(&mut caller, S3Query::Buckets, (names, lens)).await;
        async "__faasm_s3_get_num_keys"(bucket: u32) -> i32 => {
            let query = S3Query::keys(&mut caller, bucket, None)?;
            count(&mut caller, query).await
        };
        async "__faasm_s3_get_num_keys_with_prefix"(bucket: u32, prefix: u32) -> i32 => {
            let query = S3Query::keys(&mut caller, bucket, Some(prefix))?;
            count(&mut caller, query).await
        };
        async "__faasm_s3_list_keys"(bucket: u32, names: u32, lens: u32) -> () => {
            let query = S3Query::keys(&mut caller, bucket, None)?;
            list(&mut caller, query, (names, lens)).await
        };
        async "__faasm_s3_list_keys_with_prefix"(
            bucket: u32, prefix: u32, names: u32, lens: u32,
        ) -> () => {
            let query = S3Query::keys(&mut caller, bucket, Some(prefix))?;
            list(&mut caller, query, (names, lens)).await
        };
        // Faasm replaces an existing key whatever the last argument says.
        effect "__faasm_s3_add_key_bytes"(
            bucket: u32, key: u32, at: u32, len: u32, _overwrite: u32,
        ) -> i32 => {
            let object = (read_name(&mut caller, bucket)?, read_name(&mut caller, key)?);
            put(&mut caller, object, (at, len)).await
        };
        async "__faasm_s3_get_key_bytes"(
            bucket: u32, key: u32, buffer: u32, len: u32, tolerate_missing: u32,
        ) -> i32 => {
            let object = (read_name(&mut caller, bucket)?, read_name(&mut caller, key)?);
            get(&mut caller, object, (buffer, len), tolerate_missing != 0).await
        };
    });
    Ok(())
}

enum S3Query {
    Buckets,
    Keys { bucket: String, prefix: String },
}

impl S3Query {
    fn keys(caller: &mut Guest<'_>, bucket: u32, prefix: Option<u32>) -> Result<Self> {
        let prefix = prefix.map_or(Ok(String::new()), |prefix| read_name(caller, prefix))?;
        Ok(Self::Keys { bucket: read_name(caller, bucket)?, prefix })
    }

    /// Identifies the query, in messages too.
    fn url(&self) -> String {
        match self {
            Self::Buckets => "faasm://".to_owned(),
            Self::Keys { bucket, prefix } => format!("faasm://{bucket}/{prefix}*"),
        }
    }

    async fn run(&self, caller: &mut Guest<'_>, import: &str) -> Result<BTreeSet<String>> {
        let failed = |error| abort_on_file(import, &self.url(), error);
        let tree = bucket_tree(caller).await?.map_err(failed)?;
        let names = match self {
            Self::Buckets => tree.buckets().await,
            Self::Keys { bucket, prefix } => tree.keys(bucket, prefix).await,
        };
        names.map_err(failed)
    }
}

fn read_name(caller: &mut Guest<'_>, ptr: u32) -> Result<String> {
    let name = guest::read_string(caller, ptr)?.and_then(|bytes| String::from_utf8(bytes).ok());
    name.ok_or_else(|| {
        let max = guest::MAX_STRING;
        let detail = format!("an S3 bucket, key or prefix must be at most {max} bytes of UTF-8");
        abort_call(CallError::new(Errno::Inval, detail))
    })
}

async fn bucket_tree(caller: &mut Guest<'_>) -> Result<Result<BucketTree, FileError>> {
    Ok(current_namespace(caller).await?.and_then(|namespace| BucketTree::of(&namespace)))
}

async fn count(caller: &mut Guest<'_>, query: S3Query) -> Result<i32> {
    let (count, url) = (query.run(caller, "s3_get_num_*").await?.len(), query.url());
    let counts = &mut wasi_state(caller).s3_counts;
    counts.retain(|(earlier, _)| *earlier != url);
    if counts.len() == MAX_REMEMBERED_COUNTS {
        counts.remove(0);
    }
    counts.push((url, count));
    Ok(i32::try_from(count)?)
}

/// Fills two arrays, whose size the guest chose from an earlier [`count`]. Other calls may have
/// changed the tree since, so exactly that many names are written, padded with empty ones.
async fn list(caller: &mut Guest<'_>, query: S3Query, (names, lens): ResultPointers) -> Result<()> {
    let (found, url) = (query.run(caller, "s3_list_*").await?, query.url());
    let counted = wasi_state(caller).s3_counts.iter().find(|(earlier, _)| *earlier == url);
    // A listing is bounded far below 2^30 names.
    let count = u32::try_from(counted.map_or(found.len(), |(_, count)| *count))?;
    guest::check(caller, names, count * 4)?;
    guest::check(caller, lens, count * 4)?;
    let mut found = found.into_iter();
    for index in 0..count {
        if index % NAMES_PER_YIELD == NAMES_PER_YIELD - 1 {
            yield_now().await;
        }
        let name = found.next().unwrap_or_default();
        let into = (names + index * 4, lens + index * 4);
        let buffer = allocate(caller, u32::try_from(name.len())?, into).await?;
        guest::write(caller, buffer, name.as_bytes())?;
    }
    Ok(())
}

/// Allocates a NUL-terminated buffer for `len` bytes, and stores its address and length.
async fn allocate(caller: &mut Guest<'_>, len: u32, into: ResultPointers) -> Result<u32> {
    let (code, detail) = match heap::malloc(caller, len + 1).await? {
        Ok(0) => (Errno::NoMem, format!("failed to allocate {len} bytes for an S3 result")),
        Ok(buffer) => {
            guest::check(caller, buffer, len + 1)?;
            guest::write(caller, buffer + len, &[0])?;
            guest::write_u32(caller, into.0, buffer)?;
            guest::write_u32(caller, into.1, len)?;
            return Ok(buffer);
        }
        Err(code) => (code, "the S3 imports require the module to export `malloc`".to_owned()),
    };
    Err(abort_call(CallError::new(code, detail)))
}

/// Reads an object. A missing one, if tolerated, is a null pointer with length 0.
async fn get(
    caller: &mut Guest<'_>,
    (bucket, key): (String, String),
    into: ResultPointers,
    tolerate_missing: bool,
) -> Result<i32> {
    let failed =
        |error| abort_on_file("s3_get_key_bytes", &format!("faasm://{bucket}/{key}"), error);
    let object = ObjectPath::new(&bucket, &key).map_err(failed)?;
    let tree = bucket_tree(caller).await?.map_err(failed)?;
    let mut reader = match tree.open(&object) {
        Err(FileError::NotFound) if tolerate_missing => {
            guest::write_u32(caller, into.0, 0)?;
            guest::write_u32(caller, into.1, 0)?;
            return Ok(0);
        }
        reader => reader.map_err(failed)?,
    };
    let buffer = allocate(caller, reader.len, into).await?;
    while let Some((offset, chunk)) = reader.next_chunk(caller).await.map_err(failed)? {
        guest::write(caller, buffer + offset, &chunk)?;
    }
    Ok(0)
}

/// Creates or replaces an object atomically.
async fn put(
    caller: &mut Guest<'_>,
    (bucket, key): (String, String),
    (ptr, len): (u32, u32),
) -> Result<i32> {
    guest::check(caller, ptr, len)?;
    let failed =
        |error| abort_on_file("s3_add_key_bytes", &format!("faasm://{bucket}/{key}"), error);
    let object = ObjectPath::new(&bucket, &key).map_err(failed)?;
    let tree = bucket_tree(caller).await?.map_err(failed)?;
    wasi_state(caller).locks.check().map_err(failed)?;
    let to = wait_io(caller, tree.destination(&object)).await.map_err(failed)?;
    let stored = if len as usize <= MAX_INLINE_FILE {
        let bytes = guest::read(caller, ptr, len)?;
        wait_io(caller, tree.mount.put_small(to, bytes.into())).await
    } else {
        let mut upload = FileUpload::new(tree.mount.clone());
        for offset in (0..len).step_by(PIECE_SIZE) {
            let size = (len - offset).min(PIECE_SIZE as u32);
            let piece = guest::read_large(caller, ptr + offset, size).await?;
            wait_io(caller, upload.add_piece(piece.into())).await.map_err(failed)?;
        }
        wait_io(caller, upload.finish(to)).await
    };
    stored.map(|_| 0).map_err(failed)
}
