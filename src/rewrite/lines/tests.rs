use gimli::write::{
    Address, AttributeValue, DwarfUnit, EndianVec, LineProgram, LineString, Sections,
};
use gimli::{Encoding, Format, LittleEndian};
use wasm_encoder::{CustomSection, Section};
use wasmparser::Operator;

use super::*;
use crate::generator;
use crate::{SourceLine, make_resumable, rewrite};

/// The offset in the code section of each `i32.const` that is at least `MARK`, with its value.
fn marks(wasm: &[u8]) -> Vec<(u32, i32)> {
    let module = ModuleIndex::parse(wasm).unwrap();
    let readers = module.bodies.iter().map(|body| body.get_operators_reader().unwrap());
    let instructions = readers.flat_map(|reader| reader.into_iter_with_offsets());
    let marks = instructions.filter_map(|instruction| match instruction.unwrap() {
        (Operator::I32Const { value: value @ MARK..LAST_MARK }, at) => {
            Some(((at - module.code_start) as u32, value))
        }
        _ => None,
    });
    marks.collect()
}

const MARK: i32 = 69_069;
const LAST_MARK: i32 = 80_000;

/// Adds DWARF in which each instruction is a line, whose number for a mark is its value. The first mark
/// is in `inner`, which is inlined at line 7.
fn with_dwarf(mut wasm: Vec<u8>) -> Vec<u8> {
    let marks = marks(&wasm);
    let encoding = Encoding { format: Format::Dwarf32, version: 4, address_size: 4 };
    let text = |text: &str| LineString::String(text.into());
    let mut dwarf = DwarfUnit::new(encoding);
    let mut lines =
        LineProgram::new(encoding, Default::default(), text("/src"), None, text("a.c"), None);
    let file = lines.add_file(text("/src/lib/a.c"), lines.default_directory(), None);
    let module = ModuleIndex::parse(&wasm).unwrap();
    for body in &module.bodies {
        let start = body.range().start;
        lines.begin_sequence(Some(Address::Constant((start - module.code_start) as u64)));
        let instructions = body.get_operators_reader().unwrap().into_iter_with_offsets();
        for (instruction, at) in instructions.map(|it| it.unwrap()) {
            lines.row().address_offset = (at - start) as u64;
            lines.row().file = file;
            lines.row().line = match instruction {
                Operator::I32Const { value: value @ MARK..LAST_MARK } => value as u64,
                _ => at as u64,
            };
            lines.generate_row();
        }
        lines.end_sequence(body.range().len() as u64);
    }
    let unit = &mut dwarf.unit;
    unit.line_program = lines;
    unit.get_mut(unit.root()).set(gimli::DW_AT_comp_dir, AttributeValue::String("/src".into()));
    let inner = unit.add(unit.root(), gimli::DW_TAG_subprogram);
    unit.get_mut(inner).set(gimli::DW_AT_name, AttributeValue::String("inner".into()));
    let outer = unit.add(unit.root(), gimli::DW_TAG_subprogram);
    let call = unit.add(outer, gimli::DW_TAG_inlined_subroutine);
    let call = unit.get_mut(call);
    let start = marks.first().map_or(0, |(offset, _)| *offset);
    call.set(gimli::DW_AT_abstract_origin, AttributeValue::UnitRef(inner));
    call.set(gimli::DW_AT_low_pc, AttributeValue::Address(Address::Constant(start.into())));
    call.set(gimli::DW_AT_high_pc, AttributeValue::Udata(4));
    call.set(gimli::DW_AT_call_file, AttributeValue::FileIndex(Some(file)));
    call.set(gimli::DW_AT_call_line, AttributeValue::Udata(7));
    let mut sections = Sections::new(EndianVec::new(LittleEndian));
    dwarf.write(&mut sections).unwrap();
    let append = |id: gimli::SectionId, data: &EndianVec<LittleEndian>| {
        CustomSection { name: id.name().into(), data: data.slice().into() }.append_to(&mut wasm);
        Ok::<_, ()>(())
    };
    sections.for_each(append).unwrap();
    wasm
}

