//! What a bucket sends, and what it makes of the answers.

use super::mock::{Mock, answer, error};
use super::{config, refusal, store};
use crate::config::Place;
use crate::connector::{Connector, Origins};
use crate::failure::{Action, Failure};
use crate::open::origins;
use archive::store::{Entry, Listing, Store, StoreError};
use bytes::Bytes;
use object_store::client::HttpRequestBody;
use std::sync::Arc;
use transport::https::Dialer;

const S3: &str = "url=s3://bucket/top access.key.id=ann secret.key=hunter2";

fn s3(mock: &Mock, more: &str) -> Arc<dyn Store> {
    store(&format!("{S3} endpoint={} {more}", mock.endpoint))
}

fn parts() -> Vec<Bytes> {
    vec![Bytes::from("ab"), Bytes::new(), Bytes::from("c")]
}

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "{parts:?} are not all in {text}");
}

fn get(address: &str) -> http::Request<HttpRequestBody> {
    http::Request::get(address).body(HttpRequestBody::empty()).unwrap()
}

#[tokio::test]
async fn an_object_is_created_only_if_its_name_is_free_and_connections_are_kept() {
    let mock = Mock::start(|request| match request.contains("/taken ") {
        true => error(412, "PreconditionFailed"),
        false => answer(200, "", ""),
    })
    .await;
    let store = s3(&mock, "");
    store.create("cuts/1", parts()).await.unwrap();
    store.create("cuts/2", parts()).await.unwrap();
    assert_eq!(store.create("taken", parts()).await, Err(StoreError::Exists("taken".to_owned())));
    let checksum = "x-amz-checksum-sha256: ungWv48Bz+pBQUDeXa4iI7ADYaOWF3qctBD/YfIAFa0=";
    let host = format!("host: {}", mock.endpoint.trim_start_matches("http://"));
    let wanted =
        ["PUT /bucket/top/cuts/1 ", "if-none-match: *", checksum, host.as_str(), "Credential=ann/", "\r\n\r\nabc"];
    assert_has(&mock.requests()[0], &wanted);
    assert_eq!((mock.requests().len(), mock.connections()), (3, 1));
}

#[tokio::test]
async fn the_other_clouds_get_their_own_conditions() {
    let mock = Mock::start(|request| match request.contains("x-goog-") {
        true => error(412, "PreconditionFailed"),
        false => error(409, "BlobAlreadyExists"),
    })
    .await;
    let account = tempfile::NamedTempFile::new().unwrap();
    let json = r#"{"private_key": "", "private_key_id": "", "client_email": "", "disable_oauth": true}"#;
    std::fs::write(&account, json).unwrap();
    let google = format!("url=gs://bucket service.account.file={}", account.path().display());
    for settings in [google.as_str(), "url=az://box/top account=ann secret.key=aHVudGVyMg=="] {
        let store = store(&format!("{settings} endpoint={}", mock.endpoint));
        assert_eq!(store.create("x", parts()).await, Err(StoreError::Exists("x".to_owned())));
        assert_has(&refusal(store.lock("x", 1).await), &["only S3"]);
    }
    assert_has(&mock.requests()[0], &["PUT /bucket/x ", "x-goog-if-generation-match: 0"]);
    assert_has(&mock.requests()[1], &["PUT /box/top/x ", "if-none-match: *", "SharedKey ann:"]);
}

#[tokio::test]
async fn a_write_is_never_sent_twice_but_a_read_survives_a_closed_connection() {
    let seen = parking_lot::Mutex::new(0);
    let mock = Mock::start(move |_| {
        let mut seen = seen.lock();
        *seen += 1;
        if *seen % 2 == 0 { String::new() } else { answer(200, "", "abc") }
    })
    .await;
    let store = s3(&mock, "");
    for _ in 0..2 {
        assert_eq!(store.read("x", 3).await.unwrap(), "abc");
    }
    assert!(matches!(store.create("y", parts()).await, Err(StoreError::Unreachable(_))));
    assert_eq!(mock.requests().iter().filter(|request| request.starts_with("PUT")).count(), 1);
}

