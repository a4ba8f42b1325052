//! The operator's requests for restores. A request for single topics has to get the cut that it names, or a refusal that has a cause.

use super::brokers::Broker;
use super::cluster::Backed;
use super::operator::STORE;
use super::plan::SINGLE;
use super::tasks::Port;
use super::variations::Variation;
use crate::clock::wall;
use crate::laws::{Law, holds};
use crate::plan::{EVENTS, INPUT, LEDGER, LOOSE, TABLE};
use crate::sometimes::Sometimes;
use archive::{Topics, Wanted};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use protocol::error::{ApiError, ErrorCode, Next};
use protocol::ids::{BrokerId, Millis};
use protocol::metadata::configs::AUTHORIZATION;
use protocol::metadata::image::MetadataImage;
use protocol::rpc::commands::{AdminCommand, AdminOutcome};
use protocol::rpc::pb::archivist::v1::{BrokerRequest, BrokerResponse};
use protocol::rpc::pb::backup::v1::restore_backup_request::Moment;
use protocol::rpc::pb::backup::v1::{RestoreBackupRequest, TopicChoice};
use restore::Asker;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The number of the cut that a restore has taken.
type Outcome = Result<u64, ApiError>;

/// How things stood when a request was sent.
struct Sent {
    wanted: Wanted,
    /// The cut that it would have got from a store without faults.
    usable: Option<u64>,
    /// Its broker's image.
    image: Arc<MetadataImage>,
    to: BrokerId,
    at: Millis,
    lacks_key: bool,
}

impl Backed {
    /// Has some broker plan and begin a restore under new names.
    fn request_restore(&mut self, number: u64) -> Option<(Sent, BoxFuture<'static, Option<Outcome>>)> {
        let (newest, is_varied) = (self.laws.cuts.newest()?.head().number, self.plan.has(Variation::Restores));
        let is_due = self.world.faults && (is_varied || self.image().backup.running_restore().is_none());
        let who = self.any_broker().filter(|_| is_due)?;
        let broker = self.duties.get(&who.id)?.broker.clone();
        let choices: [&[&str]; 6] =
            [&[INPUT, LEDGER], &[INPUT, LEDGER, TABLE], &[TABLE], &[EVENTS], &[LOOSE], &[SINGLE]];
        let choice = |name: &&str| TopicChoice { name: (*name).to_owned(), new_name: format!("{name}-{number}") };
        let earlier = Moment::Cut(newest.saturating_sub(self.rng.below(8)).max(1));
        let request = RestoreBackupRequest {
            store: STORE.to_owned(),
            moment: if is_varied { Some(self.time_or_pin()) } else { self.rng.chance(60).then_some(earlier) },
            topics: self.rng.one_of(&choices).iter().map(choice).collect(),
            execute: true,
            ..Default::default()
        };
        let wanted = wanted(&request);
        let sent = Sent {
            usable: self.laws.cuts.usable(&wanted),
            wanted,
            image: self.process(who)?.shard().image().clone(),
            to: who.id,
            at: self.world.now,
            lacks_key: self.plan.has(Variation::NewKey) && !self.operator.has_new_key.contains(&who.id),
        };
        Some((sent, self.send_restore(broker, request)))
    }

    fn time_or_pin(&mut self) -> Moment {
        let pins: Vec<_> = self.laws.cuts.pins.keys().cloned().collect();
        match self.rng.shuffled(&pins).pop().filter(|_| self.rng.chance(50)) {
            Some(pin) => Moment::Pin(pin),
            None => Moment::AtMs(wall(self.world.now).unsigned_abs() - self.rng.below(6_000)),
        }
    }

