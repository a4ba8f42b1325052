//! Makes a store of its settings and of the files that they name. It connects to nothing.
//!
//! `object_store` is told which credentials to use, and reads no variables of its own choice. The connector gets the hosts that belong to
//! those credentials, so a fallback to others would fail.

use crate::bucket::Bucket;
use crate::config::{BucketConfig, Credentials, Naming, Place, Secret, SecretSource, Service, StoreConfig};
use crate::connector::{Connector, Origins, origin_of};
use crate::directory::Directory;
use crate::limits::{CONNECT, FILE_BYTES_MAX};
use crate::s3::S3;
use archive::Keys;
use archive::store::Store;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::{ObjectStore, RetryConfig};
use parking_lot::Mutex;
use protocol::error::{ApiError, ErrorCode};
use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;
use transport::https::Dialer;

/// Where virtual machines of all three clouds find their metadata service.
const METADATA_SERVICE: &str = "http://169.254.169.254";

/// A store that is ready for use.
#[derive(Debug, Clone)]
pub struct Opened {
    pub store: Arc<dyn Store>,
    /// None at all, if the store has no key file.
    pub keys: Arc<Keys>,
    /// It has no secret.
    pub url: String,
}

/// Reads the files of a store. It blocks.
pub fn open(config: &StoreConfig) -> Result<Opened, ApiError> {
    Material::read(config)?.open()
}

/// All that a store is made of. While it stays the same, so does the store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Material {
    config: StoreConfig,
    keys: Option<Secret>,
    secret: Secret,
    ca: Option<Secret>,
}

fn unusable(naming: &Naming, key: &str, what: impl std::fmt::Display) -> ApiError {
    let code = if key == "key.file" { ErrorCode::WrongBackupKey } else { ErrorCode::StoreRefused };
    let field = naming.of(key);
    ApiError { field: field.clone(), ..ApiError::new(code, format!("{field}: {what}")) }
}

fn read_file(naming: &Naming, key: &str, path: &Path) -> Result<Secret, ApiError> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
    // What counts in these files is ASCII. An editor may have added a byte order mark, and a comment may be in any code page.
    let text = String::from_utf8_lossy(&bytes);
    let text = text.trim_start_matches('\u{feff}');
    let what = match read {
        Err(error) => format!("cannot be read: {error}"),
        Ok(size) if size as u64 > FILE_BYTES_MAX => format!("has more than {FILE_BYTES_MAX} bytes"),
        Ok(_) if text.contains('\0') => "is in UTF-16, or is not text; save it as UTF-8".to_owned(),
        Ok(_) if text.trim().is_empty() => "is empty".to_owned(),
        Ok(_) if key == "secret.key.file" && text.trim().contains(['\n', '\r']) => {
            "has several lines, and must have only the secret key".to_owned()
        }
        Ok(_) => return Ok(Secret(text.to_owned())),
    };
    Err(unusable(naming, key, format_args!("{} {what}", path.display())))
}

/// The servers that these settings imply.
pub(crate) fn origins(config: &BucketConfig) -> Origins {
    let logins = match (&config.credentials, &config.service) {
        (Credentials::Keys { .. }, _) => vec![],
        (_, Service::Google) => vec!["http://metadata.google.internal".to_owned(), METADATA_SERVICE.to_owned()],
        (Credentials::Instance, _) => vec![METADATA_SERVICE.to_owned()],
        (Credentials::WebIdentity, Service::S3 { region, .. }) => vec![format!("https://sts.{region}.amazonaws.com")],
        (Credentials::WebIdentity, Service::Azure { .. }) => vec!["https://login.microsoftonline.com".to_owned()],
    };
    Origins { store: config.endpoint.parse().map(|address| origin_of(&address)).unwrap_or_default(), logins }
}

/// Callers decide about retries.
fn once() -> RetryConfig {
    RetryConfig { max_retries: 0, ..RetryConfig::default() }
}

impl Material {
    /// It blocks.
    pub(crate) fn read(config: &StoreConfig) -> Result<Self, ApiError> {
        let naming = &config.naming;
        let keys = config.key_file.as_ref().map(|path| read_file(naming, "key.file", path)).transpose()?;
        let mut material = Self { config: config.clone(), keys, secret: Secret::default(), ca: None };
        if let Place::Bucket(bucket) = &config.place {
            material.ca = bucket.ca.as_ref().map(|path| read_file(naming, "tls.ca", path)).transpose()?;
            if let Credentials::Keys { secret, .. } = &bucket.credentials {
                material.secret = match secret {
                    SecretSource::Given(secret) => secret.clone(),
                    SecretSource::File { key, path } => Secret(read_file(naming, key, path)?.0.trim().to_owned()),
                };
            }
        }
        Ok(material)
    }

    /// It blocks.
    pub(crate) fn open(&self) -> Result<Opened, ApiError> {
        let keys = match &self.keys {
            Some(text) => Keys::parse(&text.0).map_err(|error| self.unusable("key.file", error))?,
            None => Keys::none(),
        };
        let store: Arc<dyn Store> = match &self.config.place {
            Place::Directory(root) => Arc::new(Directory::new(root)),
            Place::Bucket(config) => Arc::new(self.bucket(config)?),
        };
        Ok(Opened { store, keys: Arc::new(keys), url: self.config.url.clone() })
    }

