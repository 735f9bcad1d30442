//! Reads the line programs and the inlined calls from a module's DWARF.
//!
//! DWARF is untrusted, and its parts can refer to each other any number of times. The reader
//! therefore does not recurse, as the `addr2line` crate does, and stops when its work exceeds a
//! multiple of the module's size. After an error, the lines that were read until then remain.

use std::collections::{BTreeSet, HashMap};
use std::path::Path;
use std::sync::Arc;

use gimli::{AttributeValue, DebugAbbrev, DebugAbbrevOffset, DebugInfoOffset, LittleEndian};

use super::builder::{FileLine, InlineScope, LineTableBuilder};
use crate::index::ModuleIndex;
use crate::line_table::NO_STRING;

type DwarfBytes<'a> = gimli::EndianSlice<'a, LittleEndian>;
type DwarfUnit<'a> = gimli::Unit<DwarfBytes<'a>>;
type DwarfEntry<'a> = gimli::DebuggingInformationEntry<DwarfBytes<'a>>;
type DwarfValue<'a> = AttributeValue<DwarfBytes<'a>>;

/// The steps of work that are allowed for each byte of the module. Compilers' output takes less
/// than one.
const STEPS_PER_BYTE: usize = 2;
/// What a unit costs in addition to its contents, which bounds the memory of empty ones.
const UNIT_STEPS: usize = 64;
/// A call refers to an abstract function, which refers to its declaration.
const MAX_NAME_REFERENCES: usize = 4;

/// The DWARF is invalid, or takes too much work.
struct UnreadableDwarf;

impl From<gimli::Error> for UnreadableDwarf {
    fn from(_: gimli::Error) -> Self {
        Self
    }
}

type Result<T> = std::result::Result<T, UnreadableDwarf>;

pub fn read(module: &ModuleIndex<'_>) -> LineTableBuilder {
    let section = |id: gimli::SectionId| {
        let bytes = module.custom_section(id.name()).unwrap_or_default();
        Ok::<_, std::convert::Infallible>(DwarfBytes::new(bytes, LittleEndian))
    };
    let Ok(dwarf) = gimli::Dwarf::load(section);
    let mut reader = DwarfReader {
        dwarf: &dwarf,
        table: LineTableBuilder::new(),
        remaining_steps: module.wasm.len().saturating_mul(STEPS_PER_BYTE),
        files: HashMap::new(),
        names: HashMap::new(),
    };
    // A module with bad debug information still runs.
    let _incomplete = reader.read_units(module.custom_section(".debug_abbrev").unwrap_or_default());
    reader.table
}

struct DwarfReader<'a, 'dwarf> {
    dwarf: &'dwarf gimli::Dwarf<DwarfBytes<'a>>,
    table: LineTableBuilder,
    remaining_steps: usize,
    /// The paths of the current unit's files, by index.
    files: HashMap<u64, u32>,
    /// The names of inlined functions, by the offset of their entry.
    names: HashMap<DebugInfoOffset, u32>,
}

