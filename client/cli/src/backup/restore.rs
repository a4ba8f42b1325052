//! `seawall backup restore`: shows the plan, asks, begins the restore and watches it.
//!
//! What is executed is the history and the cut of the plan that was shown, although newer cuts are written meanwhile. The cluster does the
//! work, so ending the command ends only the watching.

use super::{MomentArguments, patient_admin, text};
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::{confirm, counted};
use crate::status_line::StatusLine;
use crate::views::backup::{Restore, RestoreCancellation, RestoreProgress};
use clap::Args;
use clap::builder::NonEmptyStringValueParser as NonEmpty;
use client_core::admin::Admin;
use client_core::admin::wire::ResourceKind;
use client_core::admin::wire_backup::restore_backup_request::Moment;
use client_core::admin::wire_backup::{self, ConfigChoice, RestoreBackupRequest, TopicChoice};
use client_core::limits::PROGRESS_LINE_MS;
use std::collections::BTreeSet;
use std::io::IsTerminal;
use std::time::{Duration, Instant};
use transport::errln;

const HELP: &str = "\
Without --execute it only prints the plan. Without a choice of topics, groups, users, ACLs, quotas or configs it restores the whole
cluster, which must have no topics. A pattern is a name, or a prefix that ends in *. A restore removes nothing that exists.
It goes on if this command is interrupted. The same command, with the plan's --cut in place of --at, waits for it again.

Examples:
  seawall backup restore --store far --execute
  seawall backup restore --store far --at '10m ago' --topic orders --as orders-old --execute
  seawall backup restore --store far --pin before-upgrade --group billing --acls --configs topic:orders

Exit codes: 0 done, 3 the backup is damaged or the restore is stuck, 4 not in the backup, 6 the cluster is not fit for it, 8 interrupted,
or records were left out because of damage";

/// The options that describe a restore.
const CHOICES: [&str; 18] = [
    "store",
    "history",
    "at",
    "cut",
    "pin",
    "topics",
    "new_names",
    "except",
    "groups",
    "users",
    "acls",
    "quotas",
    "configs",
    "inexact",
    "skip_damaged",
    "keep_records",
    "allow_wider_access",
    "no_wait",
];

#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub struct Arguments {
    /// The store, as named by store.NAME.url in the brokers' configuration
    #[arg(long, required_unless_present = "cancel", value_name = "NAME")]
    store: Option<String>,
    /// The id of a history, or its beginning, if several clusters have written to the store
    #[arg(long, value_parser = NonEmpty::new(), value_name = "ID")]
    history: Option<String>,
    #[command(flatten)]
    moment: MomentArguments,
    /// Restore this topic, with the offsets of its groups; can be repeated
    #[arg(long = "topic", value_parser = NonEmpty::new(), value_delimiter = ',', value_name = "NAME")]
    topics: Vec<String>,
    /// Give the topic another name; one for each --topic, in the same order
    #[arg(long = "as", value_parser = NonEmpty::new(), value_delimiter = ',', value_name = "NAME")]
    new_names: Vec<String>,
    /// Restore the whole cluster without this topic, from a cut that may lack its records; can be repeated
    #[arg(long, value_parser = NonEmpty::new(), value_delimiter = ',', value_name = "NAME")]
    except: Vec<String>,
    /// Restore the offsets of these groups; with --topic, of no others; can be repeated
    #[arg(long = "group", value_parser = NonEmpty::new(), value_name = "PATTERN")]
    groups: Vec<String>,
    /// Restore these users, with their passwords; can be repeated
    #[arg(long, value_parser = NonEmpty::new(), value_delimiter = ',', value_name = "PATTERN")]
    users: Vec<String>,
    /// Restore the ACLs
    #[arg(long)]
    acls: bool,
    /// Restore the quotas
    #[arg(long)]
    quotas: bool,
    /// Restore the configs of cluster, topic:PATTERN, group:PATTERN or broker:ID; can be repeated
    #[arg(long, value_parser = config_choice, value_name = "OF")]
    configs: Vec<ConfigChoice>,
    /// Accept a cut that may tear transactions, or that lacks records
    #[arg(long)]
    inexact: bool,
    /// Leave out records that cannot be read, instead of stopping; transactions may then be torn
    #[arg(long)]
    skip_damaged: bool,
    /// Set retention.ms=-1 on the restored topics, so that old records are not deleted at once
    #[arg(long)]
    keep_records: bool,
    /// Accept that the restored topics have readers whom their originals refuse
    #[arg(long)]
    allow_wider_access: bool,
    /// Carry out the plan
    #[arg(long)]
    execute: bool,
    /// Return once the restore has begun
    #[arg(long, requires = "execute")]
    no_wait: bool,
    /// End the restore that is under way, and delete its topics
    #[arg(long, conflicts_with_all = CHOICES)]
    cancel: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

