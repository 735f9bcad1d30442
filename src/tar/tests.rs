//! Tests of the reader with fragmented and damaged input. `cluster::files::archives` compares it
//! with GNU tar.

use super::*;

fn member(path: &str, kind: TarKind, size: u64, modified: u64) -> TarMember {
    TarMember { path: path.into(), kind, mode: 0o640, size, modified }
}

fn members() -> Vec<TarMember> {
    let long = format!("{}line\nbreak", "subdir/".repeat(20));
    vec![
        member("a/", TarKind::Directory, 0, 5 * SECOND),
        member("a/empty", TarKind::File, 0, 1_700_000_000 * SECOND + 7),
        member(&long, TarKind::File, 512, 0),
        member("ä b", TarKind::File, 700, 1),
        member("link", TarKind::Link(format!("../{long}")), 0, 0),
        member("same", TarKind::HardLink("a/empty".into()), 0, 0),
    ]
}

fn archive() -> Vec<u8> {
    let blocks = |member: &TarMember| {
        [member.pax_header(), vec![7; member.size as usize], vec![0; padding(member.size)]].concat()
    };
    members().iter().flat_map(blocks).chain(END).collect()
}

fn read(archive: &[u8], step: usize) -> Result<Vec<(TarMember, Vec<u8>)>, TarError> {
    let (mut reader, mut found) = (TarReader::default(), Vec::new());
    let mut input = archive.chunks(step);
    loop {
        match reader.next_event()? {
            Some(TarEvent::Member(member)) => found.push((member, Vec::new())),
            Some(TarEvent::Bytes(bytes)) => found.last_mut().unwrap().1.extend(bytes),
            Some(TarEvent::Hole(len)) => found.last_mut().unwrap().1.extend(vec![0; len as usize]),
            Some(TarEvent::End) => return Ok(found),
            None => match input.next() {
                Some(bytes) => reader.feed(Bytes::copy_from_slice(bytes)),
                None => reader.close(),
            },
        }
    }
}

#[test]
fn members_are_read_as_written_however_the_input_is_split() {
    let with_content = |member: TarMember| (member.clone(), vec![7; member.size as usize]);
    let expected: Vec<_> = members().into_iter().map(with_content).collect();
    for step in [1, 511, 4096, usize::MAX] {
        assert_eq!(read(&archive(), step).unwrap(), expected, "{step}");
    }
}

#[test]
fn sizes_beyond_the_octal_field_are_kept() {
    let huge = member("huge", TarKind::File, (1 << 33) + 5, 0);
    for head in [huge.pax_header(), huge.gnu_header()] {
        let mut reader = TarReader::default();
        reader.feed(head.into());
        assert_eq!(reader.next_event(), Ok(Some(TarEvent::Member(huge.clone()))));
    }
}

#[test]
fn truncation_before_the_end_marker_is_an_error() {
    let archive = archive();
    for len in (0..=archive.len() - END.len()).step_by(64) {
        let error = read(&archive[..len], 4096).unwrap_err();
        assert!(matches!(error, TarError::Truncated | TarError::MissingEnd), "{len}: {error}");
    }
}

#[test]
fn damage_that_the_parser_would_skip_is_an_error() {
    let mut wiped_header = archive();
    wiped_header[..HEADER_SIZE].fill(0);
    // The length of the first pax record, which belongs to the second member.
    let mut bad_record = archive();
    bad_record[2 * HEADER_SIZE] = b'x';
    for archive in [wiped_header, bad_record] {
        assert!(matches!(read(&archive, 4096), Err(TarError::Damaged(_))));
    }
}

#[test]
fn a_sparse_map_must_agree_with_the_sizes() {
    let sparse = |regions: &[(u64, u64)], size| {
        let map: Vec<_> =
            regions.iter().map(|&(offset, length)| SparseEntry { offset, length }).collect();
        let mut entry = EntryBuilder::new_gnu();
        let head = entry.path("f").size(1024).unwrap().sparse(&map, size).finish_bytes();
        read(&[head, vec![7; 1024], END.to_vec()].concat(), 100).map(|mut found| found.remove(0).1)
    };
    let expected = [vec![7; 512], vec![0; 512], vec![7; 512], vec![0; 9]].concat();
    assert_eq!(sparse(&[(0, 512), (1024, 512)], 1545), Ok(expected));
    assert!(sparse(&[(0, 512), (511, 512)], 1545).is_err(), "the regions overlap");
    assert!(sparse(&[(0, 512), (1024, 512)], 1535).is_err(), "a region ends after the file");
    assert!(sparse(&[(0, 512)], 1545).is_err(), "some data is in no region");
}
