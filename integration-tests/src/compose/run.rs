//! A whole run. The program starts the project and removes it at the end, and runs itself again in the network of the
//! project's client. There it creates a topic, writes to it, causes the losses and judges everything.

use super::losses::{self, administrator, lose, plan};
use super::project::Project;
use super::{Failure, TOPIC, bootstrap, end};
use crate::chaos::history::{self, NOT_WRITTEN, RunHistory};
use crate::chaos::stamp::Stamp;
use crate::chaos::workload::{self, ClientState};
use crate::checker::event::{Op, Phase};
use crate::kit::{Signals, runtime, within_patience_async};
use client::admin::NewTopic;
use client::{Producer, ProducerConfig, ProducerRecord};
use protocol::error::ErrorCode;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Pause after each acknowledged record. The writers only show when writes are interrupted.
const WRITER_PAUSE: Duration = Duration::from_millis(5);

/// Length of a value in bytes.
const VALUE_LEN: usize = 120;

/// The arguments.
#[derive(Debug, Clone, Copy)]
pub struct Options {
    /// Number of losses.
    pub losses: u32,
    /// The longest allowed time without a write to a partition. None: times are not checked.
    pub rto_max: Option<Duration>,
}

/// Starts the project, runs [`inner`] in the network of its client, and removes the project.
///
/// # Errors
/// What was wrong. The ends of the nodes' logs are printed.
pub fn outer(words: &[String]) -> Result<(), Failure> {
    let project = Project::named(&format!("seawall-drill-{}", std::process::id()))?;
    let folder = tempfile::Builder::new().prefix("seawall-drill-").tempdir().map_err(|error| error.to_string())?;
    let outcome = runtime().block_on(supervise(&project, folder.path(), words));
    if outcome.is_err() {
        eprintln!("{}", project.last_lines());
        eprintln!("the history is kept: {}", folder.keep().display());
    }
    let removed = project.remove();
    outcome.and(removed)
}

async fn supervise(project: &Project, folder: &Path, words: &[String]) -> Result<(), Failure> {
    // From here on signals are handled, so that the project gets removed.
    let signals = Signals::listen();
    project.up()?;
    let network = format!("--net=/proc/{}/ns/net", project.pid("client")?);
    let program = std::env::current_exe().map_err(|error| error.to_string())?;
    let mut command = Command::new("nsenter");
    command.args([&network, "--"]).arg(program).args(["inner", project.name()]).arg(folder).args(words);
    let status = signals.supervise(command).await.map_err(|error| format!("nsenter: {error}"))?.ok_or("interrupted")?;
    if status.success() { Ok(()) } else { Err(format!("the run in the client's network: {status}")) }
}

/// The run itself, in the network of the client.
///
/// # Errors
/// What was wrong.
///
/// # Panics
/// When a client panics, or what was written cannot be read.
pub fn inner(project: &str, folder: &Path, options: Options) -> Result<(), Failure> {
    let project = Project::named(project)?;
    let history = RunHistory::begin(&folder.join("run.history"), "dc-loss", 0, history::rules(), &[TOPIC]);
    let shared = Arc::new(ClientState::new(history));
    runtime().block_on(async {
        let admin = administrator()?;
        create_topic(&admin).await?;
        losses::wait_until_whole().await?;
        let producer = Arc::new(producer()?);
        let write = |partition| tokio::spawn(write(shared.clone(), producer.clone(), partition));
        let writers: Vec<_> = (0..TOPIC.partitions).map(write).collect();
        let mut notes = vec![];
        let mut outcome = Ok(());
        for (number, (kind, dc)) in plan(options.losses).into_iter().enumerate() {
            match lose(&project, &shared.history, &admin, kind, dc).await {
                Ok(note) => {
                    eprintln!("{:>2}/{} {note}, {} acknowledged", number + 1, options.losses, shared.acks());
                    notes.push(note);
                }
                Err(why) => {
                    outcome = Err(format!("loss {} ({} of dc{dc}): {why}", number + 1, kind.name()));
                    break;
                }
            }
        }
        shared.history.phase(Phase::Healed);
        shared.stop.store(true, Ordering::Relaxed);
        for writer in writers {
            writer.await.map_err(|error| format!("a writer: {error}"))?;
        }
        outcome?;
        let outages = end::judge(&project, &shared, folder).await?;
        let worst = end::print(&outages, &notes).ok_or("no loss interrupted the writers")?;
        println!("{} losses, no acknowledged record missing, replicas equal", outages.len());
        match options.rto_max {
            Some(max) if worst > max => {
                Err(format!("a partition took no write for {} ms, at most {} ms", worst.as_millis(), max.as_millis()))
            }
            _ => Ok(()),
        }
    })
}

async fn create_topic(admin: &client::admin::Admin) -> Result<(), Failure> {
    let configs = [("min.insync.replicas", "2"), ("min.insync.dcs", "2")];
    let wanted = NewTopic {
        name: TOPIC.topic.to_owned(),
        partitions: TOPIC.partitions,
        replicas: 3,
        configs: configs.map(|(key, value)| (key.to_owned(), value.to_owned())).to_vec(),
    };
    within_patience_async("the topic is created", || async {
        match admin.create_topic(&wanted, false).await {
            Ok(_) => Ok(()),
            // The answer to the first request was lost.
            Err(client::Error::Refused { error, .. }) if error.code == ErrorCode::TopicExists => Ok(()),
            Err(error) => Err(error.to_string()),
        }
    })
    .await
}

/// A producer with default options apart from `linger.ms`.
fn producer() -> Result<Producer, Failure> {
    let config = ProducerConfig::new(&bootstrap()).and_then(|config| config.set("linger.ms", "0"));
    Ok(Producer::new(config.map_err(|error| error.to_string())?))
}

/// Writes to a partition, one record at a time, until the run stops. Every result goes into the history.
async fn write(shared: Arc<ClientState>, producer: Arc<Producer>, partition: u32) {
    let topic: Arc<str> = Arc::from(TOPIC.topic);
    let key = shared.history.key(TOPIC.topic, partition);
    let mut seq = 0;
    while !shared.stopping() {
        let stamp = Stamp { writer: partition + 1, seq };
        seq += 1;
        let of =
            shared.history.recorder.invoke((stamp.writer, 1), Op::Send { key, values: vec![stamp.value()], acks: -1 });
        let value = format!("{:<VALUE_LEN$}", format!("{stamp} "));
        match producer.send(ProducerRecord::new(topic.clone(), value).partition(partition)).await {
            Ok(delivery) => workload::record_outcome(&shared, TOPIC.topic, stamp, of, delivery.await),
            Err(_) => shared.history.recorder.fail((stamp.writer, 1), of, NOT_WRITTEN),
        }
        workload::pause(WRITER_PAUSE).await;
    }
}
