use super::*;

#[test]
fn all_spellings_of_a_size_mean_the_same() {
    let spellings = "64m|64M|64MB|64Mi|64MiB|64mib| 64 MiB\r|64\u{a0}MB|64 megabytes|65536k|\
                     0.0625G|.0625GiB|67108864|67_108_864 bytes|67108864B";
    for text in spellings.split('|') {
        assert_eq!(parse_size(text), Ok(64 << 20), "{text}");
    }
    assert_eq!(parse_size("1.5T"), Ok(3 << 39));
    assert_eq!(parse_size("0.0001k"), Ok(1));
    assert_eq!(parse_size("18446744073709551615"), Ok(u64::MAX));
}

#[test]
fn all_spellings_of_a_duration_mean_the_same() {
    let spellings =
        "1h30m|1H30M|1h 30min|1 hour, 30 minutes|1.5h|90m|5400S|5_400_000ms|01:30:00|0.0625d";
    for text in spellings.split('|') {
        assert_eq!(parse_duration(text), Ok(Duration::from_secs(5400)), "{text}");
    }
    assert_eq!(parse_duration("1.001s"), Ok(Duration::from_millis(1001)));
    assert_eq!(parse_duration("250µs"), Ok(Duration::from_micros(250)));
    assert_eq!(parse_duration("1w"), Ok(Duration::from_secs(7 * 86_400)));
    assert_eq!(parse_duration("0"), Ok(Duration::ZERO));
}

#[test]
fn other_text_is_rejected_with_its_cause() {
    for (text, cause) in [
        ("", "number is missing"),
        ("MiB", "number is missing"),
        ("-1", "negative"),
        ("1,5G", "comma"),
        ("65.536", "cannot have a decimal point"),
        ("1.000.000", "more than one decimal point"),
        ("64Mbit", "unit is unknown"),
        ("99999999999GiB", "too large"),
    ] {
        let error = parse_size(text).unwrap_err().to_string();
        assert!(error.contains(cause), "{text}: {error}");
    }
    for (text, cause) in [
        ("", "number is missing"),
        ("5", "unit is missing"),
        ("1h30", "unit is missing"),
        ("1y", "unit is unknown"),
        ("6M", "months"),
        ("1m1d", "largest"),
        ("1:30", "colons"),
        ("1,5s", "comma"),
        ("99999999999999999h", "too large"),
    ] {
        let error = parse_duration(text).unwrap_err().to_string();
        assert!(error.contains(cause), "{text}: {error}");
    }
}

#[test]
fn formatting_round_trips() {
    for bytes in [0, 1, 1000, 1024, 65536, 64 << 20, 3 << 30, (1 << 30) + 1, 1 << 40] {
        assert_eq!(parse_size(&format_size(bytes)), Ok(bytes));
    }
    for ms in [0, 1, 999, 1000, 1500, 60_000, 300_000, 86_400_000] {
        assert_eq!(parse_duration(&format_millis(ms)), Ok(Duration::from_millis(ms)));
    }
    assert_eq!(format_size(64 << 20), "64MiB");
    assert_eq!(format_millis(300_000), "5m");
}
