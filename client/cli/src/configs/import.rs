//! `seawall config import`: shows what becomes of each property in a Kafka broker's `server.properties`, and sets those
//! that are settings of the cluster, all or none. It prints no value except theirs, since others may be passwords.

use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::{confirm, table};
use crate::text::read_properties;
use clap::Args;
use client_core::admin::wire;
use protocol::metadata::configs::{AUTHORIZATION_KEYS, SUPER_USERS};
use protocol::metadata::properties::{self, KafkaDefault, Outcome, Properties};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::PathBuf;

#[derive(Debug, Args)]
pub struct Arguments {
    /// The server.properties of one of Kafka's brokers
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Leave this property out; can be repeated
    #[arg(long, value_name = "PROPERTY")]
    skip: Vec<String>,
    /// Also take over whether ACLs count and who the super users are. Create the users and the ACLs first
    #[arg(long)]
    with_authorization: bool,
    /// Only show and check what would be set
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

/// A section of the report.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Group {
    Same,
    Renamed,
    HeldBack,
    LeftOut,
    NodeFile,
    NoMeaning,
    Unknown,
    Refused,
}

impl Group {
    /// Its name in JSON, and its heading.
    fn names(self) -> (&'static str, &'static str) {
        match self {
            Self::Same => ("same", "These carry over"),
            Self::Renamed => ("renamed", "These carry over under another name"),
            Self::HeldBack => ("held-back", "These could lock you out, and carry over only with --with-authorization"),
            Self::LeftOut => ("left-out", "These are left out"),
            Self::NodeFile => ("node-file", "These belong in the file of each node"),
            Self::NoMeaning => ("no-meaning", "These have no meaning here"),
            Self::Unknown => ("unknown", "These are not properties of Apache Kafka"),
            Self::Refused => ("refused", "These have values that cannot be used"),
        }
    }
}

/// What becomes of one property.
#[derive(Debug)]
struct Row {
    group: Group,
    property: String,
    /// The setting that it stands for, and the new value.
    setting: Option<(&'static str, String)>,
    note: String,
}

#[derive(Debug)]
struct Plan {
    rows: Vec<Row>,
    /// Kafka's defaults for what the file leaves out, where the cluster has another value.
    defaults: Vec<KafkaDefault>,
    /// The values that the cluster has before the import.
    before: BTreeMap<String, String>,
}

pub(super) async fn run(arguments: &Arguments, context: &Context) -> Result<Exit, Failure> {
    let file = read_properties(&arguments.file).map_err(|error| Failure::new(Exit::Usage, error))?;
    check(&file, arguments)?;
    let (admin, cluster) = (context.admin()?, wire::ResourceKind::ResourceCluster);
    let before = admin.describe_configs(cluster, "").await?.entries;
    let plan = Plan::new(&file, arguments, before.into_iter().map(|entry| (entry.key, entry.value)).collect());
    if !context.out.is_json() {
        context.out.print(&Value::Null, || plan.text())?;
    }
    plan.check(context.globals.user.as_deref())?;
    let (set, mut batch_no) = (plan.set(), None);
    if !set.is_empty() {
        admin.alter_configs(cluster, "", &set, &[], true).await?;
    }
    if !set.is_empty() && !arguments.dry_run {
        confirm(
            "\nThe settings that carry over also apply to existing topics that have no value of their own.",
            arguments.yes,
        )?;
        batch_no = Some(admin.alter_configs(cluster, "", &set, &[], false).await?.batch_no);
    }
    context.done(&plan.json(arguments.dry_run, batch_no), || match (set.len(), arguments.dry_run) {
        (0, _) => "\nnothing carries over, so nothing was changed".to_owned(),
        (count, true) => format!("\n{count} of the cluster's configs could be set; nothing was changed"),
        (count, false) => format!("\n{count} of the cluster's configs set"),
    })
}

/// Refuses a file of another kind, and a misspelt `--skip`.
fn check(file: &Properties, arguments: &Arguments) -> Result<(), Failure> {
    let path = arguments.file.display();
    if properties::translate(file).values().all(|outcome| *outcome == Outcome::Unknown) {
        return Err(Failure::new(Exit::Usage, format!("{path} has no property of a Kafka broker")));
    }
    match arguments.skip.iter().find(|name| !file.contains_key(*name)) {
        Some(name) => Err(Failure::new(Exit::Usage, format!("--skip is {name}, allowed: a property in {path}"))),
        None => Ok(()),
    }
}

impl Row {
    fn skipped(name: &str) -> Self {
        Self { group: Group::LeftOut, property: name.to_owned(), setting: None, note: "--skip".to_owned() }
    }