#[tokio::test]
async fn reads_end_with_the_object_and_within_their_limit() {
    let mock = Mock::start(|request| match request.lines().find_map(|line| line.strip_prefix("range: bytes=")) {
        None if request.contains("/huge ") => "HTTP/1.1 200 X\r\ncontent-length: 1000000000000\r\n\r\n".to_owned(),
        None => answer(200, "", "hello"),
        Some("0-0") => answer(206, "content-range: bytes 0-0/5\r\n", "h"),
        Some("3-8") => answer(206, "content-range: bytes 3-4/5\r\n", "lo"),
        Some("1-3") => answer(206, "content-range: bytes 1-3/5\r\n", "e"),
        Some(_) => error(416, "InvalidRange"),
    })
    .await;
    let store = s3(&mock, "");
    assert_eq!(store.read("x", 5).await.unwrap(), "hello");
    let too_large = StoreError::TooLarge { name: "huge".to_owned(), size: 1_000_000_000_000, limit: 5 };
    assert_eq!(store.read("huge", 5).await, Err(too_large));
    assert_eq!(store.read_range("x", 3..9).await.unwrap(), "lo");
    assert_eq!(store.read_range("x", 5..9).await.unwrap(), "");
    assert!(matches!(store.read_range("x", 1..4).await, Err(StoreError::Unreachable(_))), "a short answer is no end");
    assert_eq!(store.describe("x").await, Ok(Entry { name: "x".to_owned(), size: 5, created_ms: 7_000 }));
}

#[tokio::test]
async fn errors_name_their_cause_and_a_missing_bucket_is_no_missing_object() {
    let mock = Mock::start(|request| {
        let path = request.split(' ').nth(1).unwrap();
        match path.rsplit('/').next().unwrap().split_once('-') {
            Some(("301", _)) => answer(301, "x-amz-bucket-region: eu-north-1\r\n", ""),
            Some((status, code)) if !path.contains('?') => error(status.parse().unwrap(), code),
            _ => error(404, "NoSuchBucket"),
        }
    })
    .await;
    let store = s3(&mock, "");
    for (name, cause) in [
        ("404-NoSuchBucket", "the bucket does not exist"),
        ("403-SignatureDoesNotMatch", "the secret key is wrong"),
        ("403-InvalidAccessKeyId", "does not know the access key id"),
        ("403-AccessDenied", "access is denied (status 403, AccessDenied, It says no.)"),
        ("403-RequestTimeTooSkewed", "clocks"),
        ("301-PermanentRedirect", "region eu-north-1"),
    ] {
        for text in [refusal(store.describe(name).await), refusal(store.create(name, parts()).await)] {
            assert_has(&text, &["s3://bucket/top/", cause]);
            assert!(!text.contains("hunter2"), "{text}");
        }
    }
    assert_has(&refusal(store.list("").await), &["cannot list", "the bucket does not exist"]);
    assert_has(&refusal(store.delete("403-AccessDenied").await), &["cannot delete", "denied"]);
    assert_eq!(store.read("404-NoSuchKey", 9).await, Err(StoreError::NotFound("404-NoSuchKey".to_owned())));
    assert_eq!(store.delete("404-NoSuchKey").await, Ok(()));
    for name in ["503-SlowDown", "500-InternalError", "409-ConditionalRequestConflict", "400-RequestTimeout"] {
        let before = mock.requests().len();
        assert!(matches!(store.create(name, parts()).await, Err(StoreError::Unreachable(_))), "{name}");
        assert_eq!(mock.requests().len(), before + 1, "callers decide about retries");
    }
    assert!(!format!("{store:?}").contains("hunter2"));
}

#[tokio::test]
async fn no_other_server_is_connected_to() {
    let other = Mock::start(|_| error(404, "")).await;
    let location = format!("location: {}/bucket/top/x\r\n", other.endpoint);
    let mock = Mock::start(move |_| answer(307, &location, "")).await;
    assert_has(&refusal(s3(&mock, "").read("x", 9).await), &["no redirect is followed"]);

    let dialer = || Dialer::plain(crate::limits::CONNECT);
    let connector = |logins| Connector::new(Origins { store: mock.endpoint.clone(), logins }, dialer(), dialer());
    let failure = connector(vec![]).send(get(&format!("{}/x", other.endpoint))).await.unwrap_err();
    assert_eq!((failure, other.connections()), (Failure::Foreign(other.endpoint.clone()), 0));

    let failure =
        connector(vec![other.endpoint.clone()]).send(get(&format!("{}/x", other.endpoint))).await.unwrap_err();
    assert_has(&refusal::<()>(Err(failure.into_error(Action::Read, "s3://b", "x"))), &["has given no credentials"]);
}

