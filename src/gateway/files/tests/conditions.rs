//! Preconditions on every method, also when another request changes the entry at the same time.

use http::header::{IF_MODIFIED_SINCE, IF_UNMODIFIED_SINCE};

use super::*;

const WRITTEN: &str = "modified=2001-02-03T04:05:06.5Z";
const THEN: &str = "Sat, 03 Feb 2001 04:05:06 GMT";
const BEFORE: &str = "Sat, 03 Feb 2001 04:05:05 GMT";
const CHANGES: [&str; 4] =
    ["PUT alice/f", "DELETE alice/f", "POST alice/f?rename=g", "POST alice/f?copy=g"];

/// A fixture with the file `f`, and its tag.
async fn with_file() -> (FilesFixture, String) {
    let files = FilesFixture::new();
    let tag =
        files.request(&format!("PUT alice/f?{WRITTEN}"), "old").await.header("etag").to_owned();
    (files, tag)
}

#[tokio::test]
async fn a_change_fails_if_a_write_is_applied_after_its_condition_was_first_checked() {
    for line in CHANGES {
        for header in [IF_MATCH, IF_UNMODIFIED_SINCE] {
            let (files, tag) = with_file().await;
            let condition =
                [(header.clone(), if header == IF_MATCH { tag.as_str() } else { THEN })];
            // The write is queued first, and is not yet applied when the second request is checked.
            let (write, change, other) = tokio::join!(
                biased;
                files.request("PUT alice/f", "new"),
                files.request_with(line, &condition, "lost"),
                files.request("PUT alice/other", "bytes in the same record"),
            );
            assert_eq!((write.status, change.status, other.status), (200, 412, 201), "{line}");
            assert_eq!(files.request("GET alice/f", "").await.body, "new");
            assert_eq!(files.request("GET alice/other", "").await.body, "bytes in the same record");
            assert_eq!(files.names("GET alice").await, ["f", "other"]);
        }
    }
}

#[tokio::test]
async fn conditions_are_evaluated_as_rfc_9110_says() {
    for line in CHANGES {
        // The tag is the same in every new tree.
        let (_, tag) = with_file().await;
        let (weak, list) = (format!("W/{tag}"), format!("\"0-0\", {tag}"));
        for (headers, status) in [
            (vec![(IF_UNMODIFIED_SINCE, THEN)], 200),
            (vec![(IF_UNMODIFIED_SINCE, BEFORE)], 412),
            (vec![(IF_UNMODIFIED_SINCE, "Saturday, 03-Feb-01 04:05:05 GMT")], 412),
            (vec![(IF_UNMODIFIED_SINCE, "Sat Feb  3 04:05:05 2001")], 412),
            (vec![(IF_UNMODIFIED_SINCE, "not a date")], 200),
            (vec![(IF_UNMODIFIED_SINCE, BEFORE), (IF_MATCH, tag.as_str())], 200),
            (vec![(IF_MODIFIED_SINCE, THEN)], 200),
            (vec![(IF_MATCH, list.as_str())], 200),
            (vec![(IF_MATCH, weak.as_str())], 412),
            (vec![(IF_NONE_MATCH, weak.as_str())], 412),
            (vec![(IF_NONE_MATCH, "\"0-0\"")], 200),
        ] {
            let (files, _) = with_file().await;
            assert_eq!(
                files.request_with(line, &headers, "").await.status,
                status,
                "{line} {headers:?}"
            );
        }
    }
    let (files, _) = with_file().await;
    for (headers, status) in [
        (vec![(IF_MODIFIED_SINCE, THEN)], 304),
        (vec![(IF_MODIFIED_SINCE, BEFORE)], 200),
        (vec![(IF_MODIFIED_SINCE, THEN), (IF_NONE_MATCH, "\"0-0\"")], 200),
        (vec![(IF_UNMODIFIED_SINCE, BEFORE)], 412),
    ] {
        assert_eq!(
            files.request_with("GET alice/f", &headers, "").await.status,
            status,
            "{headers:?}"
        );
    }
}

#[tokio::test]
async fn conditions_apply_to_directories_and_create_no_parents_when_they_fail() {
    let files = FilesFixture::new();
    let empty = || faasm_tar::END.to_vec();
    for query in ["", "&folder", "&link=x", "&unpack"] {
        let line = format!("PUT alice/d/e?parents{query}");
        assert_eq!(
            files.request_with(&line, &[(IF_MATCH, "*")], empty()).await.status,
            412,
            "{line}"
        );
    }
    assert!(files.names("GET alice").await.is_empty());

    let absent = [(IF_NONE_MATCH, "*")];
    let create = || files.request_with("PUT alice/d?unpack&parents", &absent, empty());
    let (first, second) = tokio::join!(biased; create(), create());
    assert_eq!((first.status, second.status), (200, 412));

    files.request("PUT alice/d/sub/f?parents", "text").await;
    let (old, any) = ([(IF_UNMODIFIED_SINCE, THEN)], [(IF_MATCH, "*")]);
    assert_eq!(files.request_with("DELETE alice/d?recursive", &old, "").await.status, 412);
    assert_eq!(files.request("GET alice/d/sub/f", "").await.body, "text");
    assert_eq!(files.request_with("DELETE alice/d?recursive", &any, "").await.status, 200);
    assert!(files.names("GET alice").await.is_empty());
}
