//! Decides which of the tails with a day in their name health mentions.
//!
//! It never goes by that day alone, which may come from a wrong clock. A tail that appears while this process runs, or that looks recent
//! when it starts, is also mentioned for a day by the monotonic clock.

use log::LogError;
use log::data_dir::DataDir;
use protocol::ids::Millis;
use std::collections::BTreeMap;

use super::set_aside::{Label, names};
use super::strays::tails_dir;
use crate::limits::LOSS_NOTED_MS;

/// What one process has seen of the kept tails.
#[derive(Debug, Default)]
pub struct RecentTails {
    /// Until when each is mentioned whatever its day is. None before the first look.
    until: Option<BTreeMap<String, Millis>>,
}

impl RecentTails {
    /// The names of the tails to mention. `now` is monotonic.
    pub fn list(&mut self, data: &DataDir, wall_ms: i64, now: Millis) -> Result<Vec<String>, LogError> {
        let (mut seen, mut recent) = (BTreeMap::new(), Vec::new());
        for name in names(data, tails_dir(data))? {
            let label @ Label::Day(_) = Label::of(&name) else { continue };
            let until = match &self.until {
                Some(known) => known.get(&name).copied().unwrap_or(now + LOSS_NOTED_MS),
                None if label.may_be_recent(wall_ms) => now + LOSS_NOTED_MS,
                None => now,
            };
            if now < until || label.is_recent(wall_ms) {
                recent.push(name.clone());
            }
            seen.insert(name, until);
        }
        self.until = Some(seen);
        Ok(recent)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::data_dir;
    use log::storage::create_dir_durably;
    use log::storage::memory::MemStorage;

    #[test]
    fn a_tail_is_mentioned_for_a_day_whatever_clock_has_dated_it_and_an_old_one_is_not() {
        const DAY_MS: i64 = 86_400_000;
        let (data, mut tails) = (data_dir(&MemStorage::new()), RecentTails::default());
        create_dir_durably(&**data.storage(), &tails_dir(&data)).expect("a sound disk");
        let keep = |name: &str| _ = data.storage().create(&tails_dir(&data).join(name)).expect("a sound disk");
        let mut list = |day: i64, now: Millis| {
            let mut names = tails.list(&data, day * DAY_MS, now).expect("a sound disk");
            names.sort();
            names
        };
        keep("a.day-1");
        keep("b.day-100");
        assert_eq!(list(100, 0), ["b.day-100"]);
        keep("c.day-100");
        assert_eq!(list(500, 10), ["b.day-100", "c.day-100"], "the clock was corrected");
        assert_eq!(list(501, LOSS_NOTED_MS), ["c.day-100"]);
        assert!(list(501, LOSS_NOTED_MS + 10).is_empty());
        let after_restart = RecentTails::default().list(&data, 50 * DAY_MS, 0).expect("a sound disk");
        assert_eq!(after_restart.len(), 2, "the clock that has dated these was ahead");
    }
}
