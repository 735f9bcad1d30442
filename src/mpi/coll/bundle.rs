//! Bundles: the blocks of several ranks in one message. Blocks of a uniform length are
//! concatenated. Otherwise, a header with all their lengths comes first.

use bytes::Bytes;

use crate::constants as c;
use crate::error::{MpiError, Result};

/// The size of one length in the header.
const LENGTH_BYTES: usize = 8;

/// Returns the size of a bundle of blocks with these lengths.
pub fn len(lens: impl IntoIterator<Item = u64>, uniform_len: Option<u64>) -> u64 {
    let header = if uniform_len.is_some() { 0 } else { LENGTH_BYTES as u64 };
    lens.into_iter().map(|len| len.saturating_add(header)).fold(0, u64::saturating_add)
}

/// Encodes blocks as a bundle.
pub fn join(blocks: &[Bytes], uniform_len: Option<u64>) -> Result<Bytes> {
    if let Some(len) = uniform_len {
        blocks.iter().try_for_each(|block| super::check_len(block.len() as u64, len))?;
        return Ok(match blocks {
            [one] => one.clone(),
            _ => blocks.concat().into(),
        });
    }
    let lens = blocks.iter().map(|block| (block.len() as u64).to_le_bytes());
    let mut bytes = lens.collect::<Vec<_>>().concat();
    bytes.reserve_exact(blocks.iter().map(Bytes::len).sum());
    blocks.iter().for_each(|block| bytes.extend_from_slice(block));
    Ok(bytes.into())
}

/// Decodes a bundle of `count` blocks.
pub fn split(bundle: &Bytes, count: usize, uniform_len: Option<u64>) -> Result<Vec<Bytes>> {
    let reason = "mismatched sizes in a collective: a node sent blocks of unexpected lengths";
    let mismatch = || MpiError::new(c::MPI_ERR_TRUNCATE, reason);
    let (lens, mut rest) = match uniform_len {
        Some(len) => (vec![len; count], bundle.clone()),
        None => {
            let (lens, _) = bundle.as_chunks::<LENGTH_BYTES>();
            let lens: Vec<_> =
                lens.iter().take(count).map(|len| u64::from_le_bytes(*len)).collect();
            if lens.len() < count {
                return Err(mismatch());
            }
            (lens, bundle.slice(count * LENGTH_BYTES..))
        }
    };
    let block = |len: u64| {
        let len =
            usize::try_from(len).ok().filter(|len| *len <= rest.len()).ok_or_else(mismatch)?;
        Ok(rest.split_to(len))
    };
    let blocks: Result<Vec<_>> = lens.into_iter().map(block).collect();
    if rest.is_empty() { blocks } else { Err(mismatch()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bundles_round_trip() {
        let blocks = ["abc", "", "de"].map(|text| Bytes::from_static(text.as_bytes()));
        let bundle = join(&blocks, None).unwrap();
        assert_eq!(bundle.len() as u64, len([3, 0, 2], None));
        assert_eq!(split(&bundle, 3, None).unwrap(), blocks);
        let uniform = ["ab", "cd"].map(|text| Bytes::from_static(text.as_bytes()));
        let bundle = join(&uniform, Some(2)).unwrap();
        assert_eq!((bundle.len() as u64, len([2, 2], Some(2))), (4, 4));
        assert_eq!(split(&bundle, 2, Some(2)).unwrap(), uniform);
    }

    #[test]
    fn malformed_bundles_are_rejected() {
        assert!(
            join(&["a", "bc"].map(|text| Bytes::from_static(text.as_bytes())), Some(1)).is_err()
        );
        let bundle = join(&["abc"].map(|text| Bytes::from_static(text.as_bytes())), None).unwrap();
        for (bytes, count, uniform_len) in [
            (bundle.clone(), 2, None),
            (bundle.slice(..10), 1, None),
            (bundle.slice(..7), 1, None),
            ([&bundle[..], b"x"].concat().into(), 1, None),
            (Bytes::from_static(b"abc"), 2, Some(2)),
            (Bytes::from_static(b"abcde"), 2, Some(2)),
            (Bytes::from(vec![255; 8]), 1, None),
        ] {
            assert!(split(&bytes, count, uniform_len).is_err(), "{bytes:?} {count}");
        }
    }
}