    fn new(name: &str, outcome: &Outcome, arguments: &Arguments) -> Self {
        let is_held_back = |key: &str| AUTHORIZATION_KEYS.contains(&key) && !arguments.with_authorization;
        let (group, setting) = match outcome {
            Outcome::Sets { key, value } if is_held_back(key) => (Group::HeldBack, Some((*key, value.clone()))),
            Outcome::Sets { key, value } if *key == name => (Group::Same, Some((*key, value.clone()))),
            Outcome::Sets { key, value } => (Group::Renamed, Some((*key, value.clone()))),
            Outcome::Overridden { .. } | Outcome::OfTopics { .. } => (Group::LeftOut, None),
            Outcome::Refused(_) => (Group::Refused, None),
            Outcome::InNodeFile(_) => (Group::NodeFile, None),
            Outcome::NoMeaning(_) => (Group::NoMeaning, None),
            Outcome::Unknown => (Group::Unknown, None),
        };
        // Where a backslash is missing, the rest of a password or a key is read as a name.
        let is_name = name.contains('.') && name.bytes().all(|b| b.is_ascii_alphanumeric() || b"._-".contains(&b));
        let property = if is_name || group != Group::Unknown { name } else { "(hidden: it may be a part of a secret)" };
        let note = match outcome {
            Outcome::InNodeFile(keys) => (*keys).to_owned(),
            Outcome::Unknown => String::new(),
            other => other.reason(),
        };
        Self { group, property: property.to_owned(), setting, note }
    }
}

impl Plan {
    fn new(file: &Properties, arguments: &Arguments, before: BTreeMap<String, String>) -> Self {
        // A property that is skipped overrides no other one.
        let (skipped, kept): (Properties, Properties) =
            file.clone().into_iter().partition(|(name, _)| arguments.skip.contains(name));
        let mut rows: Vec<Row> = skipped.keys().map(|name| Row::skipped(name)).collect();
        rows.extend(properties::translate(&kept).iter().map(|(name, outcome)| Row::new(name, outcome, arguments)));
        let mut defaults = properties::defaults(file);
        defaults.retain(|default| before.get(default.key).is_some_and(|value| *value != default.value));
        Self { rows, defaults, before }
    }

    /// The settings that carry over.
    fn set(&self) -> Vec<(String, String)> {
        let rows = self.rows.iter().filter(|row| matches!(row.group, Group::Same | Group::Renamed));
        rows.filter_map(|row| row.setting.clone()).map(|(key, value)| (key.to_owned(), value)).collect()
    }

    /// Refuses values that cannot be used, and super users among whom the user of this command is missing.
    fn check(&self, user: Option<&str>) -> Result<(), Failure> {
        let refused: Vec<_> =
            self.rows.iter().filter(|row| row.group == Group::Refused).map(|row| &*row.note).collect();
        if !refused.is_empty() {
            let failure = Failure::new(Exit::Usage, format!("nothing was changed: {}", refused.join("; ")));
            return Err(failure.advise("correct the file, or leave a property out with --skip PROPERTY"));
        }
        let (set, Some(user)) = (self.set(), user) else { return Ok(()) };
        let new = set.iter().find(|(key, _)| key == SUPER_USERS).map(|(_, users)| users);
        let users = new.or(self.before.get(SUPER_USERS)).map_or("", String::as_str);
        let stays = users.split(';').any(|name| name.trim().strip_prefix("User:") == Some(user));
        if stays || !set.iter().any(|(key, _)| AUTHORIZATION_KEYS.contains(&key.as_str())) {
            return Ok(());
        }
        let text = format!("nothing was changed: you are User:{user}, and would not be in {SUPER_USERS} ({users})");
        Err(Failure::new(Exit::Refused, text)
            .advise("add yourself to that property, or leave out --with-authorization"))
    }

    fn before(&self, key: &str) -> String {
        self.before.get(key).cloned().unwrap_or_default()
    }

