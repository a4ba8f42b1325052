//! `seawall config import`: shows what becomes of each property in a Kafka broker's `server.properties`, and sets those
//! that are settings of the cluster, all or none. It prints no value except theirs, since others may be passwords.

use super::deletion::{self, Change};
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::{confirm, print_text, table};
use crate::text::read_properties;
use crate::views::config_import::{Category, ConfigImport, DifferentDefault, ImportOptions};
use clap::Args;
use client_core::admin::wire;
use protocol::metadata::configs::{AUTHORIZATION_KEYS, SUPER_USERS};
use protocol::metadata::properties::{self, Outcome, Properties};
use std::collections::BTreeMap;
use std::path::PathBuf;
use transport::errln;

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

pub(super) async fn run(arguments: &Arguments, context: &Context) -> Result<Exit, Failure> {
    let file = read_properties(&arguments.file).map_err(|error| Failure::new(Exit::Usage, error))?;
    check_file(&file, arguments)?;
    let (admin, cluster) = (context.admin()?, wire::ResourceKind::ResourceCluster);
    let Arguments { with_authorization, dry_run, yes, .. } = *arguments;
    let options = ImportOptions { skip: arguments.skip.clone(), with_authorization, dry_run };
    let mut view = ConfigImport::gather(&admin, &file, &options).await?;
    if !context.out.is_json() {
        print_text(&text(&view))?;
    }
    check_plan(&view, context.globals.user.as_deref())?;
    if !view.set.is_empty() {
        let (_, deletes) = Change { kind: cluster, name: "", set: &view.set, unset: &[] }.preview(&admin).await?;
        deletes.iter().for_each(|deletes| errln!("\n{}", deletion::text(deletes)));
    }
    if !view.set.is_empty() && !dry_run {
        confirm("\nThe settings that carry over also apply to existing topics that have no value of their own.", yes)?;
        view.batch_no = Some(admin.alter_configs(cluster, "", &view.set, &[], false).await?.batch_no);
    }
    context.done(&view, || match (view.set.len(), dry_run) {
        (0, _) => "\nnothing carries over, so nothing was changed".to_owned(),
        (count, true) => format!("\n{count} of the cluster's configs could be set; nothing was changed"),
        (count, false) => format!("\n{count} of the cluster's configs set"),
    })
}

/// Refuses a file of another kind, and a misspelt `--skip`.
fn check_file(file: &Properties, arguments: &Arguments) -> Result<(), Failure> {
    let path = arguments.file.display();
    if properties::translate(file).values().all(|outcome| *outcome == Outcome::Unknown) {
        return Err(Failure::new(Exit::Usage, format!("{path} has no property of a Kafka broker")));
    }
    match arguments.skip.iter().find(|name| !file.contains_key(*name)) {
        Some(name) => Err(Failure::new(Exit::Usage, format!("--skip is {name}, allowed: a property in {path}"))),
        None => Ok(()),
    }
}

/// Refuses values that cannot be used, and changes of authorization after which `user` would not be a super user.
fn check_plan(view: &ConfigImport, user: Option<&str>) -> Result<(), Failure> {
    let refused = view.properties.iter().filter(|row| row.group == Category::Refused);
    let refused: Vec<&str> = refused.map(|row| row.note.as_str()).collect();
    if !refused.is_empty() {
        let failure = Failure::new(Exit::Usage, format!("nothing was changed: {}", refused.join("; ")));
        return Err(failure.advise("correct the file, or leave a property out with --skip PROPERTY"));
    }
    let Some(user) = user else { return Ok(()) };
    let new = view.set.iter().find(|(key, _)| key == SUPER_USERS).map(|(_, users)| users);
    let users = new.or(view.before.get(SUPER_USERS)).map_or("", String::as_str);
    let stays = users.split(';').any(|name| name.trim().strip_prefix("User:") == Some(user));
    if stays || !view.set.iter().any(|(key, _)| AUTHORIZATION_KEYS.contains(&key.as_str())) {
        return Ok(());
    }
    let text = format!("nothing was changed: you are User:{user}, and would not be in {SUPER_USERS} ({users})");
    Err(Failure::new(Exit::Refused, text).advise("add yourself to that property, or leave out --with-authorization"))
}

