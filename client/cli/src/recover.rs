//! `seawall quorum recover`: asks all reachable nodes for their metadata, shows what can be saved, and prepares the metadata of a new
//! incarnation of the cluster. Every node that answers has to consent to the recovery, so that there cannot be two at a time.

mod copies;
mod successor;
mod verdict;

use super::context::{Context, Globals};
use super::exit::{Exit, Failure};
use super::output::{Output, cells, confirm, facts, table};
use crate::views::recovery::{RecoveryReport, SilentNode, SurvivingNode};
use crate::views::uuid;
use clap::Args;
use client_core::config::{ClientConfig, show_address};
use client_core::limits::{RECOVERY_NODES_MAX, RECOVERY_QUIET_MS, RECOVERY_TIMEOUT_MS};
use client_core::nodes::{Node, Nodes, referrals};
use copies::DiskCopy;
use protocol::error::ErrorCode;
use protocol::metadata::configs::cut_order::LOST_SCHEMAS;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::Endpoint;
use protocol::metadata::recovery::{begin_again, next_incarnation};
use protocol::rpc::convert::endpoint;
use protocol::rpc::pb::recovery::v1::{SurveyRequest, SurveyResponse};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};
use transport::errln;
use uuid::Uuid;
use verdict::{Log, Plan, Refusal, Survivor, decide, may_lose_link, possible_rival, silent_rival, superseded, voters};

pub(super) const HELP: &str = "\
Use this if so many controllers lost their disks that the others cannot elect a leader. Brokers have a copy of the metadata.
  1. Without --execute nothing is changed: the command shows what each node has, and what can be saved. Give the address of any
     broker or controller that is running, and do not restart brokers. For those that have stopped, use --broker-data.
  2. Run it with --execute on the machine of a new controller, with that controller's configuration file and an empty data.dir.
  3. Start that controller. Brokers join it by themselves and keep their records. Then add the other controllers.";

/// Options of `quorum recover`.
#[derive(Debug, Clone, Args)]
pub struct Arguments {
    /// Only show what can be saved (the default)
    #[arg(long)]
    dry_run: bool,
    /// Recover the cluster: create the data directory of its first new controller
    #[arg(long, conflicts_with = "dry_run", requires = "config")]
    pub execute: bool,
    /// Configuration file of the new controller
    #[arg(long, value_name = "FILE", requires = "execute")]
    pub config: Option<PathBuf>,
    /// Override a key of that file; can be repeated
    #[arg(short = 'X', value_name = "KEY=VALUE", requires = "execute")]
    pub overrides: Vec<String>,
    /// Data directory of a broker that has stopped or restarted, or a copy of its file `metadata`; can be repeated
    #[arg(long, value_name = "PATH")]
    broker_data: Vec<PathBuf>,
    /// Go on although newer metadata may be missing: that of silent brokers, or of a newer incarnation
    #[arg(long)]
    force: bool,
    /// Go on although that may overrule a rival incarnation which does not answer
    #[arg(long)]
    overrule: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

/// Why a node of an older release does not answer.
const TOO_OLD: &str = "its release is too old to be asked";

/// What a recovery risks without the metadata of any broker.
const LOST_LINK: &str = "no broker vouches for the metadata, so a whole cluster link may be missing: its topics would take writes \
    without a bound or a fence until the other cluster reaches this one";

/// The nodes that answered, and for the others their address and the error.
#[derive(Default)]
struct Survivors {
    answers: Vec<(Node, SurveyResponse)>,
    silent: Vec<SilentNode>,
    copies: Vec<DiskCopy>,
    /// The addresses of the silent nodes that take connections. Only looked for if there are copies.
    refusing: Vec<String>,
    is_forced: bool,
    overrules: bool,
}

impl Survivors {
    /// Those that answered, and then the copies.
    fn all(&self) -> Vec<Survivor> {
        self.answers.iter().map(survivor).chain(self.copies.iter().map(DiskCopy::survivor)).collect()
    }

