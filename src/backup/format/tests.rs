use bytes::Bytes;

use super::record::{BackupHeader, BackupRecord, BackupSection};
use super::*;

const SECRET: &[u8] = b"correct horse battery staple";

fn key(digit: char) -> BackupKey {
    format!("faasm-backup-key-{}", digit.to_string().repeat(64)).parse().unwrap()
}

/// A backup with the same records in every section, and the offset after each frame.
fn sample(id: &str) -> (Vec<BackupEntry>, Vec<u8>, Vec<usize>) {
    let (cluster, release, key_id) = ("c".into(), "1".into(), key('1').id());
    let header = BackupHeader { id: id.into(), cluster, created_ms: 1, release, key_id };
    let mut encoder = BackupEncoder::new(header.clone(), &key('1')).unwrap();
    let mut records = vec![(BackupRecord::Header(header), &b""[..])];
    for section in BackupSection::BACKUP_ORDER {
        records.extend([
            (BackupRecord::Section(section), &b""[..]),
            (BackupRecord::Secret { user: "u".into(), name: "s".into(), updated_ms: 2 }, SECRET),
            (BackupRecord::Value { user: "u".into(), key: "k\n\"ü".into(), size: 9 }, b"value"),
            (BackupRecord::SectionEnd, b""),
        ]);
    }
    records.push((BackupRecord::End, b""));
    let mut ends = vec![encoder.buffered()];
    for (record, payload) in &records[1..] {
        encoder.push(record, payload).unwrap();
        ends.push(encoder.buffered());
    }
    let entry = |(record, payload)| BackupEntry {
        record,
        payload: Bytes::from_static(payload),
        lacks_key: false,
    };
    (records.into_iter().map(entry).collect(), encoder.take().to_vec(), ends)
}

fn decode_in(
    order: [BackupSection; 4],
    chunks: std::slice::Chunks<'_, u8>,
    key: Option<BackupKey>,
) -> Result<Vec<BackupEntry>, BackupFormatError> {
    let (mut decoder, mut entries) = (BackupDecoder::new(order, key), Vec::new());
    for chunk in chunks {
        decoder.push(chunk);
        while let Some(entry) = decoder.next_entry()? {
            entries.push(entry);
        }
    }
    decoder.finish().map(|()| entries)
}

fn decode(bytes: &[u8], key: Option<BackupKey>) -> Result<Vec<BackupEntry>, BackupFormatError> {
    decode_in(BackupSection::BACKUP_ORDER, bytes.chunks(usize::MAX), key)
}

#[test]
fn records_round_trip_however_the_bytes_arrive() {
    let (entries, bytes, _) = sample("a");
    for size in [1, 7, bytes.len()] {
        let decoded = decode_in(BackupSection::BACKUP_ORDER, bytes.chunks(size), Some(key('1')));
        assert_eq!(decoded.unwrap(), entries);
    }
}

#[test]
fn every_truncation_and_extension_is_rejected() {
    let (_, bytes, _) = sample("a");
    for len in 0..bytes.len() {
        assert_eq!(decode(&bytes[..len], None), Err(BackupFormatError::Truncated(len as u64)));
    }
    assert!(decode(&[&bytes[..], b"\n"].concat(), None).is_err());
}

#[test]
fn every_flipped_bit_is_rejected_even_without_the_key() {
    let (_, mut bytes, _) = sample("a");
    for bit in 0..bytes.len() * 8 {
        bytes[bit / 8] ^= 1 << (bit % 8);
        assert!(decode(&bytes, None).is_err(), "bit {bit}");
        bytes[bit / 8] ^= 1 << (bit % 8);
    }
}

#[test]
fn missing_repeated_and_foreign_frames_and_sections_are_rejected() {
    let ((_, bytes, ends), (_, other, _)) = (sample("a"), sample("b"));
    for (index, &start) in ends.iter().enumerate() {
        for &end in &ends[index + 1..] {
            let (before, frames, after) = (&bytes[..start], &bytes[start..end], &bytes[end..]);
            for middle in [&[][..], &frames.repeat(2)[..], &other[start..end]] {
                assert!(decode(&[before, middle, after].concat(), None).is_err(), "{start}..{end}");
            }
        }
    }
}

#[test]
fn sections_can_be_sent_in_restore_order() {
    let (entries, bytes, ends) = sample("a");
    let section = |index: usize| &bytes[ends[4 * index]..ends[4 * index + 4]];
    let parts =
        [&bytes[..ends[0]], section(1), section(3), section(2), section(0), &bytes[ends[16]..]];
    let reordered = parts.concat();
    let decoded = decode_in(BackupSection::RESTORE_ORDER, reordered.chunks(64), None);
    assert_eq!(decoded.unwrap().len(), entries.len());
    assert!(decode(&reordered, None).is_err());
}

#[test]
fn secrets_need_the_right_key() {
    let (_, bytes, _) = sample("a");
    assert!(!bytes.windows(SECRET.len()).any(|window| window == SECRET));
    for key in [None, Some(key('2'))] {
        let entries = decode(&bytes, key).unwrap();
        let (secret, value) = (&entries[2], &entries[3]);
        assert_eq!((secret.lacks_key, &secret.payload[..]), (true, &b""[..]));
        assert_eq!((value.lacks_key, &value.payload[..]), (false, &b"value"[..]));
    }
}

#[test]
fn keys_are_read_in_any_case_and_with_surrounding_space() {
    let key = BackupKey::generate();
    let text = key.to_text();
    assert!(format!(" {}\r\n", text.to_uppercase()).parse() == Ok(key));
    assert!(text[..text.len() - 1].parse::<BackupKey>().is_err());
}
