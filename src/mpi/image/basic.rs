//! The encodings of numbers, containers and the types of other crates.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};

use bytes::Bytes;
use faasm_types::id::NodeId;
use faasm_wire::jobs::SentTraffic;
use faasm_wire::jobs::stop::CollectiveCount;
use faasm_wire::mpi::processes::SpawnedRank;
use faasm_wire::mpi::rma::LockKind;
use parking_lot::Mutex;

use super::{ImageReader, ImageWriter, InvalidImage, Persist, Restored, persist};
use crate::hints::InfoHints;

persist! { struct NodeId(_) }
persist! { struct SentTraffic { to, messages, bytes } }
persist! { struct CollectiveCount { context, started } }
persist! { enum LockKind { 0 => Shared, 1 => Exclusive } }
persist! { opaque SpawnedRank, "was started by MPI_Comm_spawn" }

/// Each row has the type's parameters, the type, and the bodies of the two methods.
macro_rules! persist_each {
    ($([$($parameters:tt)*] $name:ty:
        |$it:pat_param, $image:pat_param| $save:expr, $restore:expr;)*) => {$(
        impl<$($parameters)*> Persist for $name {
            fn save(&self, $image: &mut ImageWriter) {
                let $it = self;
                $save;
            }

            fn restore($image: &mut ImageReader) -> Restored<Self> {
                $restore
            }
        }
    )*};
}

persist_each! {
    [] u64: |it, image| image.write_number(*it), image.read_number();
    [] u8: |it, image| u64::from(*it).save(image), narrow(image.read_number()?);
    [] u32: |it, image| u64::from(*it).save(image), narrow(image.read_number()?);
    [] usize: |it, image| (*it as u64).save(image), narrow(image.read_number()?);
    [] i64: |it, image| it.cast_unsigned().save(image), image.read().map(u64::cast_signed);
    [] i32: |it, image| i64::from(*it).save(image), narrow(image.read::<i64>()?);
    [] bool: |it, image| u64::from(*it).save(image), Ok(image.read_number()? != 0);
    [] (): |_, _| {}, Ok(());

    [] Bytes: |it, image| image.write_bytes(it), image.read_bytes().map(Self::from);
    [] String: |it, image| image.write_bytes(it.as_bytes()),
        Self::from_utf8(image.read_bytes()?).map_err(|_| InvalidImage("text"));

    [] AtomicBool: |it, image| it.load(Ordering::Acquire).save(image), image.read().map(Self::new);
    [] AtomicU32: |it, image| it.load(Ordering::Acquire).save(image), image.read().map(Self::new);
    [] AtomicU64: |it, image| it.load(Ordering::Acquire).save(image), image.read().map(Self::new);
    [T: Persist] Box<T>: |it, image| T::save(it, image), image.read().map(Self::new);
    [T: Persist] Mutex<T>: |it, image| T::save(&it.lock(), image), image.read().map(Self::new);

    [T: Persist] Option<T>: |it, image| save_option(it.as_ref(), image),
        image.read::<bool>()?.then(|| image.read()).transpose();
    [T: Persist] OnceLock<T>: |it, image| save_option(it.get(), image),
        Ok(image.read::<Option<T>>()?.map_or_else(Self::new, Self::from));
    [A: Persist, B: Persist] (A, B): |(a, b), image| image.write(a).write(b),
        Ok((image.read()?, image.read()?));
    [A: Persist, B: Persist, C: Persist] (A, B, C): |(a, b, c), image|
        image.write(a).write(b).write(c), Ok((image.read()?, image.read()?, image.read()?));

    [T: Persist] Vec<T>: |it, image| save_items(it, image), restore_items(image);
    [K: Persist + Ord, V: Persist] BTreeMap<K, V>: |it, image| save_pairs(it.iter(), image),
        restore_items::<(K, V)>(image).map(Self::from_iter);
    [] InfoHints: |it, image| save_pairs(it.iter(), image),
        restore_items::<(Vec<u8>, Vec<u8>)>(image).map(Self::from_iter);
}

fn narrow<T>(number: impl TryInto<T>) -> Restored<T> {
    number.try_into().map_err(|_| InvalidImage("number"))
}

fn save_option(value: Option<&impl Persist>, image: &mut ImageWriter) {
    image.write(&value.is_some());
    if let Some(value) = value {
        image.write(value);
    }
}

fn save_items(items: &[impl Persist], image: &mut ImageWriter) {
    image.write(&items.len());
    for item in items {
        image.write(item);
    }
}

fn save_pairs<'a, K: Persist + 'a, V: Persist + 'a>(
    pairs: impl ExactSizeIterator<Item = (&'a K, &'a V)>,
    image: &mut ImageWriter,
) {
    image.write(&pairs.len());
    for (key, value) in pairs {
        image.write(key).write(value);
    }
}

fn restore_items<T: Persist>(image: &mut ImageReader) -> Restored<Vec<T>> {
    let mut items = Vec::new();
    for _ in 0..image.read_len()? {
        items.push(image.read()?);
    }
    Ok(items)
}