    /// The result is ready when the broker has answered. None: it has died.
    pub(super) fn send_restore(
        &mut self,
        broker: Broker,
        request: RestoreBackupRequest,
    ) -> BoxFuture<'static, Option<Outcome>> {
        let (asker, (reply, ended)) =
            (Asker::anonymous(wall(self.world.now).unsigned_abs()), tokio::sync::oneshot::channel());
        self.operator.restores_planned += 1;
        // A link's operators change the ACLs at random, and switch authorization off.
        let request =
            RestoreBackupRequest { allow_wider_access: self.world.plan.configs.contains_key(AUTHORIZATION), ..request };
        self.tasks.spawn(&broker.port.clone(), async move {
            let outcome = begin_restore(&broker, &asker, &request).await;
            let text = format!("{request:?} has led to {outcome:?}");
            broker.port.with(move |run| run.note(format_args!("{text}"))).await;
            reply.send(outcome).ok();
        });
        ended.map(Result::ok).boxed()
    }

    fn judge_answer(&mut self, sent: &Sent, outcome: &Outcome) -> Result<(), String> {
        let names =
            |id: BrokerId| outcome.as_ref().is_err_and(|error| error.message.starts_with(&format!("broker {id} ")));
        let has_happened = |times: &BTreeMap<Option<BrokerId>, Millis>| {
            times.iter().any(|(client, at)| *at >= sent.at && client.is_some_and(|id| id == sent.to || names(id)))
        };
        let was_misled = has_happened(&self.bucket.misled_at);
        let is_right = match outcome {
            Ok(cut) => self.laws.is_wanted(*cut, &sent.wanted) && (was_misled || Some(*cut) >= sent.usable),
            Err(error) => match error.code {
                ErrorCode::NotInBackup | ErrorCode::BackupDamaged => {
                    was_misled
                        || sent.usable.is_none_or(|cut| self.laws.cuts.has_expired(cut))
                        || self.laws.cuts.usable(&sent.wanted).is_none()
                }
                ErrorCode::WrongBackupState => {
                    self.laws.tally.sometimes(Sometimes::SecondRestoreRefused);
                    sent.image.backup.running_restore().is_some()
                        || sent.image.backup.restore != self.image().backup.restore
                }
                ErrorCode::InvalidReplication => self.laws.has_lacked_broker_since(&sent.image),
                ErrorCode::WrongBackupKey => sent.lacks_key && !self.operator.has_new_key.is_empty(),
                ErrorCode::StoreUnreachable => has_happened(&self.bucket.failed_at),
                code => code.next() != Next::GiveUp && self.laws.troubles.any_since(sent.at),
            },
        };
        let what = || format!("a restore of {:?} leads to {outcome:?}; usable was cut {:?}", sent.wanted, sent.usable);
        holds(Law::RestoredTopicEqualsItsCut, is_right, what)
    }

    pub(super) fn cancel_restore(&mut self) -> Option<()> {
        let who = self.any_broker().filter(|_| self.world.faults || self.laws.has_restore_lost_its_cut(&self.world))?;
        let broker = self.duties.get(&who.id)?.broker.clone();
        self.tasks.spawn(&broker.port.clone(), async move {
            let image = broker.image().await;
            let Some(running) = image.backup.running_restore() else { return };
            let cluster = Asked { broker: broker.clone(), image: Mutex::new(image.clone()) };
            let outcome = restore::cancel(&cluster, &image, running.id).await;
            broker.port.with(move |run| run.note(format_args!("cancelling has led to {outcome:?}"))).await;
        });
        Some(())
    }

    /// Kills a leader of the restore that is under way.
    pub(super) fn disturb_restore(&mut self) {
        let topics = self.image().backup.restoring.keys().filter_map(|id| self.image().topics.get(*id));
        let leaders: Vec<_> = topics.flat_map(|topic| topic.partitions.iter()).filter_map(|it| it.leader).collect();
        if !leaders.is_empty() {
            let leader = *self.rng.one_of(&leaders);
            self.keep_down(leader, 0);
        }
    }
}

fn wanted(request: &RestoreBackupRequest) -> Wanted {
    let moment = match request.moment.clone() {
        Some(Moment::AtMs(ms)) => archive::Moment::Time(ms),
        Some(Moment::Cut(cut)) => archive::Moment::Cut(cut),
        Some(Moment::Pin(name)) => archive::Moment::Pin(name),
        None => archive::Moment::Latest,
    };
    let topics = Topics::Named(request.topics.iter().map(|choice| choice.name.clone()).collect());
    Wanted { moment, topics, groups: true, inexact: false }
}

pub(super) async fn restore_some(port: Port, count: u64) {
    for number in 0..count {
        port.rest(if number == 0 { 6_000 } else { 1_000 }, 14_000).await;
        let Some(is_varied) = restore_one(&port, number).await else { continue };
        if is_varied && port.chance(50) {
            restore_one(&port, count + number).await;
        }
        if port.chance(60) {
            port.rest(0, 500).await;
            port.with(Backed::disturb_restore).await;
        }
        if is_varied && port.chance(40) {
            port.rest(0, 800).await;
            port.with(Backed::cancel_restore).await;
        }
    }
}

/// Returns whether the plan varies its restores. None: nothing was asked.
async fn restore_one(port: &Port, number: u64) -> Option<bool> {
    let (sent, ended) = port.with(move |run| run.request_restore(number)).await?;
    let outcome = ended.await;
    let judged = port.with(move |run| {
        run.operator.restores_planned -= 1;
        let verdict = outcome.map_or(Ok(()), |outcome| run.judge_answer(&sent, &outcome));
        run.check(verdict);
        run.plan.has(Variation::Restores)
    });
    Some(judged.await)
}

/// Like a real broker, it plans only from the newest metadata.
async fn begin_restore(broker: &Broker, asker: &Asker, request: &RestoreBackupRequest) -> Outcome {
    let cluster = Asked { broker: broker.clone(), image: Mutex::new(broker.newest_image().await?) };
    let response = restore::plan(&broker.source(), &cluster, asker, request).await?.execute(&cluster).await?;
    Ok(response.cut.map_or(0, |cut| cut.number))
}

/// The cluster, as the broker that plans a restore sees it.
struct Asked {
    broker: Broker,
    image: Mutex<Arc<MetadataImage>>,
}

impl restore::Cluster for Asked {
    fn image(&self) -> Arc<MetadataImage> {
        self.image.lock().clone()
    }

    fn command(&self, command: AdminCommand) -> BoxFuture<'_, Result<AdminOutcome, ApiError>> {
        Box::pin(async move {
            let outcome = self.broker.command(command).await;
            let image = self.broker.newest_image().await?;
            *self.image.lock() = image;
            outcome
        })
    }

    fn ask_broker(&self, to: BrokerId, request: BrokerRequest) -> BoxFuture<'_, Result<BrokerResponse, ApiError>> {
        self.broker.ask(to, request).boxed()
    }

    fn expect_super_user(&self, _: &str) -> Result<(), ApiError> {
        Ok(())
    }
}