#[test]
fn keys_imply_no_host_but_the_store() {
    let of = |settings: &str| match config(settings).unwrap().place {
        Place::Bucket(bucket) => origins(&bucket),
        Place::Directory(_) => panic!("no bucket"),
    };
    for (settings, origin) in [
        (format!("{S3} region=eu-north-1"), "https://bucket.s3.eu-north-1.amazonaws.com"),
        (S3.replace("bucket", "a.b"), "https://s3.us-east-1.amazonaws.com"),
        (format!("{S3} endpoint=HTTPS://Store.example:443/s3/"), "https://store.example"),
        ("url=gs://bucket service.account.file=f".to_owned(), "https://storage.googleapis.com"),
        ("url=az://box account=ann secret.key=k".to_owned(), "https://ann.blob.core.windows.net"),
    ] {
        assert_eq!(of(&settings), Origins { store: origin.to_owned(), logins: vec![] });
    }
    let origins = of(&format!("{S3} endpoint=https://store.example"));
    assert_eq!(origins.admit(&"https://store.example/bucket/x".parse().unwrap()), Ok(true));
    for address in ["http://store.example/", "https://store.example:1/", "https://store.example@other.example/", "/x"] {
        assert!(origins.admit(&address.parse().unwrap()).is_err(), "{address}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_store_that_never_answers_is_unreachable() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let store = store(&format!("{S3} endpoint=http://{}", listener.local_addr().unwrap()));
    let outcome = store.read("x", 9).await;
    assert!(matches!(&outcome, Err(StoreError::Unreachable(text)) if text.contains("in time")), "{outcome:?}");
}

#[tokio::test]
async fn a_certificate_is_checked_against_the_configured_ca() {
    let authority = || {
        let mut params = rcgen::CertificateParams::default();
        params.distinguished_name.push(rcgen::DnType::CommonName, "a CA");
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        rcgen::CertifiedIssuer::self_signed(params, rcgen::KeyPair::generate().unwrap()).unwrap()
    };
    let (right, wrong, key) = (authority(), authority(), rcgen::KeyPair::generate().unwrap());
    let names = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    let chain = vec![names.signed_by(&key, &right).unwrap().der().clone()];
    #[expect(deprecated, reason = "Seawall uses ring, which has no post-quantum key exchange")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let server = rustls::ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let key = rustls::pki_types::PrivatePkcs8KeyDer::from(key.serialize_der());
    let server = Arc::new(server.with_no_client_auth().with_single_cert(chain, key.into()).unwrap());
    let mock = Mock::with_tls(Some(server.into()), Arc::new(|_: &str| answer(200, "", "abc"))).await;

    let ca = tempfile::NamedTempFile::new().unwrap();
    let setting = format!("tls.ca={}", ca.path().display());
    std::fs::write(&ca, wrong.pem()).unwrap();
    assert_has(&s3(&mock, &setting).read("x", 9).await.unwrap_err().to_string(), &["certificate"]);
    assert!(mock.requests().is_empty());
    std::fs::write(&ca, right.pem()).unwrap();
    assert_eq!(s3(&mock, &setting).read("x", 9).await.unwrap(), "abc");
}

fn object(kind: &str, key: &str, version: &str, size: u64) -> String {
    let time = "<LastModified>1970-01-01T00:00:07.000Z</LastModified>";
    format!("<{kind}><Key>top/{key}</Key><VersionId>{version}</VersionId>{time}<Size>{size}</Size></{kind}>")
}

fn listing(objects: &[(&str, u64)]) -> Listing {
    let entry = |(name, size): &(&str, u64)| Entry { name: (*name).to_owned(), size: *size, created_ms: 7_000 };
    Listing { objects: objects.iter().map(entry).collect(), folders: vec!["h/cuts".to_owned()] }
}

const FOLDER: &str = "<CommonPrefixes><Prefix>top/h/cuts/</Prefix></CommonPrefixes>";

#[tokio::test]
async fn a_listing_has_all_pages_and_names_below_the_url() {
    let mock = Mock::start(|request| {
        let page = match request.contains("continuation-token=more") {
            false => object("Contents", "h/", "", 0) + &object("Contents", "h/a", "", 1),
            true => object("Contents", "h/b", "", 2) + FOLDER,
        };
        let next = if page.contains(FOLDER) { "" } else { "<NextContinuationToken>more</NextContinuationToken>" };
        answer(200, "", &format!("<ListBucketResult>{page}{next}</ListBucketResult>"))
    })
    .await;
    assert_eq!(s3(&mock, "").list("h").await, Ok(listing(&[("h/a", 1), ("h/b", 2)])));
    assert_has(&mock.requests()[0], &["prefix=top%2Fh%2F"]);
}

#[tokio::test]
async fn first_versions_are_found_under_delete_markers_and_later_versions() {
    let mock = Mock::start(|request| {
        let more = "<IsTruncated>true</IsTruncated><NextKeyMarker>top/h/a</NextKeyMarker>\
                    <NextVersionIdMarker>marker</NextVersionIdMarker>";
        let page = match (request.contains("?versions="), request.contains("version-id-marker=marker")) {
            (false, _) => {
                return answer(200, "", if request.contains("?versionId=first ") { "true" } else { "forged" });
            }
            (true, false) => object("Version", "h/a", "forged", 6) + &object("DeleteMarker", "h/a", "marker", 0) + more,
            (true, true) => object("Version", "h/a", "first", 4) + FOLDER,
        };
        answer(200, "", &format!("<ListVersionsResult>{page}</ListVersionsResult>"))
    })
    .await;
    assert_eq!(s3(&mock, "").read("h/a", 9).await.unwrap(), "forged");
    let store = s3(&mock, "first.versions=true");
    assert_eq!(store.list("h").await, Ok(listing(&[("h/a", 4)])));
    assert_eq!(store.read("h/a", 9).await.unwrap(), "true");
    let before = mock.requests().len();
    assert_eq!(store.read("h/a", 9).await.unwrap(), "true");
    assert_eq!(mock.requests().len(), before + 1, "the version is remembered");
    assert_eq!(store.read("h/b", 9).await, Err(StoreError::NotFound("h/b".to_owned())));
}

#[tokio::test]
async fn a_lock_is_extended_in_its_mode_and_never_shortened() {
    let mock = Mock::start(|request| match request.split('?').next().unwrap() {
        "GET /bucket/top/locked" => {
            let until = "<RetainUntilDate>1970-01-01T00:01:00.000Z</RetainUntilDate>";
            answer(200, "", &format!("<Retention><Mode>COMPLIANCE</Mode>{until}</Retention>"))
        }
        "GET /bucket/top/free" => error(404, "NoSuchObjectLockConfiguration"),
        "GET /bucket/top/gone" => error(404, "NoSuchKey"),
        _ => answer(200, "", ""),
    })
    .await;
    let store = s3(&mock, "");
    for (name, until_ms) in [("locked", 60_000), ("locked", 60_001), ("free", 5_000)] {
        store.lock(name, until_ms).await.unwrap();
    }
    assert_eq!(store.lock("gone", 1).await, Err(StoreError::NotFound("gone".to_owned())));
    let writes: Vec<String> = mock.requests().into_iter().filter(|request| request.starts_with("PUT")).collect();
    assert_eq!(writes.len(), 2);
    assert_has(&writes[0], &["/locked?retention=", "content-md5: ", "COMPLIANCE", "1970-01-01T00:01:01Z"]);
    assert_has(&writes[1], &["/free?retention=", "GOVERNANCE", "1970-01-01T00:00:05Z"]);
}

#[tokio::test]
async fn the_404_of_a_proxy_does_not_pass_for_a_missing_object() {
    let mock = Mock::start(|_| answer(404, "", "404 page not found")).await;
    let store = s3(&mock, "");
    assert!(store.list("pins").await.is_err());
    for outcome in [store.read("x", 9).await.map(drop), store.describe("x").await.map(drop), store.delete("x").await] {
        assert!(matches!(outcome, Err(StoreError::Unreachable(_))), "{outcome:?}");
    }
}

#[tokio::test]
async fn a_maintenance_page_or_half_a_listing_does_not_pass_for_a_folder() {
    let half = "<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>";
    for page in ["<html><body>Back soon</body></html>", half, ""] {
        let mock = Mock::start(move |_| answer(200, "", page)).await;
        let listed = s3(&mock, "").list("pins").await;
        assert!(matches!(listed, Err(StoreError::Unreachable(_))), "{page}: {listed:?}");
    }
}
