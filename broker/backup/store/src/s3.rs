//! The requests to S3 that `object_store` lacks: those about versions of objects, and about their locks.
//!
//! Whoever may delete in a versioned bucket can hide a locked object under a delete marker, and create its name again. What the backup
//! wrote is then the first version of that name. A lock is never shortened, and never changes its mode.

use crate::connector::Connector;
use crate::failure::Failure;
use crate::xml::{element, elements, root};
use archive::store::{Entry, Listing};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::{Method, Request};
use md5::{Digest, Md5};
use object_store::aws::{AwsAuthorizer, AwsCredentialProvider};
use object_store::client::HttpRequestBody;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, UNIX_EPOCH};

/// What signatures of version 4 escape in a query, and in a path.
const IN_QUERY: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const IN_PATH: &AsciiSet = &IN_QUERY.remove(b'/');

/// The end of the year 9999, in seconds since 1970: the last time that RFC 3339 can express.
const LAST_SECOND: u64 = 253_402_300_799;

pub(crate) struct S3 {
    /// The address of the bucket.
    pub(crate) base: String,
    pub(crate) region: String,
    pub(crate) credentials: AwsCredentialProvider,
    pub(crate) connector: Connector,
}

/// The first version of each key directly below a prefix, with whole keys as names.
#[derive(Debug, Default)]
pub(crate) struct FirstVersions {
    /// With the id of the version.
    pub(crate) objects: BTreeMap<String, (Entry, String)>,
    folders: BTreeSet<String>,
}

fn unreadable(what: &str) -> Failure {
    Failure::Network(format!("the answer of the store has no valid {what}"))
}

fn time_ms(xml: &str, name: &str) -> Result<u64, Failure> {
    let time = humantime::parse_rfc3339(&element(xml, name)).ok();
    let since = time.and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    since.and_then(|since| u64::try_from(since.as_millis()).ok()).ok_or_else(|| unreadable(name))
}

impl FirstVersions {
    /// Adds a page, which has the versions of a key from the newest to the oldest.
    fn add(&mut self, page: &str) -> Result<(), Failure> {
        if root(page).as_deref() != Some("ListVersionsResult") {
            return Err(unreadable("list of versions"));
        }
        for version in elements(page, "Version") {
            let name = element(version, "Key");
            let size = element(version, "Size").parse().map_err(|_| unreadable("Size"))?;
            let entry = Entry { name: name.clone(), size, created_ms: time_ms(version, "LastModified")? };
            self.objects.insert(name, (entry, element(version, "VersionId")));
        }
        let folders = elements(page, "CommonPrefixes").map(|folder| element(folder, "Prefix"));
        self.folders.extend(folders.map(|folder| folder.trim_end_matches('/').to_owned()));
        Ok(())
    }

    pub(crate) fn into_listing(self) -> Listing {
        let objects = self.objects.into_values().map(|(entry, _)| entry).collect();
        Listing { objects, folders: self.folders.into_iter().collect() }
    }
}

impl S3 {
    pub(crate) async fn first_versions(&self, prefix: &str) -> Result<FirstVersions, Failure> {
        let mut found = FirstVersions::default();
        let (mut key, mut version) = (String::new(), String::new());
        loop {
            let mut query = vec![("versions", ""), ("delimiter", "/"), ("prefix", prefix)];
            let markers = [("key-marker", key.as_str()), ("version-id-marker", version.as_str())];
            query.extend(markers.into_iter().filter(|(_, marker)| !marker.is_empty()));
            let page = self.send(Method::GET, "", &query, String::new()).await?;
            found.add(&page)?;
            if element(&page, "IsTruncated") != "true" {
                return Ok(found);
            }
            let next = (element(&page, "NextKeyMarker"), element(&page, "NextVersionIdMarker"));
            if next.0.is_empty() || (next.0 == key && next.1 == version) {
                return Err(unreadable("NextKeyMarker"));
            }
            (key, version) = next;
        }
    }

    /// An object that has never had a lock gets one in governance mode, because compliance mode cannot be undone.
    pub(crate) async fn lock(&self, key: &str, version: Option<&str>, until_ms: u64) -> Result<(), Failure> {
        let mut query = vec![("retention", "")];
        query.extend(version.map(|version| ("versionId", version)));
        let present = match self.send(Method::GET, key, &query, String::new()).await {
            Err(Failure::Answer(answer)) if answer.code == "NoSuchObjectLockConfiguration" => String::new(),
            other => other?,
        };
        let mode = element(&present, "Mode");
        if !mode.is_empty() && time_ms(&present, "RetainUntilDate")? >= until_ms {
            return Ok(());
        }
        let mode = if mode == "COMPLIANCE" { "COMPLIANCE" } else { "GOVERNANCE" };
        let until = UNIX_EPOCH + Duration::from_secs(until_ms.div_ceil(1000).min(LAST_SECOND));
        let body = format!(
            "<Retention xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><Mode>{mode}</Mode>\
             <RetainUntilDate>{}</RetainUntilDate></Retention>",
            humantime::format_rfc3339_seconds(until)
        );
        self.send(Method::PUT, key, &query, body).await.map(drop)
    }

    async fn send(&self, method: Method, key: &str, query: &[(&str, &str)], body: String) -> Result<String, Failure> {
        let pair = |(name, value): &(&str, &str)| format!("{name}={}", utf8_percent_encode(value, IN_QUERY));
        let query = query.iter().map(pair).collect::<Vec<_>>().join("&");
        let address = format!("{}/{}?{query}", self.base, utf8_percent_encode(key, IN_PATH));
        let mut request = Request::builder().method(method).uri(address);
        if !body.is_empty() {
            // Every store with locks takes this checksum, and older ones take no other.
            request = request.header("content-md5", STANDARD.encode(Md5::digest(body.as_bytes())));
        }
        let mut request = request.body(HttpRequestBody::from(body)).map_err(|error| Failure::within(&error))?;
        let credential = self.credentials.get_credential().await.map_err(|error| Failure::within(&error))?;
        let signed = AwsAuthorizer::new(&credential, "s3", &self.region).try_authorize(&mut request, None);
        signed.map_err(|error| Failure::within(&error))?;
        Ok(String::from_utf8_lossy(self.connector.send(request).await?.body()).into_owned())
    }
}
