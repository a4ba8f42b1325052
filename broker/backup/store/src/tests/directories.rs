//! A directory behaves like a bucket.

use super::{refusal, store};
use archive::store::{Listing, StoreError};
use bytes::Bytes;
use futures_util::future::join_all;

#[tokio::test]
async fn of_many_writers_exactly_one_creates_an_object() {
    let dir = tempfile::tempdir().unwrap();
    let store = store(&format!("url=file://{}", dir.path().display()));
    let outcomes = join_all((0..8u8).map(|writer| store.create("h/cuts/1", vec![vec![writer; 999].into()]))).await;
    let winner = outcomes.iter().position(Result::is_ok).unwrap();
    assert_eq!(outcomes.iter().filter(|outcome| matches!(outcome, Err(StoreError::Exists(_)))).count(), 7);
    assert_eq!(store.read("h/cuts/1", 999).await.unwrap(), vec![winner as u8; 999]);
    assert_eq!(std::fs::read_dir(dir.path().join(".partial")).unwrap().count(), 0);
}

#[tokio::test]
async fn objects_are_read_listed_and_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let store = store(&format!("url=file://{}/", dir.path().display()));
    for name in ["h/b", "h/a", "h/cuts/1"] {
        store.create(name, vec![Bytes::from("hel"), Bytes::from("lo")]).await.unwrap();
    }
    assert_eq!(store.read("h/a", 4).await, Err(StoreError::TooLarge { name: "h/a".to_owned(), size: 5, limit: 4 }));
    assert_eq!(store.read_range("h/a", 3..u64::MAX).await.unwrap(), "lo");
    assert_eq!(store.read_range("h/a", 7..9).await.unwrap(), "");
    assert_eq!(store.describe("h/c").await, Err(StoreError::NotFound("h/c".to_owned())));
    let objects = vec![store.describe("h/a").await.unwrap(), store.describe("h/b").await.unwrap()];
    assert_eq!(store.list("h").await, Ok(Listing { objects: objects.clone(), folders: vec!["h/cuts".to_owned()] }));
    assert_eq!(store.list("").await, Ok(Listing { objects: vec![], folders: vec!["h".to_owned()] }));
    for _ in 0..2 {
        store.delete("h/cuts/1").await.unwrap();
    }
    assert_eq!(store.list("h").await, Ok(Listing { objects, folders: vec![] }));
    assert_eq!(store.list("h/cuts").await, Ok(Listing::default()));
    for name in ["../x", "/x", "h//a", ".partial/x", ""] {
        assert!(refusal(store.read(name, 9).await).contains("not a valid name"), "{name}");
    }
}

#[tokio::test]
async fn a_missing_directory_is_neither_empty_nor_created() {
    let dir = tempfile::tempdir().unwrap();
    let missing = dir.path().join("not-mounted");
    let store = store(&format!("url=file://{}", missing.display()));
    for text in [
        refusal(store.create("h/a", vec![]).await),
        refusal(store.read("h/a", 9).await),
        refusal(store.list("").await),
        refusal(store.delete("h/a").await),
    ] {
        assert!(text.ends_with("not-mounted does not exist"), "{text}");
    }
    assert!(!missing.exists());
}

#[tokio::test]
async fn nothing_is_added_to_a_history_while_its_share_is_unmounted() {
    let dir = tempfile::tempdir().unwrap();
    let [mount, away] = ["mount", "away"].map(|name| dir.path().join(name));
    let [first, packs, pack] =
        ["history", "packs", "packs/1"].map(|name| format!("285fa5c1-a31d-4001-9420-f09cc68329eb/{name}"));
    std::fs::create_dir(&mount).unwrap();
    let store = store(&format!("url=file://{}", mount.display()));
    store.create(&first, vec![]).await.unwrap();

    std::fs::rename(&mount, &away).unwrap();
    // Release 0.3 may have left folders in the mount point.
    std::fs::create_dir_all(mount.join(&packs)).unwrap();
    assert!(refusal(store.create(&pack, vec![]).await).ends_with("is mounted"));
    assert_eq!(store.list(&packs).await, Ok(Listing::default()));

    std::fs::remove_dir_all(&mount).unwrap();
    std::fs::rename(&away, &mount).unwrap();
    store.create(&pack, vec![]).await.unwrap();
}
