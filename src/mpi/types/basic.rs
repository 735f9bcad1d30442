//! The predefined datatypes, with their sizes and alignments in memory and their sizes in
//! external32. Those that depend on the ABI have a handle for each.

use std::sync::OnceLock;

use crate::constants as c;
use crate::image::persist;

/// The handles of predefined datatypes lie in a range of `HANDLE_COUNT` values that starts here.
const FIRST_HANDLE: i32 = c::MPI_DATATYPE_NULL;
const HANDLE_COUNT: usize = 0x100;

/// A predefined datatype, identified by its handle.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct BasicType(i32);

#[derive(Debug, Clone, Copy)]
struct BasicTypeRow {
    handle: i32,
    name: &'static str,
    size: u8,
    align: u8,
    /// The size in external32.
    external: u8,
    /// The number of scalars: 2 for a complex number or a pair, otherwise 1.
    numbers: u8,
    /// The datatypes of the value and the index, if this is a pair.
    pair: Option<(i32, i32)>,
}

macro_rules! plain {
    ($($name:ident $size:literal),* $(,)?) => {
        [$(BasicTypeRow { handle: c::$name, name: stringify!($name), size: $size, align: $size,
                 external: $size, numbers: 1, pair: None }),*]
    };
}

macro_rules! complex {
    ($($name:ident $size:literal),* $(,)?) => {
        [$(BasicTypeRow { handle: c::$name, name: stringify!($name), size: $size, align: $size / 2,
                 external: $size, numbers: 2, pair: None }),*]
    };
}

macro_rules! pairs {
    ($($name:ident $size:literal $align:literal ($value:ident $index:ident)),* $(,)?) => {
        [$(BasicTypeRow { handle: c::$name, name: stringify!($name), size: $size, align: $align,
                 external: $size, numbers: 2, pair: Some((c::$value, c::$index)) }),*]
    };
}

const PLAIN: &[BasicTypeRow] = &plain![
    MPI_COUNT 8, MPI_OFFSET 8, MPI_PACKED 1,
    MPI_SHORT 2, MPI_INT 4, MPI_LONG 4, MPI_LONG_LONG_INT 8,
    MPI_UNSIGNED_SHORT 2, MPI_UNSIGNED 4, MPI_UNSIGNED_LONG 4, MPI_UNSIGNED_LONG_LONG 8,
    MPI_FLOAT 4, MPI_DOUBLE 8, MPI_LONG_DOUBLE 16,
    MPI_LOGICAL 4, MPI_INTEGER 4, MPI_REAL 4, MPI_DOUBLE_PRECISION 8, MPI_CHARACTER 1,
    MPI_C_BOOL 1, MPI_CXX_BOOL 1,
    MPI_INT8_T 1, MPI_UINT8_T 1, MPI_CHAR 1, MPI_SIGNED_CHAR 1, MPI_UNSIGNED_CHAR 1, MPI_BYTE 1,
    MPI_INT16_T 2, MPI_UINT16_T 2, MPI_INT32_T 4, MPI_UINT32_T 4, MPI_INT64_T 8, MPI_UINT64_T 8,
    MPI_LOGICAL1 1, MPI_LOGICAL2 2, MPI_LOGICAL4 4, MPI_LOGICAL8 8, MPI_LOGICAL16 16,
    MPI_INTEGER1 1, MPI_INTEGER2 2, MPI_INTEGER4 4, MPI_INTEGER8 8, MPI_INTEGER16 16,
    MPI_REAL2 2, MPI_REAL4 4, MPI_REAL8 8, MPI_REAL16 16,
];

const COMPLEX: &[BasicTypeRow] = &complex![
    MPI_C_COMPLEX 8, MPI_C_DOUBLE_COMPLEX 16, MPI_C_LONG_DOUBLE_COMPLEX 32,
    MPI_CXX_FLOAT_COMPLEX 8, MPI_CXX_DOUBLE_COMPLEX 16, MPI_CXX_LONG_DOUBLE_COMPLEX 32,
    MPI_COMPLEX 8, MPI_DOUBLE_COMPLEX 16,
    MPI_COMPLEX4 4, MPI_COMPLEX8 8, MPI_COMPLEX16 16, MPI_COMPLEX32 32,
];