/// Gives each mark of a generated program another value, which has an encoding of the same length.
fn number_marks(mut wasm: Vec<u8>) -> Vec<u8> {
    let code_start = ModuleIndex::parse(&wasm).unwrap().code_start;
    for (number, (offset, _)) in (MARK..).zip(marks(&wasm)) {
        let mut encoded = Vec::new();
        wasm_encoder::Encode::encode(&number, &mut encoded);
        let operand = code_start + offset as usize + 1;
        wasm[operand..operand + encoded.len()].copy_from_slice(&encoded);
    }
    wasm
}

fn lines_at_marks(wasm: &[u8]) -> Vec<(i32, Vec<String>)> {
    let bytes = extract(wasm).unwrap();
    let table = LineTable::parse(&bytes).unwrap();
    let code_start = ModuleIndex::parse(wasm).unwrap().code_start as u32;
    let describe = |it: SourceLine<'_>| format!("{:?} {}:{}", it.inlined, it.file, it.line);
    let lines = |offset| table.find(code_start + offset).map(describe).collect();
    marks(wasm).into_iter().map(|(offset, value)| (value, lines(offset))).collect()
}

#[test]
fn every_instruction_keeps_its_line_through_all_passes() {
    let mut checked = 0;
    for seed in 0..40 {
        let mut wasm = number_marks(generator::resumable_program(seed));
        CustomSection { name: crate::exports::NULL_CHECKS_SECTION.into(), data: [][..].into() }
            .append_to(&mut wasm);
        let wasm = with_dwarf(wasm);
        for input in [make_resumable(&wasm, crate::resumable::PollScope::Anywhere).unwrap(), wasm] {
            for (value, lines) in lines_at_marks(&rewrite(&input).unwrap().0) {
                let expected = match value {
                    MARK => {
                        vec![format!("Some(\"inner\") lib/a.c:{MARK}"), "None lib/a.c:7".into()]
                    }
                    _ => vec![format!("None lib/a.c:{value}")],
                };
                assert_eq!(lines, expected, "seed {seed}");
                checked += 1;
            }
        }
    }
    assert!(checked > 50, "only {checked} lines were checked");
}

#[test]
fn generated_functions_have_no_lines() {
    let text = format!("(module (func (result i32) (loop (br 0)) (i32.const {MARK})))");
    let (wasm, _) = rewrite(&with_dwarf(wat::parse_str(text).unwrap())).unwrap();
    let bytes = extract(&wasm).unwrap();
    let table = LineTable::parse(&bytes).unwrap();
    let poll = ModuleIndex::parse(&wasm).unwrap().bodies[1].range();
    assert_eq!(poll.flat_map(|offset| table.find(offset as u32)).count(), 0);
}

#[test]
fn damaged_debug_information_never_fails_a_module() {
    let plain = wat::parse_str(format!("(module (func (result i32) (i32.const {MARK})))")).unwrap();
    let with_debug_information = with_dwarf(plain.clone());
    let with_table = translate_dwarf(&ModuleIndex::parse(&with_debug_information).unwrap());
    for wasm in [with_table.unwrap().unwrap(), with_debug_information] {
        for at in plain.len()..wasm.len() {
            for byte in [0, 1, 0x7f, 0xff, wasm[at] ^ 1] {
                let damaged = [&wasm[..at], &[byte], &wasm[at + 1..]].concat();
                if crate::validation::validate(&damaged).is_err() {
                    continue;
                }
                let (output, _) = rewrite(&damaged).unwrap();
                let bytes = extract(&output).unwrap();
                let table = LineTable::parse(&bytes).unwrap_or_default();
                assert!((0..output.len()).all(|offset| table.find(offset as u32).count() <= 64));
            }
        }
    }
}
