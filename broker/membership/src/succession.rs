//! What a broker does about recoveries of its cluster. It takes the announcements of a newer incarnation, and remembers where the
//! controllers of that one are, because its own setting `controllers` may name none of them. It also watches the records that it had to
//! set aside.

use log::data_dir::DataDir;
use log::{Damage, LogError, StateFile};
use parking_lot::Mutex;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::TopicPartition;
use protocol::metadata::record::Endpoint;
use protocol::metadata::recovery::follows;
use protocol::rpc::pb::common::v1::{LogNotice, SetAside};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use transport::{clock, machine};

use crate::controllers::Controllers;
use crate::doubts::Doubts;
use crate::limits::{
    ANNOUNCEMENT_STORE_MS, CHECKS_PER_TAIL_COUNT, CONTROLLERS_MAX, SET_ASIDE_CHECK_MS, SET_ASIDE_EXAMPLES,
};
use broker_engine::limits::TAIL_NOTED_MS;
use broker_engine::metadata::images::Images;
use broker_engine::partition::notices::{self, Notice};
use broker_engine::partition::recent_tails::RecentTails;
use broker_engine::partition::unknown_outcomes::UnknownOutcome;
use broker_engine::partition::{set_aside, strays};
use broker_engine::time::wall_clock::WallClock;

/// The file in the data directory with the last announcement.
const FILE: &str = "announced";
const VERSION: &str = "1";

/// An incarnation and its controllers, the leader first.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Announced {
    pub incarnation: u64,
    pub controllers: Vec<Endpoint>,
}

impl Announced {
    /// Lines of text: the version of the format, the incarnation, and `HOST PORT` for each controller.
    fn encode(&self) -> String {
        let controllers: String = self.controllers.iter().map(|at| format!("{} {}\n", at.host, at.port)).collect();
        format!("{VERSION}\n{}\n{controllers}", self.incarnation)
    }

    fn decode(text: &str) -> Option<Self> {
        let mut lines = text.lines();
        lines.next().filter(|version| *version == VERSION)?;
        let incarnation = lines.next()?.parse().ok()?;
        let endpoint = |line: &str| {
            let (host, port) = line.rsplit_once(' ')?;
            Some(Endpoint { host: host.to_owned(), port: port.parse().ok()? })
        };
        Some(Self { incarnation, controllers: lines.map(endpoint).collect::<Option<_>>()? })
    }

    fn file(data: &DataDir) -> StateFile {
        StateFile::new(Arc::clone(data.storage()), data.root().join(FILE))
    }

    /// The newest incarnation that the directory knows of, 0 for none, with its controllers if they were announced.
    pub fn load(data: &DataDir) -> Result<Self, LogError> {
        let (file, followed) = (Self::file(data), data.incarnation()?.unwrap_or_default());
        let damaged = || Damage::new(file.path(), 0, format!("it is no announcement of version {VERSION}"));
        let decode = |bytes: Vec<u8>| Self::decode(&String::from_utf8_lossy(&bytes)).ok_or_else(damaged);
        let stored = file.load()?.map(decode).transpose()?;
        let current = stored.filter(|stored| stored.incarnation == followed || follows(stored.incarnation, followed));
        Ok(current.unwrap_or(Self { incarnation: followed, controllers: Vec::new() }))
    }
}

#[derive(Debug)]
pub struct Succession {
    controllers: Controllers,
    data: Arc<DataDir>,
    images: Arc<Images>,
    /// What the file holds. Locked while it is written.
    stored: Mutex<Announced>,
    /// Locked while set-aside records are counted or dismissed, so that an old count never replaces a newer one.
    counting: Mutex<()>,
    tails: Mutex<RecentTails>,
    /// The clock that has dated the tails.
    wall: WallClock,
}

fn disk_error(error: &LogError) -> ApiError {
    ApiError::new(if error.shortage().is_some() { ErrorCode::DiskFull } else { ErrorCode::Internal }, error.to_string())
}

fn stopping(error: impl std::fmt::Display) -> ApiError {
    ApiError::new(ErrorCode::ShuttingDown, error.to_string())
}

/// Adds to the last report that it could not be renewed. A shortage passes, and has its own finding.
fn with_failure(last: Option<SetAside>, error: &LogError) -> Option<SetAside> {
    tracing::warn!(%error, "the records that were set aside cannot be listed");
    if error.shortage().is_some() {
        return last;
    }
    let (mut report, kind) = (last.unwrap_or_default(), i32::from(notices::Kind::Unlisted));
    report.notices.retain(|notice| notice.kind != kind);
    report.notices.push(LogNotice { kind, count: 1, examples: vec![error.to_string()] });
    Some(report)
}