    fn unusable(&self, key: &str, what: impl std::fmt::Display) -> ApiError {
        unusable(&self.config.naming, key, what)
    }

    fn variable(&self, name: &str) -> Result<String, ApiError> {
        let missing = |_| self.unusable("credentials", format_args!("web-identity needs the variable {name}"));
        std::env::var(name).map_err(missing)
    }

    fn connector(&self, config: &BucketConfig) -> Result<Connector, ApiError> {
        let dialer = |origin: Option<&String>, ca: Option<&Path>| match origin {
            Some(origin) if origin.starts_with("https:") => {
                Dialer::plain(CONNECT).with_tls(ca).map_err(|error| self.unusable("tls.ca", error))
            }
            _ => Ok(Dialer::plain(CONNECT)),
        };
        let origins = origins(config);
        let to_store = dialer(Some(&origins.store), config.ca.as_deref())?;
        let to_logins = dialer(origins.logins.first(), None)?;
        Ok(Connector::new(origins, to_store, to_logins))
    }

    fn bucket(&self, config: &BucketConfig) -> Result<Bucket, ApiError> {
        let connector = self.connector(config)?;
        let (mut s3, mut first_versions) = (None, None);
        let objects: Box<dyn ObjectStore> = match &config.service {
            Service::S3 { region, is_bucket_in_host, reads_first_versions } => {
                let client = self.amazon(config, region, *is_bucket_in_host, connector.clone())?;
                let base = match is_bucket_in_host {
                    true => config.endpoint.clone(),
                    false => format!("{}/{}", config.endpoint, config.bucket),
                };
                let credentials = Arc::clone(client.credentials());
                s3 = Some(S3 { base, region: region.clone(), credentials, connector });
                first_versions = reads_first_versions.then(Mutex::default);
                Box::new(client)
            }
            Service::Google => self.google(config, connector)?,
            Service::Azure { account } => self.azure(config, account, connector)?,
        };
        Ok(Bucket { url: self.config.url.clone(), prefix: config.prefix.clone(), objects, s3, first_versions })
    }

    fn amazon(
        &self,
        config: &BucketConfig,
        region: &str,
        is_bucket_in_host: bool,
        connector: Connector,
    ) -> Result<AmazonS3, ApiError> {
        let builder = AmazonS3Builder::new()
            .with_http_connector(connector)
            .with_retry(once())
            .with_endpoint(&config.endpoint)
            .with_virtual_hosted_style_request(is_bucket_in_host)
            .with_bucket_name(&config.bucket)
            .with_region(region)
            // A bucket with a default retention refuses uploads without a checksum. The signature needs this hash anyway.
            .with_checksum_algorithm(Checksum::SHA256)
            .with_disable_bulk_delete(true);
        let builder = match &config.credentials {
            Credentials::Keys { id, .. } => builder.with_access_key_id(id).with_secret_access_key(&self.secret.0),
            Credentials::Instance => builder,
            Credentials::WebIdentity => builder
                .with_config(AmazonS3ConfigKey::RoleArn, self.variable("AWS_ROLE_ARN")?)
                .with_config(AmazonS3ConfigKey::WebIdentityTokenFile, self.variable("AWS_WEB_IDENTITY_TOKEN_FILE")?),
        };
        builder.build().map_err(|error| self.unusable("url", error))
    }

    fn google(&self, config: &BucketConfig, connector: Connector) -> Result<Box<dyn ObjectStore>, ApiError> {
        let builder = GoogleCloudStorageBuilder::new()
            .with_http_connector(connector)
            .with_retry(once())
            .with_base_url(&config.endpoint)
            .with_bucket_name(&config.bucket);
        let built = match config.credentials {
            // The parser's error may quote the file.
            Credentials::Keys { .. } => builder.with_service_account_key(&self.secret.0).build().map_err(|_| {
                self.unusable("service.account.file", "it is not the JSON file with the key of a service account")
            }),
            _ => builder.build().map_err(|error| self.unusable("credentials", error)),
        };
        Ok(Box::new(built?))
    }

    fn azure(
        &self,
        config: &BucketConfig,
        account: &str,
        connector: Connector,
    ) -> Result<Box<dyn ObjectStore>, ApiError> {
        let builder = MicrosoftAzureBuilder::new()
            .with_http_connector(connector)
            .with_retry(once())
            .with_endpoint(config.endpoint.clone())
            .with_account(account)
            .with_container_name(&config.bucket);
        let refused = |error: object_store::Error| self.unusable("credentials", error);
        let built = match config.credentials {
            Credentials::Keys { .. } => {
                let builder = builder.with_credential_type("access_key").with_access_key(&self.secret.0);
                builder.build().map_err(|_| self.unusable("secret.key.file", "the key of an account is in Base64"))
            }
            Credentials::Instance => builder.with_credential_type("managed_identity").build().map_err(refused),
            Credentials::WebIdentity => builder
                .with_credential_type("workload_identity")
                .with_client_id(self.variable("AZURE_CLIENT_ID")?)
                .with_tenant_id(self.variable("AZURE_TENANT_ID")?)
                .with_federated_token_file(self.variable("AZURE_FEDERATED_TOKEN_FILE")?)
                .build()
                .map_err(refused),
        };
        Ok(Box::new(built?))
    }
}