const PAIRS: &[BasicTypeRow] = &pairs![
    MPI_FLOAT_INT 8 4 (MPI_FLOAT MPI_INT),
    MPI_DOUBLE_INT 12 8 (MPI_DOUBLE MPI_INT),
    MPI_LONG_INT 8 4 (MPI_LONG MPI_INT),
    MPI_2INT 8 4 (MPI_INT MPI_INT),
    MPI_SHORT_INT 6 4 (MPI_SHORT MPI_INT),
    MPI_LONG_DOUBLE_INT 20 16 (MPI_LONG_DOUBLE MPI_INT),
    MPI_2REAL 8 4 (MPI_REAL MPI_REAL),
    MPI_2DOUBLE_PRECISION 16 8 (MPI_DOUBLE_PRECISION MPI_DOUBLE_PRECISION),
    MPI_2INTEGER 8 4 (MPI_INTEGER MPI_INTEGER),
];

/// The datatypes that are wider with LP64. The standard's ABI does not use their handles.
const LP64: &[BasicTypeRow] = &[
    BasicTypeRow { handle: BasicType::WIDE_AINT, ..plain![MPI_AINT 8][0] },
    BasicTypeRow { handle: BasicType::WIDE_LONG, external: 4, ..plain![MPI_LONG 8][0] },
    BasicTypeRow {
        handle: BasicType::WIDE_UNSIGNED_LONG,
        external: 4,
        ..plain![MPI_UNSIGNED_LONG 8][0]
    },
    BasicTypeRow {
        handle: BasicType::WIDE_LONG_INT,
        external: 8,
        pair: Some((BasicType::WIDE_LONG, c::MPI_INT)),
        ..pairs![MPI_LONG_INT 12 8 (MPI_LONG MPI_INT)][0]
    },
];

/// The datatypes that have a different size in external32.
const RESIZED_IN_EXTERNAL32: &[BasicTypeRow] = &[
    BasicTypeRow { external: 8, ..plain![MPI_AINT 4][0] },
    BasicTypeRow { external: 2, ..plain![MPI_WCHAR 4][0] },
];

/// `MPI_LONG_INT` as mpi4py names it. Python's `long` has 8 bytes, unlike C's. The standard's ABI
/// does not use this handle.
const LONG_LONG_PAIR: &[BasicTypeRow] = &[BasicTypeRow {
    handle: BasicType::LONG_LONG_PAIR,
    ..pairs![MPI_LONG_INT 12 8 (MPI_LONG_LONG_INT MPI_INT)][0]
}];

const ROWS: [&[BasicTypeRow]; 6] =
    [PLAIN, COMPLEX, PAIRS, LP64, LONG_LONG_PAIR, RESIZED_IN_EXTERNAL32];

fn row(handle: i32) -> Option<&'static BasicTypeRow> {
    static ALL: OnceLock<Vec<Option<BasicTypeRow>>> = OnceLock::new();
    let all = ALL.get_or_init(|| {
        let mut all = vec![None; HANDLE_COUNT];
        for row in ROWS.into_iter().flatten() {
            let index = usize::try_from(row.handle - FIRST_HANDLE).ok();
            if let Some(index) = index.and_then(|index| all.get_mut(index)) {
                *index = Some(*row);
            }
        }
        all
    });
    let index = usize::try_from(handle.checked_sub(FIRST_HANDLE)?).ok()?;
    all.get(index)?.as_ref()
}

impl BasicType {
    /// The handles that `mpi.h` uses with LP64. Fortran uses the first with both ABIs, because
    /// `INTEGER(KIND=MPI_ADDRESS_KIND)` always has 8 bytes.
    pub const WIDE_AINT: i32 = 0x204;
    pub const WIDE_LONG: i32 = 0x205;
    pub const WIDE_UNSIGNED_LONG: i32 = 0x206;
    pub const WIDE_LONG_INT: i32 = 0x22f;
    /// The handle that mpi4py gives to `MPI_LONG_INT`.
    pub const LONG_LONG_PAIR: i32 = 0x22e;

    pub fn from_handle(handle: i32) -> Option<Self> {
        row(handle).map(|_| Self(handle))
    }

    pub fn all() -> impl Iterator<Item = Self> {
        let rows = ROWS.into_iter().flatten();
        rows.map(|row| Self(row.handle))
    }