/// The heading of a category's section, and the columns of its table.
fn section(category: Category) -> (&'static str, &'static [&'static str]) {
    const RENAMED: &[&str] = &["property", "name here", "new value", "value so far"];
    const WHY: &[&str] = &["property", "why"];
    match category {
        Category::Same => ("These carry over", &["property", "new value", "value so far"]),
        Category::Renamed => ("These carry over under another name", RENAMED),
        Category::HeldBack => ("These could lock you out, and carry over only with --with-authorization", RENAMED),
        Category::LeftOut => ("These are left out", WHY),
        Category::NodeFile => ("These belong in the file of each node", &["property", "keys there"]),
        Category::NoMeaning => ("These have no meaning here", WHY),
        Category::Unknown => ("These are not properties of Apache Kafka", &["property"]),
        Category::Refused => ("These have values that cannot be used", WHY),
    }
}

fn text(view: &ConfigImport) -> String {
    let mut categories: BTreeMap<Category, Vec<Vec<String>>> = BTreeMap::new();
    for row in &view.properties {
        let name = row.property.clone();
        let (value, before) = (row.value.clone().unwrap_or_default(), row.before.clone().unwrap_or_default());
        categories.entry(row.group).or_default().push(match (row.key, row.group) {
            (Some(_), Category::Same) => vec![name, value, before],
            (Some(key), _) => vec![name, key.to_owned(), value, before],
            (None, Category::Unknown) => vec![name],
            (None, _) => vec![name, row.note.clone()],
        });
    }
    let mut sections = Vec::new();
    for (category, rows) in categories {
        let (heading, columns) = section(category);
        sections.push(format!("{heading}:\n{}", table(columns, rows.into_iter())));
    }
    if !view.different_defaults.is_empty() {
        let row = |d: &DifferentDefault| vec![d.property.to_owned(), d.key.to_owned(), d.kafka.clone(), d.here.clone()];
        let columns = ["property", "name here", "kafka's default", "value here"];
        let heading = "The file leaves these out, and Kafka's default differs. They stay as they are; `seawall config set` changes them";
        sections.push(format!("{heading}:\n{}", table(&columns, view.different_defaults.iter().map(row))));
    }
    sections.join("\n\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::metadata::configs::SCHEMA;

    const ACLS: &str = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
        super.users=User:admin\nallow.everyone.if.no.acl.found=true";

    fn plan(text: &str, skip: &[&str], with_authorization: bool) -> ConfigImport {
        let skip = skip.iter().map(|name| (*name).to_owned()).collect();
        let options = ImportOptions { skip, with_authorization, dry_run: false };
        let before = SCHEMA.iter().map(|definition| (definition.key.to_owned(), definition.default.to_owned()));
        ConfigImport::new(&properties::file::parse(text).expect("valid"), &options, before.collect())
    }

    #[test]
    fn authorization_is_imported_only_on_request_and_never_without_the_operator() {
        assert_eq!(plan(ACLS, &[], false).set, []);
        assert!(check_plan(&plan(ACLS, &[], false), Some("ann")).is_ok());
        let wanted = plan(ACLS, &[], true);
        assert_eq!(wanted.set.len(), 3);
        assert!(check_plan(&wanted, Some("admin")).is_ok());
        assert!(check_plan(&wanted, Some("ann")).is_err_and(|failure| failure.exit == Exit::Refused));
    }

    #[test]
    fn one_bad_value_stops_the_import_unless_it_is_skipped() {
        let text = "num.partitions=many\nlog.retention.hours=-1";
        assert!(
            check_plan(&plan(text, &[], false), None)
                .is_err_and(|failure| failure.text.contains("num.partitions is many"))
        );
        let rest = plan(text, &["num.partitions"], false);
        assert!(check_plan(&rest, None).is_ok());
        assert_eq!(rest.set, [("retention.ms".to_owned(), "-1".to_owned())]);
    }

    #[test]
    fn a_skipped_property_leaves_the_setting_to_the_next_one() {
        let rest = plan("log.retention.ms=soon\nlog.retention.hours=-1", &["log.retention.ms"], false);
        assert_eq!(rest.set, [("retention.ms".to_owned(), "-1".to_owned())]);
    }

    #[test]
    fn defaults_are_shown_where_they_differ_and_the_file_is_silent() {
        let shown: Vec<_> =
            plan("min.insync.replicas=2", &[], false).different_defaults.iter().map(|default| default.key).collect();
        assert!(shown.contains(&"auto.create.topics.enable") && shown.contains(&"default.replication.factor"));
        assert!(!shown.contains(&"min.insync.replicas") && !shown.contains(&"retention.ms"), "{shown:?}");
    }

    #[test]
    fn passwords_are_never_printed() {
        let text = "ssl.key.password=hunter2\nvendor.token=hunter2\nsasl.jaas.config=Module required\n user_a=\"hunter2\";\nhunter2";
        let plan = plan(text, &[], false);
        let printed = super::text(&plan) + &crate::views::to_json(&plan).to_string();
        assert!(printed.contains("ssl.key.password") && !printed.contains("hunter2"), "{printed}");
    }
}
