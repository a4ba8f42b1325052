//! Reports the transactional ids whose records an unconfirmed election has lost. Their coordinator can name only those at risk. A replica
//! that returns with the lost records sets them aside, and they name their ids. This changes no outcome.

use protocol::ids::TopicPartition;
use protocol::metadata::features::Feature;
use protocol::metadata::names::TRANSACTIONS_TOPIC;
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::time::Duration;
use transactions::{LostRecords, Record};
use transport::machine;

use crate::Context;
use broker_coordinators::limits::LOST_RECORDS_CHECK_MS;
use broker_membership::doubts::Doubts;

/// Runs until it is dropped. After a restart the tails are read again, which repeats no report.
pub(super) async fn watch(context: &Context, doubts: &Doubts) {
    let mut read = BTreeSet::new();
    loop {
        tokio::time::sleep(Duration::from_millis(LOST_RECORDS_CHECK_MS)).await;
        let (partitions, disk) = (unconfirmed(context), doubts.clone());
        if partitions.is_empty() {
            continue;
        }
        let Ok(Ok(tails)) = machine::blocking(move || disk.tails_of(&partitions)).await else { continue };
        for tail in tails {
            if read.insert(tail.clone()) {
                let disk = doubts.clone();
                let reports = machine::blocking(move || reports_of(&disk, &tail)).await.unwrap_or_default();
                doubts.report_eventually(reports).await;
            }
        }
    }
}

/// The partitions of coordinators that have had such an election.
fn unconfirmed(context: &Context) -> Vec<TopicPartition> {
    let image = context.images.load();
    let topic = image.topics.by_name(TRANSACTIONS_TOPIC).filter(|_| image.cluster.allows(Feature::TransactionOutcomes));
    let Some(topic) = topic else { return Vec::new() };
    let elected = (0..).zip(topic.partitions.iter()).filter(|(_, state)| state.unclean_epoch.is_some());
    elected.map(|(partition, _)| TopicPartition { topic: topic.id, partition }).collect()
}

fn reports_of(doubts: &Doubts, tail: &str) -> Vec<String> {
    let mut lost = LostRecords::default();
    let read = doubts.read_tail(tail, |stored| {
        lost.add(&Record { key: stored.record.key.unwrap_or_default(), value: stored.record.value });
    });
    // A tail that is missing has just been dismissed.
    let error = read.err().filter(|error| error.kind() != ErrorKind::NotFound);
    let failure = error.map(|error| format!("failed to read all lost records of transactions in {tail} ({error})"));
    lost.doubts().iter().map(ToString::to_string).chain(failure).collect()
}