    /// The metadata of the one at this position in [`Self::all`].
    async fn image(&self, position: usize) -> Result<MetadataImage, Failure> {
        let Some((source, answer)) = self.answers.get(position) else {
            return Ok(self.copies[position - self.answers.len()].image().clone());
        };
        let image = source.copy_image().await.map_err(|e| Failure::new(Exit::Unreachable, e.message))?;
        if image.batch_no.0 < answer.batch_no {
            return Err(refused(format!("{} sent older metadata than it has reported: try again", name(answer))));
        }
        Ok(image)
    }
}

/// The copies of `--broker-data`, `--force` and `--overrule`.
#[derive(Clone, Copy, Default)]
struct Given<'a> {
    copies: &'a [DiskCopy],
    is_forced: bool,
    overrules: bool,
}

impl Arguments {
    fn given<'a>(&self, copies: &'a [DiskCopy]) -> Given<'a> {
        Given { copies, is_forced: self.force, overrules: self.overrule }
    }
}

async fn takes_connections(address: &str) -> bool {
    let connecting = tokio::net::TcpStream::connect(address);
    matches!(tokio::time::timeout(Duration::from_millis(RECOVERY_TIMEOUT_MS), connecting).await, Ok(Ok(_)))
}

/// Asks the bootstrap nodes and all nodes that they know. If `recovery` is not empty, it also asks for consent to that recovery.
async fn ask_survivors(config: &ClientConfig, given: Given<'_>, recovery: &str) -> Survivors {
    let Given { copies, is_forced, overrules } = given;
    let nodes = Nodes::new(config.connects(), config.connect_timeout_ms().min(RECOVERY_TIMEOUT_MS));
    let mut survivors = Survivors { copies: copies.to_vec(), is_forced, overrules, ..Survivors::default() };
    let mut known: BTreeSet<Endpoint> = config.bootstrap().iter().cloned().collect();
    // A copy must not begin a rival of a cluster that still runs.
    known.extend(copies.iter().flat_map(|copy| copy.image().brokers.iter()).map(|broker| broker.client.clone()));
    let mut next: Vec<Endpoint> = known.iter().cloned().collect();
    let mut unexplained = Vec::new();
    while !next.is_empty() {
        let requests = next.drain(..).map(|address| {
            let node = nodes.node(&address);
            let request = SurveyRequest { recovery: recovery.to_owned() };
            async move {
                let node = node.map_err(|error| (show_address(&address), error))?;
                let answer = node.survey(request, Duration::from_millis(RECOVERY_TIMEOUT_MS)).await;
                answer.map(|answer| (node, answer)).map_err(|error| (show_address(&address), error))
            }
        });
        for outcome in futures_util::future::join_all(requests).await {
            let others = match &outcome {
                Ok((_, answer)) => {
                    answer.others.iter().filter_map(|o| endpoint("others", Some(o.clone())).ok()).collect()
                }
                Err((_, error)) => referrals(error),
            };
            for other in others {
                if known.len() < RECOVERY_NODES_MAX && known.insert(other.clone()) {
                    next.push(other);
                }
            }
            match outcome {
                Ok((node, answer)) => {
                    // A node may have answered before at another of its addresses.
                    let same = |(_, other): &(Node, SurveyResponse)| {
                        (other.controller_id, other.broker_id, &other.directory)
                            == (answer.controller_id, answer.broker_id, &answer.directory)
                    };
                    if !survivors.answers.iter().any(same) {
                        survivors.answers.push((node, answer));
                    }
                }
                Err((address, error)) => {
                    // A broker that says that it has no metadata is no sign of a running cluster.
                    unexplained.extend(
                        (!copies.is_empty() && error.code != ErrorCode::LeaderNotAvailable).then(|| address.clone()),
                    );
                    let too_old = error.code == ErrorCode::InvalidRequest;
                    let why = if too_old { TOO_OLD.to_owned() } else { error.message };
                    survivors.silent.push(SilentNode { address, why });
                }
            }
        }
    }
    let probes = unexplained.into_iter().map(|address| async { takes_connections(&address).await.then_some(address) });
    survivors.refusing = futures_util::future::join_all(probes).await.into_iter().flatten().collect();
    survivors.answers.sort_by_key(|(_, a)| (a.controller_id == 0, a.controller_id, a.broker_id));
    survivors
}

