//! Says what a change of configs deletes, before the change is made.

use crate::exit::Failure;
use crate::output::{self, counted, size};
use crate::views::deletion::{Deletion, TopicLoss};
use crate::views::outage::listed;
use client_core::admin::{Admin, wire};
use client_core::limits::DELETION_NAMED_MAX;

/// A change of the configs of one resource.
#[derive(Debug, Clone, Copy)]
pub struct Change<'a> {
    /// The cluster, a broker, a topic or a group.
    pub kind: wire::ResourceKind,
    /// Its name; empty for the cluster.
    pub name: &'a str,
    /// Keys with their new values.
    pub set: &'a [(String, String)],
    /// Keys that go back to their defaults.
    pub unset: &'a [String],
}

impl Change<'_> {
    /// Has the controller check the change, and finds out what it deletes. Also returns the batch at which it was checked.
    pub async fn preview(self, admin: &Admin) -> Result<(u64, Option<Deletion>), Failure> {
        let Self { kind, name, set, unset } = self;
        let batch_no = admin.alter_configs(kind, name, set, unset, true).await?.batch_no;
        let set = set.iter().map(|(key, value)| wire::ConfigEntry { key: key.clone(), value: value.clone() }).collect();
        let (kind, name, unset) = (kind.into(), name.to_owned(), unset.to_vec());
        let change = wire::AlterConfigsRequest { kind, name, set, unset, validate_only: true, ..Default::default() };
        Ok((batch_no, Deletion::gather(admin, change, batch_no).await))
    }

    /// Like `preview`, and if anything is deleted, says what. Unless this is a dry run, it then asks for a confirmation.
    pub(crate) async fn confirm(
        self,
        admin: &Admin,
        dry_run: bool,
        yes: bool,
    ) -> Result<(u64, Option<Deletion>), Failure> {
        let (batch_no, deletion) = self.preview(admin).await?;
        if let Some(deletion) = &deletion {
            output::confirm(&text(deletion), yes || dry_run)?;
        }
        Ok((batch_no, deletion))
    }
}

/// What a change deletes, in sentences.
pub fn text(deletion: &Deletion) -> String {
    let mut lines = Vec::new();
    let sum = |part: fn(&TopicLoss) -> u64| deletion.topics.iter().map(part).sum::<u64>();
    let amount = |records, bytes| format!("{} ({})", counted(records, "record"), size(bytes));
    let expiring: Vec<_> = deletion.topics.iter().filter(|loss| loss.records > 0).collect();
    if !expiring.is_empty() {
        lines
            .push(format!("This deletes about {}. It cannot be undone.", amount(sum(|t| t.records), sum(|t| t.bytes))));
        let named = expiring.iter().take(DELETION_NAMED_MAX);
        lines.extend(named.map(|loss| format!("  {}: {}", loss.topic, amount(loss.records, loss.bytes))));
        if expiring.len() > DELETION_NAMED_MAX {
            lines.push(format!("  and {}", counted(expiring.len() - DELETION_NAMED_MAX, "more topic")));
        }
    }
    match sum(|t| t.open_records) {
        0 => {}
        open => lines.push(format!(
            "Of these, {open} will stay until the segment that is being written is closed (segment.ms)."
        )),
    }
    let some = |names: Vec<String>| listed(&names[..names.len().min(DELETION_NAMED_MAX)], names.len());
    let compacted: Vec<_> =
        deletion.topics.iter().filter(|t| t.compacted_records > 0).map(|t| t.topic.clone()).collect();
    if !compacted.is_empty() {
        let (topics, records) = (some(compacted), counted(sum(|t| t.compacted_records), "record"));
        lines.push(format!(
            "This lets compaction delete more in {topics} ({records}): all but the latest record of each key, records without a key, and old tombstones."
        ));
    }
    if !deletion.purged_topics.is_empty() {
        let topics = some(deletion.purged_topics.iter().cloned().collect());
        lines.push(format!(
            "These deleted topics lose their records for good, and can no longer be restored: {topics}."
        ));
    }
    if deletion.expires_offsets {
        lines.push(
            "This deletes the committed offsets of groups that have been empty for longer than the new limit."
                .to_owned(),
        );
    }
    lines.extend(
        deletion.unknown.iter().map(|why| format!("This may delete records that are not counted here, because {why}")),
    );
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use client_core::Error;
    use client_core::admin::wire_diagnosis::{PreviewDeletionResponse, TopicDeletion};

    /// The answer of a broker that leads one of two partitions.
    fn half(records: u64) -> PreviewDeletionResponse {
        let topic =
            TopicDeletion { topic: "t".into(), partitions: 1, records, bytes: 2 * records, ..Default::default() };
        PreviewDeletionResponse { partitions: 2, topics: vec![topic], ..Default::default() }
    }

    #[test]
    fn the_answers_of_the_leaders_are_added_up() {
        let notice = text(&Deletion::new(&[Ok(half(1_000)), Ok(half(24))]));
        assert_eq!(
            notice,
            "This deletes about 1024 records (2.00 KiB). It cannot be undone.\n  t: 1024 records (2.00 KiB)"
        );
        assert_eq!(Deletion::new(&[Ok(half(0)), Ok(half(0)), Err(Error::Closed)]), Deletion::default());
    }

    #[test]
    fn what_could_not_be_measured_is_never_reported_as_nothing() {
        for answers in [vec![Ok(half(0)), Err(Error::Closed)], vec![Ok(half(0))], vec![Err(Error::Closed)], vec![]] {
            let notice = text(&Deletion::new(&answers));
            assert!(notice.starts_with("This may delete records"), "{answers:?}: {notice}");
        }
    }
}
