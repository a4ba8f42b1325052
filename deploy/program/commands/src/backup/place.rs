//! Which store and which histories a command works on: those that its options describe, or a store in a broker's configuration.
//!
//! The options become the keys of a store, so they are checked as a broker's are. No option takes a secret, because other users can see
//! the arguments of a process.

use super::failed;
use crate::config;
use crate::limits::BACKUP_FOLDERS_SHOWN;
use archive::Archive;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use client::cli::{Exit, Failure};
use protocol::ids::HistoryId;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use store::config::{Naming, PREFIX, StoreConfig};
use store::{Opened, RealHost};
use transport::errln;

const HEADING: &str = "The store";

const TARGET_HEADING: &str = "The other store";

#[derive(Debug, Args)]
pub(super) struct Source {
    /// The store: file:///DIRECTORY, s3://BUCKET/FOLDER, gs://BUCKET/FOLDER or az://CONTAINER/FOLDER
    #[arg(long, required_unless_present = "store", conflicts_with = "store", value_name = "URL", help_heading = HEADING)]
    from: Option<String>,
    /// The keys that the backup is encrypted with
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    key_file: Option<String>,
    /// The address of a compatible store
    #[arg(long, value_name = "URL", help_heading = HEADING)]
    endpoint: Option<String>,
    /// For S3, the region of the bucket [default: us-east-1]
    #[arg(long, value_name = "NAME", help_heading = HEADING)]
    region: Option<String>,
    /// For Azure, the storage account
    #[arg(long, value_name = "NAME", help_heading = HEADING)]
    account: Option<String>,
    /// The CAs that sign the store's certificate [default: those of the system]
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    ca_file: Option<String>,
    /// Instead of keys: instance or web-identity
    #[arg(long, value_name = "KIND", help_heading = HEADING)]
    credentials: Option<String>,
    /// For S3, the id of the access key
    #[arg(long, value_name = "ID", help_heading = HEADING)]
    access_key_id: Option<String>,
    /// A file with the secret access key of S3, or the account key of Azure
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    secret_key_file: Option<String>,
    /// For GCS, the JSON key of a service account
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    service_account_file: Option<String>,
    /// For S3, read the first version of each object, even under a delete marker
    #[arg(long, help_heading = HEADING)]
    first_versions: bool,
    /// Instead of --from, a store in a broker's configuration; the options above replace its settings
    #[arg(long, value_name = "NAME", help_heading = HEADING)]
    store: Option<String>,
    /// The file with that configuration; SEAWALL_STORE_* variables count too
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    config: Option<PathBuf>,
    /// Only the history whose id begins with this
    #[arg(long, value_parser = NonEmptyStringValueParser::new(), value_name = "ID", help_heading = HEADING)]
    history: Option<String>,
}

#[derive(Debug, Args)]
pub(super) struct Target {
    /// The store to copy to, whose directory or bucket must exist
    #[arg(long, required_unless_present = "to_store", conflicts_with = "to_store", value_name = "URL")]
    #[arg(help_heading = TARGET_HEADING)]
    to: Option<String>,
    /// Instead of --to, a store in the configuration
    #[arg(long, value_name = "NAME", help_heading = TARGET_HEADING)]
    to_store: Option<String>,
    /// Like --endpoint
    #[arg(long, value_name = "URL", help_heading = TARGET_HEADING)]
    to_endpoint: Option<String>,
    /// Like --region
    #[arg(long, value_name = "NAME", help_heading = TARGET_HEADING)]
    to_region: Option<String>,
    /// Like --account
    #[arg(long, value_name = "NAME", help_heading = TARGET_HEADING)]
    to_account: Option<String>,
    /// Like --ca-file
    #[arg(long, value_name = "FILE", help_heading = TARGET_HEADING)]
    to_ca_file: Option<String>,
    /// Like --credentials
    #[arg(long, value_name = "KIND", help_heading = TARGET_HEADING)]
    to_credentials: Option<String>,
    /// Like --access-key-id
    #[arg(long, value_name = "ID", help_heading = TARGET_HEADING)]
    to_access_key_id: Option<String>,
    /// Like --secret-key-file
    #[arg(long, value_name = "FILE", help_heading = TARGET_HEADING)]
    to_secret_key_file: Option<String>,
    /// Like --service-account-file
    #[arg(long, value_name = "FILE", help_heading = TARGET_HEADING)]
    to_service_account_file: Option<String>,
}

type Values = BTreeMap<String, String>;

/// The keys that say how to log in. Options replace all of them or none.
const LOGIN_KEYS: [&str; 5] = ["credentials", "access.key.id", "secret.key", "secret.key.file", "service.account.file"];

fn given(options: &[(&str, &Option<String>)]) -> Values {
    options.iter().filter_map(|(key, value)| Some(((*key).to_owned(), (*value).clone()?))).collect()
}

fn usage(error: impl ToString) -> Failure {
    Failure::new(Exit::Usage, error.to_string())
}