fn name(answer: &SurveyResponse) -> String {
    match answer.controller_id {
        0 => format!("broker {}", answer.broker_id),
        id => format!("controller {id}"),
    }
}

fn survivor((node, answer): &(Node, SurveyResponse)) -> Survivor {
    let directory = |bytes: &[u8]| Uuid::from_slice(bytes).unwrap_or_default();
    let log = (answer.controller_id > 0).then(|| Log {
        voter: (answer.controller_id, directory(&answer.directory)),
        active: answer.active,
        rivals: answer.rivals.iter().map(|rival| rival.incarnation).collect(),
        absentees: answer.absentees.clone(),
        sealed_for: answer.seal.as_ref().map(|seal| seal.lost.clone()),
        last: (answer.last_term, answer.last_index),
        voter_sets: answer
            .voter_sets
            .iter()
            .map(|set| set.voters.iter().map(|v| (v.id, directory(&v.directory))).collect())
            .collect(),
    });
    Survivor {
        name: name(answer),
        address: node.address(),
        incarnation: answer.cluster.as_ref().map_or(0, |c| c.incarnation),
        successor: answer.successor,
        batch_no: answer.batch_no,
        hashes: answer.chain_hashes.clone(),
        complete_ms_ago: u64::try_from(answer.complete_ms_ago).ok(),
        log,
    }
}

struct Assessment {
    nodes: Vec<Survivor>,
    decided: Result<Plan, Refusal>,
    verdict: String,
}

/// What a recovery may cost only with the operator's consent.
struct Risk {
    cost: String,
    advice: &'static str,
    is_accepted: bool,
}

fn risks(nodes: &[Survivor], plan: &Plan, survivors: &Survivors) -> Vec<Risk> {
    let rival = silent_rival(nodes, plan).map(|rival| rival.to_string()).or_else(|| possible_rival(nodes, plan));
    let rival = rival.map(|cost| Risk {
        cost,
        advice: "to give that rival up, add --overrule",
        is_accepted: survivors.overrules,
    });
    let link = may_lose_link(nodes, plan).then(|| Risk {
        cost: LOST_LINK.to_owned(),
        advice: "give the brokers' data with --broker-data, or accept that with --force",
        is_accepted: survivors.is_forced,
    });
    let outdated = superseded(nodes, plan).map(|cost| Risk {
        cost,
        advice: "start a controller of that incarnation, or give its brokers' data with --broker-data; if all its nodes are lost, add --force",
        is_accepted: survivors.is_forced,
    });
    outdated.into_iter().chain(rival).chain(link).collect()
}