    pub fn handle(self) -> i32 {
        self.0
    }

    pub fn name(self) -> &'static str {
        row(self.0).map_or("", |row| row.name)
    }

    /// The number of data bytes, excluding the padding of a pair.
    pub fn size(self) -> u64 {
        row(self.0).map_or(0, |row| u64::from(row.size))
    }

    pub fn align(self) -> u64 {
        row(self.0).map_or(1, |row| u64::from(row.align))
    }

    pub fn external_size(self) -> u64 {
        row(self.0).map_or(0, |row| u64::from(row.external))
    }

    /// The number of scalars: 2 for a complex number or a [pair](BasicType::pair), otherwise 1.
    pub fn scalar_count(self) -> u64 {
        row(self.0).map_or(1, |row| u64::from(row.numbers))
    }

    /// Returns the value and index types of a pair such as `MPI_DOUBLE_INT`. The index is aligned
    /// in memory, but directly follows the value in packed data.
    pub fn pair(self) -> Option<(Self, Self)> {
        let (value, index) = row(self.0)?.pair?;
        Some((Self(value), Self(index)))
    }

    /// Returns the predefined pair of these value and index types, if there is one.
    pub fn pair_of(value: Self, index: Self) -> Option<Self> {
        let pair = Some((value.0, index.0));
        PAIRS.iter().chain(LP64).find(|row| row.pair == pair).map(|row| Self(row.handle))
    }

    /// Whether the value is signed, and has another size in external32.
    pub(super) fn is_sign_extended(self) -> bool {
        matches!(self.0, c::MPI_AINT | Self::WIDE_LONG)
    }
}

persist! { struct BasicType(_) if |it| row(it.0).is_some() }

#[cfg(test)]
mod tests {
    use super::*;

    /// Every datatype that the standard's table of constants names.
    fn named() -> Vec<(&'static str, i32)> {
        let table = include_str!("../constants.tsv");
        let fields = table.lines().map(|line| line.split('\t').collect::<Vec<_>>());
        let types = fields.filter(|fields| fields.get(1) == Some(&"MPI_Datatype"));
        let number = |text: &str| i32::from_str_radix(text.trim_start_matches("0x"), 16).unwrap();
        types
            .map(|fields| (fields[0], number(fields[2])))
            .filter(|row| row.1 != FIRST_HANDLE)
            .collect()
    }

    #[test]
    fn every_standard_datatype_exists_with_its_name() {
        let named = named();
        assert_eq!(named.len() + LP64.len() + LONG_LONG_PAIR.len(), BasicType::all().count());
        for (name, handle) in named {
            let basic =
                BasicType::from_handle(handle).unwrap_or_else(|| panic!("{name} is not there"));
            assert_eq!(basic.name(), name);
        }
        for wrong in [0, -1, c::MPI_DATATYPE_NULL, 0x211, 0x300, i32::MAX, i32::MIN] {
            assert_eq!(BasicType::from_handle(wrong), None);
        }
    }

    /// The ABI's handles carry the sizes of types of fixed size: bits 3 to 5 are its logarithm.
    #[test]
    fn sizes_are_those_of_32_bit_webassembly() {
        for (name, handle) in named() {
            if (0x240..0x300).contains(&handle) && name != "MPI_PACKED" {
                assert_eq!(BasicType(handle).size(), 1 << ((handle >> 3) & 7), "{name}");
            }
        }
        let sizes = [
            (c::MPI_AINT, 4),
            (BasicType::WIDE_AINT, 8),
            (BasicType::WIDE_LONG, 8),
            (BasicType::LONG_LONG_PAIR, 12),
            (c::MPI_LONG, 4),
            (c::MPI_UNSIGNED_LONG, 4),
            (c::MPI_LONG_DOUBLE, 16),
            (c::MPI_WCHAR, 4),
            (c::MPI_C_BOOL, 1),
            (c::MPI_COUNT, 8),
            (c::MPI_SHORT_INT, 6),
            (c::MPI_DOUBLE_INT, 12),
            (c::MPI_LONG_DOUBLE_INT, 20),
        ];
        for (handle, size) in sizes {
            assert_eq!(BasicType(handle).size(), size, "{}", BasicType(handle).name());
        }
    }
}