impl Source {
    /// The settings of a store: `options` over those of the store with this name, if one is given.
    fn settings(&self, name: Option<&str>, options: Values, is_target: bool) -> Result<(Naming, Values), Failure> {
        let Some(name) = name else { return Ok((Naming::Flags { is_target }, options)) };
        let front = format!("{PREFIX}{name}.");
        let all = config::load(self.config.as_deref(), &[]).map_err(usage)?.values;
        let mut values: Values =
            all.into_iter().filter_map(|(key, value)| Some((key.strip_prefix(&front)?.to_owned(), value))).collect();
        if values.is_empty() {
            let failure = Failure::new(Exit::NotFound, format!("the configuration has no {front}url"));
            return Err(failure.advise("name a broker's file with --config, or give the store's URL instead"));
        }
        if LOGIN_KEYS.iter().any(|key| options.contains_key(*key)) {
            values.retain(|key, _| !LOGIN_KEYS.contains(&key.as_str()));
        }
        values.extend(options);
        Ok((Naming::Store(name.to_owned()), values))
    }

    fn own_settings(&self) -> Result<(Naming, Values), Failure> {
        let options = given(&[
            ("url", &self.from),
            ("key.file", &self.key_file),
            ("endpoint", &self.endpoint),
            ("region", &self.region),
            ("account", &self.account),
            ("tls.ca", &self.ca_file),
            ("credentials", &self.credentials),
            ("access.key.id", &self.access_key_id),
            ("secret.key.file", &self.secret_key_file),
            ("service.account.file", &self.service_account_file),
            ("first.versions", &self.first_versions.then(|| "true".to_owned())),
        ]);
        self.settings(self.store.as_deref(), options, false)
    }

    pub(super) fn open(&self) -> Result<Opened, Failure> {
        open(self.own_settings()?)
    }

    /// Among first versions, nothing that was deleted is gone, so a deletion could not see its own effect.
    pub(super) fn open_to_delete(&self) -> Result<Opened, Failure> {
        let settings = self.own_settings()?;
        if settings.1.get("first.versions").is_some_and(|value| value == "true") {
            return Err(usage("this command does not work on first versions"));
        }
        open(settings)
    }

    pub(super) fn open_target(&self, target: &Target) -> Result<Opened, Failure> {
        let options = given(&[
            ("url", &target.to),
            ("endpoint", &target.to_endpoint),
            ("region", &target.to_region),
            ("account", &target.to_account),
            ("tls.ca", &target.to_ca_file),
            ("credentials", &target.to_credentials),
            ("access.key.id", &target.to_access_key_id),
            ("secret.key.file", &target.to_secret_key_file),
            ("service.account.file", &target.to_service_account_file),
        ]);
        open(self.settings(target.to_store.as_deref(), options, true)?)
    }

    /// The histories to work on. There is at least one, so that a wrong URL never passes for a sound backup.
    pub(super) async fn histories(&self, opened: &Opened) -> Result<Vec<HistoryId>, Failure> {
        let all = archive::histories(&*opened.store).await.map_err(failed)?;
        if all.is_empty() {
            let folders = opened.store.list("").await.map(|listing| listing.folders).unwrap_or_default();
            let advice = (!folders.is_empty()).then(|| {
                let shown = &folders[..folders.len().min(BACKUP_FOLDERS_SHOWN)];
                format!("it may be in one of the folders there, such as {shown:?}")
            });
            return Err(Failure { advice, ..Failure::new(Exit::NotFound, format!("{} holds no backup", opened.url)) });
        }
        let Some(front) = &self.history else { return Ok(all) };
        let fitting: Vec<HistoryId> = all.iter().copied().filter(|id| id.to_string().starts_with(front)).collect();
        if fitting.len() == 1 {
            return Ok(fitting);
        }
        let exit = if fitting.is_empty() { Exit::NotFound } else { Exit::Usage };
        Err(Failure::new(exit, format!("--history is {front}, allowed: the beginning of only one of {}", listed(&all))))
    }
}

fn open((naming, values): (Naming, Values)) -> Result<Opened, Failure> {
    store::open(&StoreConfig::new(naming, values).map_err(usage)?).map_err(|error| usage(error.message))
}

pub(super) fn listed(histories: &[HistoryId]) -> String {
    histories.iter().map(HistoryId::to_string).collect::<Vec<_>>().join(", ")
}

pub(super) async fn history(opened: &Opened, id: HistoryId) -> Result<Archive, Failure> {
    Archive::open(Arc::clone(&opened.store), Arc::clone(&opened.keys), Arc::new(RealHost), id).await.map_err(failed)
}

/// What a command has found in one history.
pub(super) struct Finding {
    pub(super) json: Value,
    pub(super) text: String,
    pub(super) exit: Exit,
}

/// What a command has found in each history. One that fails, such as one with another key, does not hide the others.
#[derive(Default)]
pub(super) struct Findings {
    json: Vec<Value>,
    text: Vec<String>,
    exit: Option<Exit>,
}

impl Findings {
    pub(super) fn add(&mut self, id: HistoryId, outcome: Result<Finding, Failure>) {
        let Finding { mut json, text, exit } = outcome.unwrap_or_else(|failure| {
            errln!("error: history {id}: {}", failure.text);
            Finding { json: json!({ "error": failure.text }), text: String::new(), exit: failure.exit }
        });
        json["history"] = id.to_string().into();
        self.json.push(json);
        self.text.extend((!text.is_empty()).then(|| format!("history {id}\n{}\n", text.trim_end())));
        self.exit = self.exit.or(Some(exit).filter(|exit| *exit != Exit::Ok));
    }

    /// The first exit code that is not 0.
    pub(super) fn exit(&self) -> Exit {
        self.exit.unwrap_or(Exit::Ok)
    }

    pub(super) fn text(&self) -> String {
        self.text.join("\n")
    }

    pub(super) fn json(&self, opened: &Opened) -> Value {
        json!({ "url": opened.url, "histories": self.json })
    }
}