fn config_choice(text: &str) -> Result<ConfigChoice, String> {
    let (kind, name) = match text.split_once(':').filter(|(_, name)| !name.is_empty()) {
        None if text == "cluster" => (ResourceKind::ResourceCluster, ""),
        Some(("topic", name)) => (ResourceKind::ResourceTopic, name),
        Some(("group", name)) => (ResourceKind::ResourceGroup, name),
        Some(("broker", id)) => (ResourceKind::ResourceBroker, id),
        _ => return Err("allowed: cluster, topic:PATTERN, group:PATTERN or broker:ID".to_owned()),
    };
    Ok(ConfigChoice { kind: kind.into(), name: name.to_owned() })
}

impl Arguments {
    /// The request for the plan.
    fn request(self) -> Result<RestoreBackupRequest, Failure> {
        if !self.new_names.is_empty() && self.new_names.len() != self.topics.len() {
            let (names, topics) = (counted(self.new_names.len(), "name"), counted(self.topics.len(), "topic"));
            let failure = Failure::new(Exit::Usage, format!("--as gives {names} for {topics}"));
            return Err(failure.advise("give each --topic its own --as, which may be the same name"));
        }
        let mut new_names = self.new_names.into_iter();
        let topics =
            self.topics.into_iter().map(|name| TopicChoice { name, new_name: new_names.next().unwrap_or_default() });
        Ok(RestoreBackupRequest {
            store: self.store.unwrap_or_default(),
            history: self.history.unwrap_or_default(),
            moment: self.moment.moment(),
            topics: topics.collect(),
            except_topics: self.except,
            groups: self.groups,
            acls: self.acls,
            users: self.users,
            quotas: self.quotas,
            configs: self.configs,
            inexact: self.inexact,
            skip_damaged: self.skip_damaged,
            keep_records: self.keep_records,
            allow_wider_access: self.allow_wider_access,
            execute: false,
        })
    }
}

/// The request that carries out this plan and no other.
fn execution(request: RestoreBackupRequest, plan: &Restore) -> RestoreBackupRequest {
    let (history, moment) = (plan.history.clone(), Some(Moment::Cut(plan.cut.number)));
    RestoreBackupRequest { history, moment, execute: true, ..request }
}

pub(super) async fn run(arguments: Arguments, context: &Context) -> Result<Exit, Failure> {
    let (execute, yes, no_wait) = (arguments.execute, arguments.yes, arguments.no_wait);
    if arguments.cancel {
        return cancel(yes, context).await;
    }
    let request = arguments.request()?;
    let admin = patient_admin(context)?;
    let plan = Restore::new(&admin.restore_backup(request.clone()).await?, false);
    if plan.topics.iter().any(|topic| request.except_topics.contains(&topic.name)) {
        return Err(Failure::new(Exit::Other, "the broker does not know --except").advise("upgrade the cluster first"));
    }
    if plan.changes_nothing() {
        return context.done(&plan, || format!("{}\nnothing was changed", text::plan(&plan)));
    }
    if !execute {
        return context.done(&plan, || format!("{}\nnothing was changed; --execute does this", text::plan(&plan)));
    }
    confirm(&text::plan(&plan), yes || plan.continued)?;
    let answer = admin.restore_backup(execution(request, &plan)).await?;
    let mut view = Restore::new(&answer, true);
    for warning in view.warnings.iter().filter(|warning| !plan.warnings.contains(warning)) {
        errln!("warning: {warning}");
    }
    if answer.restore_id.is_empty() {
        return context.done(&view, || text::restored(&view));
    }
    if no_wait {
        return context.done(&view, || "the restore has begun; `seawall backup status` shows its progress".to_owned());
    }
    let advice = format!(
        "it goes on by itself; `seawall backup status` shows how far it has come, the same command with --cut {} waits for it \
         again, and `seawall backup restore --cancel` ends it",
        view.cut.number
    );
    let watched = watch(&admin, &answer.restore_id, context.globals.timeout).await;
    let progress = watched.map_err(|failure| failure.after("the restore has begun").advise(advice))?;
    let verdict = verdict(&progress);
    view.progress = Some(progress);
    if verdict.is_ok() || context.out.is_json() {
        context.out.show(&view, || text::restored(&view))?;
    }
    verdict
}

/// What the last progress of a restore means for the command.
fn verdict(progress: &RestoreProgress) -> Result<Exit, Failure> {
    match (progress.state, progress.problems.iter().find(|problem| problem.level == "broken")) {
        ("done", _) if progress.skipped_records == 0 => Ok(Exit::Ok),
        ("done", _) => Ok(Exit::Partial),
        ("running", Some(problem)) => {
            let failure = Failure::new(Exit::ConditionFalse, format!("the restore is stuck: {}", problem.what));
            Err(failure.advise(problem.next.clone()))
        }
        (state, _) => Err(Failure::new(Exit::Other, format!("the restore is {state}"))),
    }
}

