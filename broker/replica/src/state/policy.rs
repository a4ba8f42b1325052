//! Tracks which flush policy this replica acts on, and which one the registry has for it. Invariant: if the registry
//! says `sync`, every byte that this replica ever counted in its position is on disk (docs/design.md, "Flush policy").
//! So `sync` is saved only after a full sync, and a looser policy is saved before any unsynced byte counts. During a
//! change, the stricter policy applies.

use protocol::metadata::configs::FlushPolicy;

/// The saved policy, the wanted one, and the step between them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SavedPolicy {
    /// What the registry durably has; None if nothing was ever appended here.
    saved: Option<FlushPolicy>,
    /// What the image asks for.
    wanted: FlushPolicy,
    /// What is being saved.
    saving: Option<FlushPolicy>,
    /// Bytes below this offset may have been counted unsynced, so `sync` is saved only when they are on disk.
    full_sync_to: u64,
}

impl SavedPolicy {
    /// `saved` is what recovery found. Until an image says otherwise, `sync` applies.
    pub(super) fn recovered(saved: Option<FlushPolicy>, log_end: u64) -> Self {
        Self { saved, wanted: FlushPolicy::Sync, saving: None, full_sync_to: log_end }
    }

    /// The image asks for this policy.
    pub(super) fn want(&mut self, wanted: FlushPolicy, log_end: u64) {
        if self.wanted != FlushPolicy::Sync && wanted == FlushPolicy::Sync {
            self.full_sync_to = log_end;
        }
        self.wanted = wanted;
    }

    /// Whether only synced bytes count. This also holds while `sync` is being saved, even if another policy is wanted
    /// by now, because the registry may already have it.
    pub(super) fn synced_only(&self) -> bool {
        let sync = FlushPolicy::Sync;
        let saved = self.saved.is_none_or(|p| p == sync);
        self.wanted == sync || self.saving == Some(sync) || saved
    }

    pub(super) fn effective(&self) -> FlushPolicy {
        match self.saved {
            Some(saved) if !self.synced_only() => saved,
            _ => FlushPolicy::Sync,
        }
    }

    pub(super) fn stays_sync(&self) -> bool {
        [self.saved, self.saving, Some(self.wanted)].into_iter().flatten().all(|policy| policy == FlushPolicy::Sync)
    }

    pub(super) fn wanted(&self) -> FlushPolicy {
        self.wanted
    }

    /// The policy to save next, if any. Called when the log has records or is about to get some.
    pub(super) fn next_save(&mut self, log_end: u64, durable_end: u64) -> Option<FlushPolicy> {
        let synced = durable_end >= self.full_sync_to.min(log_end);
        let ready = self.saving.is_none() && self.saved != Some(self.wanted);
        if !ready || (self.wanted == FlushPolicy::Sync && !synced) {
            return None;
        }
        self.saving = Some(self.wanted);
        self.saving
    }

    /// The registry is about to lose the policy. False, and nothing changes, while one is being saved.
    pub(super) fn forget(&mut self) -> bool {
        if self.saving.is_none() {
            self.saved = None;
        }
        self.saving.is_none()
    }

