//! The keys of stores, and what a running broker makes of changes to them.

use super::mock::{Mock, answer};
use super::{config, values};
use crate::Stores;
use crate::config::{Naming, StoreConfig, StoreConfigs};
use crate::open::Material;
use archive::Keys;
use parking_lot::Mutex;
use protocol::error::ErrorCode;
use std::sync::Arc;
use transport::config::ConfigSource;

fn stores_from(settings: &Arc<Mutex<String>>) -> Stores {
    let settings = Arc::clone(settings);
    Stores::new(StoreConfigs::new(), Some(ConfigSource::new(move || Ok(values(&settings.lock())))))
}

#[tokio::test]
async fn without_credentials_there_is_an_error_and_no_connection() {
    let mock = Mock::start(|_| answer(200, "", "")).await;
    for place in ["url=s3://bucket", "url=gs://bucket", "url=az://box account=ann"] {
        let settings = Arc::new(Mutex::new(format!("{place} endpoint={}", mock.endpoint)));
        let error = stores_from(&settings).get("far").await.unwrap_err().message;
        assert!(error.contains("store.far.credentials is missing: a store has no default credentials"), "{error}");
    }
    assert_eq!(mock.connections(), 0);
    let flags = StoreConfig::new(Naming::Flags { is_target: true }, [("url".to_owned(), "s3://b".to_owned())].into());
    assert!(flags.unwrap_err().to_string().contains("give --to-access-key-id and --to-secret-key-file"));
}

#[test]
fn mistakes_are_named_without_secrets() {
    let keys = "access.key.id=ann secret.key=hunter2";
    for (settings, expected) in [
        ("key.file=k".to_owned(), "store.far.url is missing"),
        ("url=/backups".to_owned(), "allowed: file:///DIRECTORY"),
        ("url=file://backups".to_owned(), "allowed: file:///DIRECTORY"),
        ("url=s3://ann:hunter2@bucket".to_owned(), "\"...@bucket\""),
        ("url=az://box?sig=hunter2".to_owned(), "\"az://box?...\""),
        ("url=s3://bucket/a/../b".to_owned(), "only letters"),
        ("url=file:///b secret.key=hunter2".to_owned(), "store.far.secret.key has no effect"),
        ("url=s3://b secret.key=hunter2".to_owned(), "store.far.access.key.id is missing"),
        ("url=s3://b credentials=hunter2".to_owned(), "allowed: keys, instance"),
        ("url=az://b secret.key=hunter2".to_owned(), "store.far.account is missing"),
        ("url=s3://b secret=hunter2".to_owned(), "is unknown"),
        (format!("url=s3://b {keys} credentials=instance"), "store.far.access.key.id has no effect"),
        (format!("url=s3://b {keys} secret.key.file=f"), "set only one of them"),
        (format!("url=s3://b {keys} region=a/b"), "store.far.region is"),
        (format!("url=s3://b {keys} endpoint=store.example:9000"), "allowed: https://"),
        (format!("url=s3://b {keys} endpoint=http://999.1.1.1"), "allowed: https://"),
        (format!("url=s3://b {keys} endpoint=https://ann:hunter2@store.example"), "allowed: https://"),
        (format!("url=s3://b {keys} endpoint=http://store.example tls.ca=f"), "store.far.tls.ca has no effect"),
    ] {
        let error = config(&settings).unwrap_err().to_string();
        assert!(error.contains(expected) && !error.contains("hunter2"), "{settings}: {error}");
    }
    assert!(!format!("{:?}", config(&format!("url=s3://b {keys}")).unwrap()).contains("hunter2"));
}

#[tokio::test]
async fn a_bad_edit_fails_commands_but_not_a_running_backup() {
    let dir = tempfile::tempdir().unwrap();
    let key_file = dir.path().join("key");
    let settings = Arc::new(Mutex::new(String::new()));
    let stores = stores_from(&settings);
    assert_eq!(stores.get("far").await.unwrap_err().code, ErrorCode::UnknownStore);

    *settings.lock() = format!("url=file://{} key.file={}", dir.path().display(), key_file.display());
    let missing = stores.get("far").await.unwrap_err();
    assert_eq!((missing.code, missing.field.as_str()), (ErrorCode::WrongBackupKey, "store.far.key.file"));
    std::fs::write(&key_file, Keys::new_line([1; 32])).unwrap();
    let first = stores.get("far").await.unwrap();
    let changes = stores.changes();
    assert!(Arc::ptr_eq(&first.store, &stores.get_fresh("far").await.unwrap().store));

    std::fs::write(&key_file, "hunter2").unwrap();
    assert!(!stores.get_fresh("far").await.unwrap_err().message.contains("hunter2"));
    assert!(Arc::ptr_eq(&first.keys, &stores.get("far").await.unwrap().keys));
    assert!(!changes.has_changed().unwrap());

    std::fs::write(&key_file, [1, 2].map(|byte| Keys::new_line([byte; 32])).join("\n")).unwrap();
    assert_eq!(stores.get_fresh("far").await.unwrap().keys.ids().len(), 2);
    assert!(changes.has_changed().unwrap());

    *settings.lock() = "url=nowhere".to_owned();
    assert_eq!(stores.get_fresh("far").await.unwrap().url, first.url);
    settings.lock().clear();
    assert_eq!(stores.get_fresh("far").await.unwrap_err().code, ErrorCode::UnknownStore);
    assert!(stores.get("far").await.is_err() && stores.names().is_empty());
}

#[test]
fn files_are_read_as_editors_save_them_or_the_error_says_how_to_save_them() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("file");
    let read = |settings: &str, bytes: &[u8]| {
        std::fs::write(&path, bytes).unwrap();
        Material::read(&config(&format!("{settings}={}", path.display())).unwrap()).map_err(|error| error.message)
    };
    let secret = |bytes: &[u8]| read("url=s3://b endpoint=http://127.0.0.1:1 access.key.id=ann secret.key.file", bytes);
    assert_eq!(secret(b"\xEF\xBB\xBFhunter2\r\n"), Ok(secret(b"hunter2").unwrap()));
    assert!(secret(b"\xFF\xFEh\0").unwrap_err().ends_with("save it as UTF-8"));
    let error = secret(b"Access key ID,Secret access key\nann,hunter2\n").unwrap_err();
    assert!(error.contains("several lines") && !error.contains("hunter2"), "{error}");

    let [first, second] = [1, 2].map(|byte| format!("\u{feff}{} \r\n", Keys::new_line([byte; 32])));
    let joined = [first.as_bytes(), &b"# Z\xFCrich\r\n"[..], second.as_bytes()].concat();
    assert_eq!(read("url=file:///b key.file", &joined).unwrap().open().unwrap().keys.ids().len(), 2);
}