/// Shows the progress until the restore has ended or is stuck, `timeout_ms` has passed or the user interrupts.
async fn watch(admin: &Admin, id: &[u8], timeout_ms: Option<u64>) -> Result<RestoreProgress, Failure> {
    let (line, mut printed, mut known) = (StatusLine::new(), Instant::now(), BTreeSet::new());
    let is_logged = !std::io::stderr().is_terminal();
    let report = |progress: &wire_backup::RestoreProgress| {
        let progress = RestoreProgress::from(progress);
        // The text of a problem may change at each poll.
        for problem in progress.problems.iter().filter(|problem| known.insert(problem.kind.clone())) {
            line.clear();
            errln!("warning: {}", problem.what);
        }
        let text = text::progress(&progress);
        line.show(&text);
        if is_logged && printed.elapsed() >= Duration::from_millis(PROGRESS_LINE_MS) {
            printed = Instant::now();
            errln!("{text}");
        }
    };
    let limit = timeout_ms.map_or(Duration::MAX, Duration::from_millis);
    tokio::select! {
        ended = tokio::time::timeout(limit, admin.await_restore(id, report)) => match ended {
            Ok(ended) => Ok(RestoreProgress::from(&ended?)),
            Err(_) => Err(Failure::new(Exit::Unreachable, "it has not ended within --timeout")),
        },
        _ = tokio::signal::ctrl_c() => Err(Failure::new(Exit::Partial, "interrupted")),
    }
}

async fn cancel(yes: bool, context: &Context) -> Result<Exit, Failure> {
    let admin = patient_admin(context)?;
    confirm(
        "This ends the restore and deletes its topics. Configs, users, ACLs and quotas that it has set stay.",
        yes,
    )?;
    let view = RestoreCancellation { deleted_topics: admin.cancel_restore().await?.topics };
    context.done(&view, || format!("restore cancelled; {} deleted", counted(view.deleted_topics.len(), "topic")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;
    use client_core::admin::wire::{BackupProblem, RestoreRecord, RestoreState};
    use client_core::admin::wire_backup::{CutLabel, RestoreBackupResponse};

    #[derive(Debug, Parser)]
    struct Cli {
        #[command(flatten)]
        arguments: Arguments,
    }

    fn request(options: &str) -> Result<RestoreBackupRequest, String> {
        let parsed = Cli::try_parse_from(["restore", "--store", "far"].into_iter().chain(options.split(' ')));
        parsed.map_err(|error| error.to_string())?.arguments.request().map_err(|failure| failure.text)
    }

    #[test]
    fn the_cut_of_the_plan_is_executed_whatever_moment_was_asked_for() {
        let asked = request("--at -10m --topic a --as b --execute").unwrap();
        assert!(!asked.execute, "the plan comes first");
        let cut = Some(CutLabel { number: 7, time_ms: 1 });
        let plan = RestoreBackupResponse { history: vec![0x11; 16].into(), cut, ..Default::default() };
        let executed = execution(asked, &Restore::new(&plan, false));
        assert_eq!((executed.moment, executed.execute), (Some(Moment::Cut(7)), true));
        assert_eq!(executed.history, "11111111-1111-1111-1111-111111111111");
        assert_eq!(executed.topics, [TopicChoice { name: "a".to_owned(), new_name: "b".to_owned() }]);
    }

    #[test]
    fn an_empty_or_unpaired_choice_never_becomes_a_whole_restore() {
        for options in
            ["--topic=", "--group=", "--users=", "--pin=", "--configs topic:", "--as b", "--topic a,c --as b"]
        {
            assert!(request(options).is_err(), "{options}");
        }
    }

    #[test]
    fn only_a_restore_without_losses_succeeds() {
        let exit = |state: RestoreState, skipped_records, is_critical| {
            let restore = Some(RestoreRecord { state: state.into(), skipped_records, ..Default::default() });
            let problems = vec![BackupProblem { is_critical, ..Default::default() }];
            let progress = wire_backup::RestoreProgress { restore, problems, ..Default::default() };
            verdict(&RestoreProgress::from(&progress)).unwrap_or_else(|failure| failure.exit)
        };
        assert_eq!(exit(RestoreState::Done, 0, false), Exit::Ok);
        assert_eq!(exit(RestoreState::Done, 5, false), Exit::Partial);
        assert_eq!(exit(RestoreState::Cancelled, 0, false), Exit::Other);
        assert_eq!(exit(RestoreState::Running, 0, true), Exit::ConditionFalse);
    }
}