    fn text(&self) -> String {
        let mut groups: BTreeMap<Group, Vec<Vec<String>>> = BTreeMap::new();
        for row in &self.rows {
            let name = row.property.clone();
            groups.entry(row.group).or_default().push(match (&row.setting, row.group) {
                (Some((key, value)), Group::Same) => vec![name, value.clone(), self.before(key)],
                (Some((key, value)), _) => vec![name, (*key).to_owned(), value.clone(), self.before(key)],
                (None, Group::Unknown) => vec![name],
                (None, _) => vec![name, row.note.clone()],
            });
        }
        let section = |(group, rows): (Group, Vec<Vec<String>>)| {
            let head: &[&str] = match group {
                Group::Same => &["property", "new value", "value so far"],
                Group::Renamed | Group::HeldBack => &["property", "name here", "new value", "value so far"],
                Group::NodeFile => &["property", "keys there"],
                Group::Unknown => &["property"],
                Group::LeftOut | Group::NoMeaning | Group::Refused => &["property", "why"],
            };
            format!("{}:\n{}", group.names().1, table(head, rows.into_iter()))
        };
        let mut sections: Vec<String> = groups.into_iter().map(section).collect();
        if !self.defaults.is_empty() {
            let row =
                |d: &KafkaDefault| vec![d.property.to_owned(), d.key.to_owned(), d.value.clone(), self.before(d.key)];
            let rows =
                table(&["property", "name here", "kafka's default", "value here"], self.defaults.iter().map(row));
            let heading = "The file leaves these out, and Kafka's default differs. They stay as they are; `seawall config set` changes them";
            sections.push(format!("{heading}:\n{rows}"));
        }
        sections.join("\n\n")
    }

    fn json(&self, dry_run: bool, batch_no: Option<u64>) -> Value {
        let property = |row: &Row| {
            let (key, value) = row.setting.clone().unzip();
            let (group, before) = (row.group.names().0, key.map(|key| self.before(key)));
            json!({ "property": row.property, "group": group, "key": key, "value": value, "before": before, "note": row.note })
        };
        let default = |d: &KafkaDefault| json!({ "property": d.property, "key": d.key, "kafka": d.value, "here": self.before(d.key) });
        json!({
            "dry_run": dry_run,
            "batch_no": batch_no,
            "set": self.set().into_iter().map(|(key, value)| (key, value.into())).collect::<serde_json::Map<_, _>>(),
            "properties": self.rows.iter().map(property).collect::<Vec<_>>(),
            "different_defaults": self.defaults.iter().map(default).collect::<Vec<_>>(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::metadata::configs::SCHEMA;

    const ACLS: &str = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
        super.users=User:admin\nallow.everyone.if.no.acl.found=true";

    fn plan(text: &str, skip: &[&str], with_authorization: bool) -> Plan {
        let skip = skip.iter().map(|name| (*name).to_owned()).collect();
        let arguments = Arguments { file: "f".into(), skip, with_authorization, dry_run: false, yes: false };
        let before = SCHEMA.iter().map(|definition| (definition.key.to_owned(), definition.default.to_owned()));
        Plan::new(&properties::file::parse(text).expect("valid"), &arguments, before.collect())
    }

    #[test]
    fn authorization_is_imported_only_on_request_and_never_without_the_operator() {
        assert_eq!(plan(ACLS, &[], false).set(), []);
        assert!(plan(ACLS, &[], false).check(Some("ann")).is_ok());
        let wanted = plan(ACLS, &[], true);
        assert_eq!(wanted.set().len(), 3);
        assert!(wanted.check(Some("admin")).is_ok());
        assert!(wanted.check(Some("ann")).is_err_and(|failure| failure.exit == Exit::Refused));
    }

    #[test]
    fn one_bad_value_stops_the_import_unless_it_is_skipped() {
        let text = "num.partitions=many\nlog.retention.hours=-1";
        assert!(
            plan(text, &[], false).check(None).is_err_and(|failure| failure.text.contains("num.partitions is many"))
        );
        let rest = plan(text, &["num.partitions"], false);
        assert!(rest.check(None).is_ok());
        assert_eq!(rest.set(), [("retention.ms".to_owned(), "-1".to_owned())]);
    }

    #[test]
    fn a_skipped_property_leaves_the_setting_to_the_next_one() {
        let rest = plan("log.retention.ms=soon\nlog.retention.hours=-1", &["log.retention.ms"], false);
        assert_eq!(rest.set(), [("retention.ms".to_owned(), "-1".to_owned())]);
    }

    #[test]
    fn defaults_are_shown_where_they_differ_and_the_file_is_silent() {
        let shown: Vec<_> =
            plan("min.insync.replicas=2", &[], false).defaults.iter().map(|default| default.key).collect();
        assert!(shown.contains(&"auto.create.topics.enable") && shown.contains(&"default.replication.factor"));
        assert!(!shown.contains(&"min.insync.replicas") && !shown.contains(&"retention.ms"), "{shown:?}");
    }

    #[test]
    fn passwords_are_never_printed() {
        let text = "ssl.key.password=hunter2\nvendor.token=hunter2\nsasl.jaas.config=Module required\n user_a=\"hunter2\";\nhunter2";
        let plan = plan(text, &[], false);
        let printed = plan.text() + &plan.json(false, None).to_string();
        assert!(printed.contains("ssl.key.password") && !printed.contains("hunter2"), "{printed}");
    }
}
