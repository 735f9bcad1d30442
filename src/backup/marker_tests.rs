use faasm_state::fake::MemoryPrimary;

use super::*;

async fn claim(stored: &mut StoredMarker) -> Result<RestoreClaim, BackupError> {
    stored.claim("b".into(), true, || async { Ok(Some("the user alice".into())) }).await
}

async fn reload(stored: &StoredMarker) -> StoredMarker {
    StoredMarker::read(stored.value.clone()).await.unwrap()
}

/// Starts a restore, and returns its marker with a reader that has missed its last `change`.
async fn stale_after(change: fn(&mut RestoreMarker)) -> (StoredMarker, RestoreMarker) {
    let key = StateKey { user: FIRST_ADMIN.into(), key: "restore".into() };
    let mut first = StoredMarker::read(GlobalValue::new(MemoryPrimary::new(), key)).await.unwrap();
    let mut marker = first.claim("b".into(), true, || async { Ok(None) }).await.unwrap().marker;
    let stale = reload(&first).await;
    change(&mut marker);
    first.store(&marker).await.unwrap();
    (stale, marker)
}

#[tokio::test]
async fn a_claim_adopts_concurrent_progress_and_fences_the_previous_owner() {
    let (mut stale, previous) = stale_after(|marker| marker.sections = 2).await;
    let mut first = reload(&stale).await;
    let RestoreClaim { marker, resumed, is_takeover } = claim(&mut stale).await.unwrap();
    assert!(resumed && is_takeover);
    assert_eq!(marker.sections, 2);
    // The second write has the current version as its condition.
    for _ in 0..2 {
        assert_eq!(first.store(&previous).await, Err(BackupError::Superseded));
    }
    assert_eq!(reload(&stale).await.marker, Some(marker));
}

#[tokio::test]
async fn a_claim_succeeds_if_the_previous_owner_fails_concurrently() {
    let (mut stale, _) = stale_after(|marker| marker.error = Some("truncated".into())).await;
    let claim = claim(&mut stale).await.unwrap();
    assert!(claim.resumed && !claim.is_takeover);
}

#[tokio::test]
async fn a_restore_that_completes_concurrently_stays_complete() {
    let completed = || stale_after(|marker| marker.complete = true);
    let error = claim(&mut completed().await.0).await.unwrap_err();
    assert!(error.to_string().contains("already been restored"), "{error:?}");
    let error = completed().await.0.abandon().await.unwrap_err();
    assert!(error.to_string().contains("no incomplete restore"), "{error:?}");
    let (mut stale, marker) = completed().await;
    assert!(stale.store(&RestoreMarker { complete: false, ..marker }).await.is_err());
}

#[tokio::test]
async fn a_claim_fails_if_the_marker_keeps_changing() {
    let (mut stale, marker) = stale_after(|_| {}).await;
    let first = reload(&stale).await;
    let interfere = || async { reload(&first).await.store(&marker).await.map(|()| None) };
    assert_eq!(
        stale.claim("b".into(), true, interfere).await.unwrap_err(),
        BackupError::Superseded
    );
}

#[tokio::test]
async fn a_restore_is_abandoned_despite_concurrent_progress() {
    let (stale, marker) = stale_after(|marker| marker.sections = 1).await;
    let mut first = reload(&stale).await;
    assert_eq!(stale.abandon().await.unwrap(), "b");
    assert_eq!(first.store(&marker).await, Err(BackupError::Superseded));
    assert_eq!(reload(&first).await.marker, None);
}

#[tokio::test]
async fn an_owner_records_its_error_after_an_unacknowledged_write() {
    let (mut stale, mut marker) = stale_after(|marker| marker.sections = 1).await;
    marker.error = Some("timed out".into());
    stale.store(&marker).await.unwrap();
    assert_eq!(reload(&stale).await.marker, Some(marker));
}