impl Succession {
    /// `stored` is what [`Announced::load`] has returned. Blocks to count the set-aside records for the first heartbeat.
    pub fn new(
        controllers: Controllers,
        data: Arc<DataDir>,
        images: Arc<Images>,
        wall: WallClock,
        stored: Announced,
    ) -> Arc<Self> {
        let (counting, tails) = (Mutex::default(), Mutex::default());
        let succession = Self { controllers, data, images, stored: Mutex::default(), counting, tails, wall };
        succession.use_controllers(&stored);
        *succession.stored.lock() = stored;
        // An empty report says that they are not counted yet. It stays while a shortage prevents that.
        succession.controllers.history.report_set_aside(Some(SetAside::default()));
        succession.renew_reports(false);
        Arc::new(succession)
    }

    /// Asks the leader first, since each controller of a silent data centre would cost a connection timeout.
    fn use_controllers(&self, announced: &Announced) {
        announced.controllers.iter().for_each(|address| self.controllers.learn(address.clone()));
        if let (Some(leader), None) = (announced.controllers.first(), self.controllers.active()) {
            self.controllers.set_active(leader);
        }
    }

    /// Takes an announcement, and returns the incarnation that this process belongs to. A newer one makes the broker stop serving, and
    /// restart to join it.
    pub async fn hear(self: &Arc<Self>, mut announced: Announced) -> Result<u64, ApiError> {
        let (history, theirs) = (&self.controllers.history, announced.incarnation);
        let bound = history.next().unwrap_or_else(|| history.incarnation());
        if theirs == 0 || (theirs != bound && !follows(theirs, bound)) {
            return Ok(bound);
        }
        announced.controllers.truncate(CONTROLLERS_MAX);
        let (succession, to_store) = (Arc::clone(self), announced.clone());
        let storing = machine::blocking(move || succession.store(to_store));
        // The broker has to stop serving even if its disk hangs or is full. It is then told again.
        let stored = tokio::time::timeout(Duration::from_millis(ANNOUNCEMENT_STORE_MS), storing).await;
        if history.takes(theirs) {
            self.use_controllers(&announced);
        }
        let stored = stored.map_err(|_| ApiError::new(ErrorCode::Timeout, "the announcement is not stored yet"))?;
        stored.map_err(stopping)?.map_err(|error| disk_error(&error))?;
        Ok(history.incarnation())
    }

    fn store(&self, announced: Announced) -> Result<(), LogError> {
        let mut stored = self.stored.lock();
        let is_current =
            announced.incarnation == stored.incarnation || follows(announced.incarnation, stored.incarnation);
        if is_current && *stored != announced {
            // Older programs know only this file. With it, they too stay away from the old controllers.
            self.controllers.history.store(&self.data, announced.incarnation)?;
            Announced::file(&self.data).store(announced.encode().as_bytes())?;
            *stored = announced;
        }
        Ok(())
    }

    /// Counts the set-aside records for heartbeats to report, after dismissing them if `dismiss` is set. Blocks.
    fn count(&self, dismiss: bool) -> Result<(), LogError> {
        let _counting = self.counting.lock();
        if dismiss {
            set_aside::dismiss(&self.data)?;
            Doubts::of(&self.data).dismiss()?;
        }
        let (data, history) = (&*self.data, &self.controllers.history);
        let (found, aborted) = (set_aside::acknowledged(data)?, UnknownOutcome::reported(data)?);
        let known = if found.is_empty() { Vec::new() } else { notices::of_set_aside(data, &self.images.load())? };
        let aside = self.report(&found, &aborted, known, &set_aside::acknowledged_dir(data));
        history.report_set_aside(Doubts::of(data).added_to(aside)?);
        Ok(())
    }

    /// Counts the recent tails for heartbeats to report. Blocks.
    fn count_tails(&self) -> Result<(), LogError> {
        let (time, gaps) = self.wall.time_for_expiry(&self.images.load());
        let recent = self.tails.lock().list(&self.data, gaps.time_for(TAIL_NOTED_MS, time.ms), clock::now())?;
        let (tails, torn) = (set_aside::truncated(&recent), notices::of_last_writes(&self.data, &recent)?);
        self.controllers.history.report_recent_tails(self.report(&tails, &[], torn, &strays::tails_dir(&self.data)));
        Ok(())
    }