/// Assesses the nodes. Fails if they belong to different clusters.
fn assess(survivors: &Survivors) -> Result<Assessment, Failure> {
    let mut clusters: BTreeSet<String> =
        survivors.answers.iter().filter_map(|(_, a)| a.cluster.as_ref()).map(|c| uuid(&c.cluster_id)).collect();
    clusters.extend(survivors.copies.iter().map(|copy| uuid(copy.image().cluster.cluster_id.as_bytes())));
    if clusters.len() > 1 {
        let list = clusters.into_iter().collect::<Vec<_>>().join(", ");
        return Err(Failure::new(Exit::Usage, format!("these nodes belong to different clusters: {list}")));
    }
    let nodes = survivors.all();
    let mut decided = decide(&nodes, RECOVERY_QUIET_MS);
    let old = survivors.silent.iter().find(|node| node.why == TOO_OLD);
    if let (Ok(_), Some(SilentNode { address, .. })) = (&decided, old) {
        decided =
            Err(Refusal::Alive(format!("the node at {address} is of an older release: upgrade or stop it first")));
    }
    let copy =
        decided.as_ref().ok().and_then(|plan| survivors.copies.get(plan.source.checked_sub(survivors.answers.len())?));
    let doubt = copy.filter(|_| !survivors.is_forced).and_then(|copy| copies::doubt(copy, survivors));
    let risks = decided.as_ref().map(|plan| risks(&nodes, plan, survivors)).unwrap_or_default();
    // One option can accept several of these, so they are all named at once.
    let open = risks.iter().filter(|risk| !risk.is_accepted).map(|risk| format!("{}; {}", risk.cost, risk.advice));
    let unaccepted: Vec<_> = doubt.into_iter().chain(open).collect();
    if !unaccepted.is_empty() {
        decided = Err(Refusal::Doubtful(unaccepted.join("; also, ")));
    }
    let verdict = match &decided {
        Ok(plan) => {
            let costs: Vec<&str> = risks.iter().map(|risk| risk.cost.as_str()).collect();
            let accepted =
                if costs.is_empty() { String::new() } else { format!("{}; on this side, ", costs.join("; ")) };
            let source = format!("{accepted}{} has the newest metadata", nodes[plan.source].name);
            match (plan.lossless, plan.complete_ms_ago) {
                (true, _) => format!("{source}; nothing is lost: every majority of the controllers has a survivor"),
                (false, Some(ago)) => format!("{source}; changes confirmed after {} may be missing", at(ago)),
                (false, None) => format!("{source}; changes may be missing, and it is not known since when"),
            }
        }
        Err(Refusal::Alive(why)) => format!("nothing to recover: {why}"),
        Err(Refusal::NoSurvivor) => "no node that answers has metadata: give the address of one that is running, \
            or the data directories of the brokers with --broker-data"
            .to_owned(),
        Err(Refusal::Doubtful(why)) => why.clone(),
        Err(Refusal::Rivals(why)) => format!("there were two recoveries: {why}; stop the nodes of one and empty them"),
    };
    Ok(Assessment { nodes, decided, verdict })
}

/// The time `ms_ago` milliseconds before now, in RFC 3339 with whole seconds.
fn at(ms_ago: u64) -> String {
    let then = SystemTime::now().checked_sub(Duration::from_millis(ms_ago)).unwrap_or(SystemTime::UNIX_EPOCH);
    humantime::format_rfc3339_seconds(then).to_string()
}

fn report(assessment: &Assessment, survivors: &Survivors) -> RecoveryReport {
    let node = |node: &Survivor| {
        let (last_term, last_index) = node.log.as_ref().map(|log| log.last).unzip();
        SurvivingNode {
            node: node.name.clone(),
            address: node.address.clone(),
            incarnation: node.incarnation,
            batch_no: node.batch_no,
            last_term,
            last_index,
            complete_at: node.complete_ms_ago.map(at),
        }
    };
    RecoveryReport {
        recoverable: assessment.decided.is_ok(),
        verdict: assessment.verdict.clone(),
        nodes: assessment.nodes.iter().map(node).collect(),
        silent: survivors.silent.clone(),
    }
}

/// Asks all reachable nodes what can be saved, and changes nothing. Fails if they belong to different clusters.
pub async fn gather(config: &ClientConfig) -> Result<RecoveryReport, Failure> {
    gather_with(config, Given::default()).await
}

async fn gather_with(config: &ClientConfig, given: Given<'_>) -> Result<RecoveryReport, Failure> {
    let survivors = ask_survivors(config, given, "").await;
    Ok(report(&assess(&survivors)?, &survivors))
}