    /// The registry has this policy. Everything up to `log_end` may have been counted unsynced under the one before.
    pub(super) fn save_done(&mut self, policy: FlushPolicy, log_end: u64) {
        self.saved = Some(policy);
        self.saving = None;
        if policy != FlushPolicy::Sync && self.wanted == FlushPolicy::Sync {
            self.full_sync_to = log_end;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use FlushPolicy::{Interval, Os, Sync};

    #[test]
    fn a_looser_policy_applies_only_once_it_is_saved() {
        let mut policy = SavedPolicy::recovered(Some(Sync), 0);
        policy.want(Os, 10);
        assert!(policy.synced_only(), "the registry says `sync`, so no unsynced byte may count");
        assert_eq!((policy.effective(), policy.next_save(10, 5)), (Sync, Some(Os)));
        assert_eq!(policy.next_save(10, 5), None, "one at a time");
        policy.save_done(Os, 10);
        assert_eq!((policy.synced_only(), policy.effective()), (false, Os));
    }

    #[test]
    fn a_log_is_back_under_sync_only_once_no_start_can_find_a_looser_policy() {
        let mut policy = SavedPolicy::recovered(Some(Sync), 0);
        policy.want(Os, 0);
        for saved in [Os, Sync] {
            assert!(!policy.stays_sync());
            assert_eq!(policy.next_save(0, 0), Some(saved));
            policy.want(Sync, 0);
            assert!(!policy.stays_sync());
            policy.save_done(saved, 0);
        }
        assert!(policy.stays_sync());
    }

    #[test]
    fn sync_applies_at_once_and_is_saved_after_a_full_sync() {
        let mut policy = SavedPolicy::recovered(Some(Os), 0);
        policy.want(Os, 0);
        assert!(!policy.synced_only());
        policy.want(Sync, 100);
        assert_eq!((policy.synced_only(), policy.effective()), (true, Sync));
        assert_eq!(policy.next_save(120, 99), None, "byte 99 was counted unsynced");
        assert_eq!(policy.next_save(120, 100), Some(Sync));
        policy.save_done(Sync, 120);
        assert!(policy.synced_only());
    }

    #[test]
    fn sync_does_not_wait_for_unsynced_bytes_that_were_cut_off() {
        let mut policy = SavedPolicy::recovered(Some(Os), 0);
        policy.want(Os, 0);
        policy.want(Sync, 100);
        assert_eq!(policy.next_save(60, 60), Some(Sync));
    }

    #[test]
    fn sync_wanted_while_a_looser_policy_is_being_saved_needs_another_full_sync() {
        let mut policy = SavedPolicy::recovered(Some(Sync), 0);
        policy.want(Interval, 10);
        assert_eq!(policy.next_save(10, 10), Some(Interval));
        policy.want(Sync, 12);
        policy.save_done(Interval, 15);
        assert!(policy.synced_only());
        assert_eq!(policy.next_save(20, 14), None);
        assert_eq!(policy.next_save(20, 15), Some(Sync));
    }

    /// A replica with its log and the largest position that it has reported.
    #[derive(Clone)]
    struct Walk {
        policy: SavedPolicy,
        end: u64,
        durable: u64,
        reported: u64,
    }

    impl Walk {
        /// The registry may have the policy that is being saved already, so both must be true of the bytes on disk.
        fn check(&self, path: &[&str]) {
            let may_read_sync = [self.policy.saved, self.policy.saving].contains(&Some(Sync));
            assert!(!may_read_sync || self.reported <= self.durable, "after {path:?} a restart proves too much");
        }

        fn step(&mut self, what: &str) {
            match what {
                "want sync" => self.policy.want(Sync, self.end),
                "want os" => self.policy.want(Os, self.end),
                "want interval" => self.policy.want(Interval, self.end),
                "append" => self.end += 1,
                "flush" => self.durable = self.end,
                "begin to save" => drop(self.policy.next_save(self.end, self.durable)),
                _ => {
                    if let Some(policy) = self.policy.saving {
                        self.policy.save_done(policy, self.end);
                    }
                }
            }
            let position = if self.policy.synced_only() { self.durable } else { self.end };
            self.reported = self.reported.max(position);
        }
    }

    fn walk(from: &Walk, path: &mut Vec<&'static str>, steps_left: u32) {
        from.check(path);
        if steps_left == 0 {
            return;
        }
        let steps = ["want sync", "want os", "want interval", "append", "flush", "begin to save", "end of saving"];
        for what in steps {
            let mut next = from.clone();
            next.step(what);
            path.push(what);
            walk(&next, path, steps_left - 1);
            path.pop();
        }
    }

    #[test]
    fn while_the_registry_says_sync_no_unsynced_byte_has_counted_whatever_the_order_of_events() {
        for saved in [None, Some(Sync), Some(Os)] {
            let policy = SavedPolicy::recovered(saved, 0);
            walk(&Walk { policy, end: 0, durable: 0, reported: 0 }, &mut Vec::new(), 7);
        }
    }

    #[test]
    fn a_looser_policy_wanted_while_sync_is_being_saved_waits_until_both_are_saved() {
        let mut policy = SavedPolicy::recovered(Some(Os), 0);
        policy.want(Os, 0);
        policy.want(Sync, 10);
        assert_eq!(policy.next_save(10, 10), Some(Sync));
        policy.want(Os, 10);
        assert_eq!((policy.synced_only(), policy.effective()), (true, Sync), "the registry may say `sync` already");
        policy.save_done(Sync, 12);
        assert_eq!((policy.synced_only(), policy.next_save(12, 10)), (true, Some(Os)));
        policy.save_done(Os, 12);
        assert_eq!((policy.synced_only(), policy.effective()), (false, Os));
    }

    #[test]
    fn the_first_policy_is_saved_with_the_first_append() {
        let mut policy = SavedPolicy::recovered(None, 0);
        policy.want(Sync, 0);
        assert!(policy.synced_only());
        assert_eq!(policy.next_save(0, 0), Some(Sync));
    }
}