    fn report(
        &self,
        found: &BTreeMap<TopicPartition, u64>,
        aborted: &[UnknownOutcome],
        known: Vec<Notice>,
        directory: &Path,
    ) -> Option<SetAside> {
        let image = self.images.load();
        let name = |at: &TopicPartition| match image.topics.get(at.topic) {
            Some(topic) => format!("{}/{}", topic.name, at.partition),
            None => format!("{}/{}", at.topic, at.partition),
        };
        (!found.is_empty() || !aborted.is_empty() || !known.is_empty()).then(|| SetAside {
            notices: notices::summarise(known, &image),
            partitions: found.len() as u64,
            records: found.values().sum(),
            directory: directory.display().to_string(),
            examples: found.keys().take(SET_ASIDE_EXAMPLES).map(name).collect(),
            in_doubt: None,
            aborted_transactions: aborted.len() as u64,
            aborted_examples: aborted.iter().take(SET_ASIDE_EXAMPLES).map(|one| one.describe(&name(&one.at))).collect(),
        })
    }

    /// Stops reporting the records that are set aside now, and returns the directory in which they stay.
    pub async fn dismiss(self: &Arc<Self>) -> Result<String, ApiError> {
        let succession = Arc::clone(self);
        machine::blocking(move || succession.count(true))
            .await
            .map_err(stopping)?
            .map_err(|error| disk_error(&error))?;
        Ok(set_aside::dismissed_dir(&self.data).display().to_string())
    }

    /// Keeps the count of set-aside records current.
    pub async fn watch_set_aside(self: Arc<Self>, stop: CancellationToken) {
        let mut checks = tokio::time::interval(Duration::from_millis(SET_ASIDE_CHECK_MS));
        checks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut turns = (0..CHECKS_PER_TAIL_COUNT).cycle();
        while stop.run_until_cancelled(checks.tick()).await.is_some() {
            let (succession, counts_tails) = (Arc::clone(&self), turns.next() == Some(0));
            machine::blocking(move || succession.renew_reports(counts_tails)).await.ok();
        }
    }