fn show(out: Output, view: &RecoveryReport) -> Result<(), Failure> {
    out.show(view, || {
        let row = |n: &SurvivingNode| {
            let last = n.last_term.zip(n.last_index);
            let log = last.map_or("-".to_owned(), |(term, index)| format!("term {term}, entry {index}"));
            let since = n.complete_at.as_deref().unwrap_or("unknown");
            cells(&[&n.node, &n.address, &n.incarnation, &n.batch_no, &log, &since])
        };
        let head = ["node", "address", "incarnation", "batch", "log ends at", "complete at"];
        let mut text = table(&head, view.nodes.iter().map(row));
        for SilentNode { address, why } in &view.silent {
            text.push_str(&format!("\n{address} did not answer: {why}"));
        }
        format!("{}\n{text}", facts(&[("verdict", view.verdict.clone())]))
    })
}

/// Shows what can be saved, and changes nothing.
pub(super) async fn run(context: &Context, arguments: &Arguments) -> Result<Exit, Failure> {
    let view = gather_with(&context.client_config()?, arguments.given(&copies::read(&arguments.broker_data)?)).await?;
    show(context.out, &view)?;
    if !view.recoverable {
        return Ok(Exit::ConditionFalse);
    }
    errln!("next: `seawall quorum recover --execute --config FILE` on the machine of a new controller");
    Ok(Exit::Ok)
}

/// The warning for a new incarnation that begins with this image, if it has the topic of a schema registry.
pub(super) fn lost_schemas(image: &MetadataImage) -> Option<String> {
    let topics = image.schema_topics().map(|topic| topic.name.as_str()).collect::<Vec<_>>().join(" or ");
    (!topics.is_empty()).then(|| format!("if brokers that are gone have newer records of {topics}, {LOST_SCHEMAS}"))
}

fn refused(text: String) -> Failure {
    Failure::new(Exit::Refused, text)
}

/// Asks all nodes for their consent. A node that consented refuses other recoveries for ten minutes, so they are first asked again
/// whether the recovery is still allowed. `shown` are the nodes of the verdict that the operator has confirmed.
async fn agree(
    ask: impl AsyncFn(&str) -> Survivors,
    shown: &[SurvivingNode],
    recovery: &str,
) -> Result<(Survivors, Plan), Failure> {
    allowed(&ask("").await, shown, recovery)?;
    let survivors = ask(recovery).await;
    let plan = allowed(&survivors, shown, recovery)?;
    if let Some((_, other)) = survivors.answers.iter().find(|(_, a)| a.consented_to != recovery) {
        return Err(refused(format!("{} does not consent to the recovery", name(other))));
    }
    Ok((survivors, plan))
}

/// The plan, unless the state of the nodes or another recovery forbids it, or it may lose more than was shown.
fn allowed(survivors: &Survivors, shown: &[SurvivingNode], recovery: &str) -> Result<Plan, Failure> {
    let Assessment { nodes, decided, verdict } = assess(survivors)?;
    let is_kept = |then: &SurvivingNode| {
        nodes
            .iter()
            .any(|now| now.name == then.node && (now.incarnation, now.batch_no) >= (then.incarnation, then.batch_no))
    };
    if let Some(gone) = shown.iter().find(|then| then.batch_no > 0 && !is_kept(then)) {
        let text =
            format!("{} no longer answers with its metadata, so more may be lost than the verdict says", gone.node);
        return Err(refused(text)
            .advise("run the command again for a new verdict; a broker that has stopped needs --broker-data"));
    }
    let plan = decided.map_err(|_| refused(verdict))?;
    let rival = |a: &SurveyResponse| !a.consented_to.is_empty() && a.consented_to != recovery;
    if let Some((_, other)) = survivors.answers.iter().find(|(_, a)| rival(a)) {
        let text = format!("another recovery is running, by {}: {} consented to it", other.consented_to, name(other));
        return Err(refused(text).advise("wait until it is done; if it was given up, try again in ten minutes"));
    }
    Ok(plan)
}

/// Returns the first metadata of a new incarnation, after the operator has confirmed the recovery and all nodes have consented.
/// `recovery` names the controller that recovers; calling this again with the same name is allowed. Fails without changing anything
/// if the controllers still work, another recovery is running, or no metadata is left.
pub async fn prepare(arguments: &Arguments, globals: Globals, recovery: &str) -> Result<MetadataImage, Failure> {
    Ok(prepare_succession(arguments, globals, recovery).await?.0)
}