impl<'a> DwarfReader<'a, '_> {
    fn read_units(&mut self, abbreviations: &'a [u8]) -> Result<()> {
        let units = self.parse_units(abbreviations)?;
        for unit in &units {
            self.files.clear();
            self.read_lines(unit)?;
            self.read_inlined_calls(&units, unit)?;
        }
        Ok(())
    }

    /// Parses each table of abbreviations once, and only up to the start of the next.
    fn parse_units(&mut self, abbreviations: &'a [u8]) -> Result<Vec<DwarfUnit<'a>>> {
        let mut headers = Vec::new();
        let mut unread = self.dwarf.units();
        while let Some(header) = unread.next()? {
            self.charge(UNIT_STEPS)?;
            headers.push(header);
        }
        let starts: BTreeSet<_> = headers.iter().map(|it| it.debug_abbrev_offset().0).collect();
        let ends = starts.iter().copied().skip(1).chain([abbreviations.len()]);
        let mut tables = HashMap::new();
        for (start, end) in starts.iter().copied().zip(ends) {
            let bytes = abbreviations.get(start..end).ok_or(UnreadableDwarf)?;
            let table =
                DebugAbbrev::new(bytes, LittleEndian).abbreviations(DebugAbbrevOffset(0))?;
            tables.insert(start, Arc::new(table));
        }
        let mut units = Vec::new();
        for header in headers {
            let table = tables[&header.debug_abbrev_offset().0].clone();
            let unit = DwarfUnit::new_with_abbreviations(self.dwarf, header, table)?;
            let program = unit.line_program.as_ref().map_or(0, |it| it.header().unit_length());
            let strings = unit.name.iter().chain(&unit.comp_dir).map(|it| it.len()).sum::<usize>();
            self.charge(program + strings + unit.entry(unit.header.root_offset())?.attrs().len())?;
            units.push(unit);
        }
        Ok(units)
    }

    fn read_lines(&mut self, unit: &DwarfUnit<'a>) -> Result<()> {
        let Some(program) = unit.line_program.clone() else { return Ok(()) };
        let mut rows = program.rows();
        while let Some((_, row)) = rows.next_row()? {
            let Ok(offset) = u32::try_from(row.address()) else { continue };
            if row.end_sequence() {
                self.table.add_line(offset, None);
            // Like gdb, this attributes code without a line to the preceding line.
            } else if let Some(line) = row.line() {
                let line = self.file_line(unit, row.file_index(), line.get())?;
                self.table.add_line(offset, Some(line));
            }
        }
        Ok(())
    }

    fn read_inlined_calls(&mut self, units: &[DwarfUnit<'a>], unit: &DwarfUnit<'a>) -> Result<()> {
        let mut enclosing: Vec<(isize, InlineScope)> = Vec::new();
        let mut entries = unit.entries();
        while let Some(entry) = entries.next_dfs()? {
            self.charge(1 + entry.attrs().len())?;
            while enclosing.pop_if(|(depth, _)| *depth >= entry.depth()).is_some() {}
            if entry.tag() == gimli::DW_TAG_subprogram {
                enclosing.push((entry.depth(), InlineScope::NOT_INLINED));
            } else if entry.tag() == gimli::DW_TAG_inlined_subroutine {
                let outer = enclosing.last().map_or(InlineScope::NOT_INLINED, |(_, scope)| *scope);
                let number = |name| entry.attr(name).and_then(|it| it.udata_value()).unwrap_or(0);
                let file = number(gimli::DW_AT_call_file);
                let site = self.file_line(unit, file, number(gimli::DW_AT_call_line))?;
                let function = self.inlined_name(units, unit, entry)?;
                let scope = self.table.add_call(outer, site, function);
                self.read_ranges(unit, entry, scope)?;
                enclosing.push((entry.depth(), scope));
            }
        }
        Ok(())
    }

    fn read_ranges(
        &mut self,
        unit: &DwarfUnit<'a>,
        entry: &DwarfEntry<'a>,
        scope: InlineScope,
    ) -> Result<()> {
        // The iterator skips empty ranges without reporting that work.
        if let Some(list) = entry.attr_value(gimli::DW_AT_ranges)
            && let Some(offset) = self.dwarf.attr_ranges_offset(unit, list)?
        {
            let mut raw = self.dwarf.raw_ranges(unit, offset)?;
            while raw.next()?.is_some() {
                self.charge(1)?;
            }
        }
        let mut ranges = self.dwarf.die_ranges(unit, entry)?;
        while let Some(range) = ranges.next()? {
            // The linker moves the code that it has removed to the end of the address space.
            if let (Ok(start), Ok(end)) = (u32::try_from(range.begin), u32::try_from(range.end)) {
                self.table.add_range(start..end, scope);
            }
        }
        Ok(())
    }

    fn inlined_name(
        &mut self,
        units: &[DwarfUnit<'a>],
        unit: &DwarfUnit<'a>,
        call: &DwarfEntry<'a>,
    ) -> Result<u32> {
        let Some(origin) = referenced_entry(unit, call) else {
            return Ok(self.table.add_string("?"));
        };
        if let Some(name) = self.names.get(&origin) {
            return Ok(*name);
        }
        let name = self.find_name(units, origin)?.filter(|name| !name.is_empty());
        let name = self.table.add_string(name.as_deref().unwrap_or("?"));
        self.names.insert(origin, name);
        Ok(name)
    }

    /// Prefers the linkage name, which includes namespaces.
    fn find_name(
        &mut self,
        units: &[DwarfUnit<'a>],
        mut offset: DebugInfoOffset,
    ) -> Result<Option<String>> {
        let mut plain = None;
        for _ in 0..MAX_NAME_REFERENCES {
            let after = units.partition_point(|it| it.header.debug_info_offset() <= Some(offset));
            let unit = units[..after].last().ok_or(UnreadableDwarf)?;
            let entry = unit.entry(offset.to_unit_offset(&unit.header).ok_or(UnreadableDwarf)?)?;
            self.charge(entry.attrs().len())?;
            let linkage = [gimli::DW_AT_linkage_name, gimli::DW_AT_MIPS_linkage_name];
            if let Some(name) = linkage.into_iter().find_map(|name| entry.attr_value(name)) {
                return self.string(unit, name).map(Some);
            }
            if let Some(name) = entry.attr_value(gimli::DW_AT_name) {
                plain = Some(self.string(unit, name)?);
            }
            let Some(next) = referenced_entry(unit, &entry) else { break };
            offset = next;
        }
        Ok(plain)
    }

    fn file_line(&mut self, unit: &DwarfUnit<'a>, index: u64, line: u64) -> Result<FileLine> {
        let file = match self.files.get(&index) {
            Some(file) => *file,
            None => self.add_file(unit, index)?,
        };
        Ok(FileLine { file, line: u32::try_from(line).unwrap_or(0) })
    }

    /// A path is relative to the compiler's working directory if it is within it.
    fn add_file(&mut self, unit: &DwarfUnit<'a>, index: u64) -> Result<u32> {
        let header = unit.line_program.as_ref().map(|program| program.header());
        let Some((header, file)) = header.and_then(|it| Some((it, it.file(index)?))) else {
            return Ok(NO_STRING);
        };
        let directory = file.directory(header).map(|it| self.string(unit, it)).transpose()?;
        let path =
            Path::new(&directory.unwrap_or_default()).join(self.string(unit, file.path_name())?);
        let working = unit.comp_dir.map(|it| it.slice()).unwrap_or_default();
        self.charge(working.len() / 16)?;
        let path = path.strip_prefix(&*String::from_utf8_lossy(working)).unwrap_or(&path);
        let path = path.strip_prefix(".").unwrap_or(path);
        let offset = self.table.add_string(&path.to_string_lossy());
        self.files.insert(index, offset);
        Ok(offset)
    }

    fn string(&mut self, unit: &DwarfUnit<'a>, value: DwarfValue<'a>) -> Result<String> {
        let bytes = self.dwarf.attr_string(unit, value)?;
        // All units share the names of common templates, and copying them is fast.
        self.charge(1 + bytes.len() / 16)?;
        Ok(bytes.to_string_lossy().into_owned())
    }

    fn charge(&mut self, steps: usize) -> Result<()> {
        self.remaining_steps = self.remaining_steps.checked_sub(steps).ok_or(UnreadableDwarf)?;
        Ok(())
    }
}

/// The abstract function or the declaration to which an entry refers.
fn referenced_entry(unit: &DwarfUnit<'_>, entry: &DwarfEntry<'_>) -> Option<DebugInfoOffset> {
    let names = [gimli::DW_AT_abstract_origin, gimli::DW_AT_specification];
    match names.into_iter().find_map(|name| entry.attr_value(name))? {
        AttributeValue::UnitRef(offset) if offset.is_in_bounds(&unit.header) => {
            offset.to_debug_info_offset(&unit.header)
        }
        AttributeValue::DebugInfoRef(offset) => Some(offset),
        _ => None,
    }
}