    /// Blocks.
    fn renew_reports(&self, counts_tails: bool) {
        let history = &self.controllers.history;
        if let Err(error) = self.count(false) {
            history.report_set_aside(with_failure(history.set_aside(), &error));
        }
        if counts_tails && let Err(error) = self.count_tails() {
            history.report_recent_tails(with_failure(history.recent_tails(), &error));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::History;
    use log::data_dir::{Expected, Identity, Role};
    use log::storage::Storage;
    use log::storage::memory::{Call, Fault, MemStorage, Op};
    use protocol::metadata::recovery::next_incarnation;
    use transport::channel::Dialer;
    use uuid::Uuid;

    fn formatted() -> Arc<DataDir> {
        formatted_on(MemStorage::new())
    }

    fn formatted_on(disk: MemStorage) -> Arc<DataDir> {
        let (storage, root): (Arc<dyn Storage>, _) = (Arc::new(disk), Path::new("/data"));
        let identity = Identity { cluster_id: Uuid::nil(), node_id: 1, role: Role::Broker, directory: Uuid::nil() };
        DataDir::format(&storage, root, &identity).expect("an empty disk");
        let expected = Expected { cluster_id: None, node_id: 1, role: Role::Broker };
        Arc::new(DataDir::open(storage, root, &expected).expect("formatted"))
    }

    fn start(data: &Arc<DataDir>) -> Arc<Succession> {
        let stored = Announced::load(data).expect("a sound disk");
        let controllers = Controllers::new(Vec::new(), Dialer::plain(), History::of(stored.incarnation.max(1)));
        Succession::new(controllers, Arc::clone(data), Arc::default(), WallClock::default(), stored)
    }

    fn announced(incarnation: u64, host: &str) -> Announced {
        Announced { incarnation, controllers: vec![Endpoint { host: host.to_owned(), port: 9093 }] }
    }

    #[tokio::test]
    async fn a_broker_that_hears_of_a_newer_incarnation_never_returns_to_its_own() {
        let (data, newer, rival) = (formatted(), next_incarnation(1, 7), next_incarnation(1, 8));
        let old = start(&data);
        assert_eq!(old.hear(announced(newer, "c4")).await, Ok(1), "it has not joined yet");
        assert_eq!(old.controllers.history.next(), Some(newer));
        assert_eq!(old.hear(announced(rival, "c5")).await, Ok(newer));

        // It was killed before it could stop in order.
        assert_eq!(data.incarnation().expect("a sound disk"), Some(newer), "for a program that ignores announcements");
        let new = start(&data);
        assert_eq!(
            (new.controllers.history.incarnation(), new.controllers.all()),
            (newer, announced(0, "c4").controllers)
        );
        assert_eq!(new.hear(announced(1, "c1")).await, Ok(newer));
        assert_eq!(new.hear(announced(rival, "c5")).await, Ok(newer));
        assert_eq!((new.controllers.history.next(), new.controllers.all().len()), (None, 1));
    }

    #[tokio::test]
    async fn set_aside_records_are_counted_before_the_first_heartbeat() {
        let data = formatted();
        UnknownOutcome { at: broker_engine::testing::at(10, 2), producer: 7, offsets: 5..9 }
            .report(&data)
            .expect("room");
        assert_eq!(start(&data).controllers.history.set_aside().map(|report| report.aborted_transactions), Some(1));
    }

    #[tokio::test(start_paused = true)]
    async fn what_a_resync_has_set_aside_is_reported_in_a_cluster_that_was_never_recovered() {
        let (data, stop) = (formatted(), CancellationToken::new());
        let name = format!("{}-0.5-12.3-1.batches", Uuid::nil());
        let dir = set_aside::acknowledged_dir(&data);
        data.storage().create_dir(&dir).expect("room");
        let succession = start(&data);
        data.storage().create(&dir.join(name)).expect("room");
        succession.images.publish(Arc::new(broker_engine::testing::image()));
        let watching = Arc::clone(&succession).watch_set_aside(stop);
        tokio::time::timeout(Duration::from_millis(3 * SET_ASIDE_CHECK_MS), watching).await.expect_err("it goes on");
        assert_eq!(succession.controllers.history.set_aside().map(|report| report.records), Some(7));
    }

    #[tokio::test]
    async fn a_transaction_with_an_unknown_outcome_is_reported_with_its_partition_producer_and_offsets() {
        let data = formatted();
        UnknownOutcome { at: broker_engine::testing::at(10, 2), producer: 7, offsets: 5..9 }
            .report(&data)
            .expect("room");
        let succession = start(&data);
        succession.images.publish(Arc::new(broker_engine::testing::image()));
        for (dismiss, expected) in [(false, Some("producer 7 in t10/2 at offsets 5 to 8")), (true, None)] {
            succession.count(dismiss).expect("a sound disk");
            let report = succession.controllers.history.set_aside();
            assert_eq!(report.map(|report| report.aborted_examples.concat()).as_deref(), expected);
        }
    }

    #[test]
    fn registrations_and_announcements_may_store_incarnations_at_the_same_time() {
        let (data, history) = (formatted(), History::default());
        let older = next_incarnation(1, 7);
        let newer = next_incarnation(older, 8);
        let (data, history) = (&data, &history);
        std::thread::scope(|scope| {
            for incarnation in [older, newer] {
                scope.spawn(move || (0..500).for_each(|_| history.store(data, incarnation).expect("a sound disk")));
            }
        });
        history.store(data, older).expect("a sound disk");
        assert_eq!(data.incarnation().expect("a sound disk"), Some(newer));
    }

    #[test]
    fn version_1_of_the_file_stays_readable() {
        let text = "1\n1000000008\n::1 9093\n";
        assert_eq!(Announced::decode(text), Some(announced(1_000_000_008, "::1")));
        assert_eq!(announced(1_000_000_008, "::1").encode(), text);
        assert_eq!(Announced::decode("2\n1000000008\n"), None);
    }

    #[tokio::test]
    async fn a_start_without_descriptors_does_not_report_that_nothing_is_set_aside() {
        const EMFILE: i32 = 24;
        let disk = MemStorage::new();
        let data = formatted_on(disk.clone());
        let lack =
            |call: &Call<'_>| (call.op == Op::List).then(|| Fault::Fail(std::io::Error::from_raw_os_error(EMFILE)));
        disk.set_hook(Some(Box::new(lack)));
        let succession = start(&data);
        assert_eq!(succession.controllers.history.set_aside(), Some(SetAside::default()));
        disk.set_hook(None);
        succession.renew_reports(false);
        assert_eq!(succession.controllers.history.set_aside(), None);
    }

    #[tokio::test]
    async fn strays_that_cannot_be_listed_do_not_count_as_none() {
        let disk = MemStorage::new();
        let succession = start(&formatted_on(disk.clone()));
        let notices = || {
            succession.renew_reports(true);
            let history = &succession.controllers.history;
            [history.set_aside(), history.recent_tails()].map(|report| report.map(|report| report.notices.len()))
        };
        let deny =
            |call: &Call<'_>| (call.op == Op::List).then(|| Fault::Fail(std::io::ErrorKind::PermissionDenied.into()));
        disk.set_hook(Some(Box::new(deny)));
        assert_eq!([notices(), notices()], [[Some(1); 2]; 2]);
        disk.set_hook(None);
        assert_eq!(notices(), [None; 2]);
    }
}