/// Like [`prepare`]. Also returns the addresses of the former controllers, which have to be told of the new incarnation.
pub async fn prepare_succession(
    arguments: &Arguments,
    globals: Globals,
    recovery: &str,
) -> Result<(MetadataImage, Vec<Endpoint>), Failure> {
    let context = Context { out: Output::new(globals.output), globals };
    let config = context.client_config()?;
    let copies = copies::read(&arguments.broker_data)?;
    let view = gather_with(&config, arguments.given(&copies)).await?;
    show(context.out, &view)?;
    if !view.recoverable {
        return Err(refused(view.verdict));
    }
    confirm(
        "this begins a new incarnation of the cluster: controllers of the old one can only return with empty directories",
        arguments.yes,
    )?;
    let (survivors, plan) =
        agree(async |name: &str| ask_survivors(&config, arguments.given(&copies), name).await, &view.nodes, recovery)
            .await?;
    let image = survivors.image(plan.source).await?;
    if let Some(warning) = lost_schemas(&image) {
        errln!("warning: {warning}");
    }
    let nodes = survivors.all();
    for Risk { cost, .. } in risks(&nodes, &plan, &survivors).iter().filter(|risk| !view.verdict.contains(&risk.cost)) {
        errln!("warning: the verdict has changed, and your options accept this too: {cost}");
    }
    let incarnation = next_incarnation(image.cluster.incarnation, Uuid::new_v4().as_u64_pair().0);
    let others = survivors.answers.iter().flat_map(|(_, answer)| &answer.others);
    let mut former: BTreeSet<Endpoint> = others.filter_map(|other| Endpoint::try_from(other.clone()).ok()).collect();
    former.retain(|address| image.brokers.iter().all(|broker| broker.client != *address));
    Ok((begin_again(&image, incarnation, voters(&nodes)), former.into_iter().collect()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::ids::TopicId;
    use protocol::metadata::draft::Fold;
    use protocol::metadata::record::{ClusterFormed, Fact, TopicCreated};
    use std::cell::RefCell;

    #[test]
    fn only_a_cluster_with_a_registry_is_warned_of_lost_schemas() {
        let mut image = MetadataImage::default();
        let (cluster_id, metadata_version) = (Uuid::from_u128(2), protocol::metadata::features::METADATA_VERSION_MAX);
        image.fold(&Fact::ClusterFormed(ClusterFormed { cluster_id, incarnation: 1, metadata_version }));
        assert_eq!(lost_schemas(&image), None);
        let (topic, name) = (TopicId(Uuid::from_u128(1)), "_schemas".to_owned());
        image.fold(&Fact::TopicCreated(TopicCreated { topic, name, replication_factor: 1, created_ms: 0 }));
        assert!(lost_schemas(&image).is_some_and(|warning| warning.contains("_schemas, ids of lost schemas")));
    }

    #[test]
    fn a_recovery_is_refused_if_a_node_of_the_confirmed_verdict_is_gone() {
        let shown = SurvivingNode {
            node: "broker 2".to_owned(),
            address: String::new(),
            incarnation: 1,
            batch_no: 12,
            last_term: None,
            last_index: None,
            complete_at: None,
        };
        let outcome = allowed(&Survivors::default(), &[shown], "controller 1");
        assert!(format!("{outcome:?}").contains("broker 2 no longer answers"), "{outcome:?}");
    }

    #[tokio::test]
    async fn consent_is_not_asked_for_if_the_recovery_is_refused() {
        let asked = RefCell::new(Vec::new());
        let ask = async |name: &str| {
            asked.borrow_mut().push(name.to_owned());
            Survivors::default()
        };
        assert!(agree(ask, &[], "controller 1").await.is_err(), "no node answers");
        assert_eq!(*asked.borrow(), [""]);
    }
}
