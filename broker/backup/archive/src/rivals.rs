//! Rivals: the proof that two clusters, such as a clone and its original, have both had this history as their backup.
//!
//! The cluster that finds the other's cuts leaves a pin, whose name says all that readers need. So the proof is copied, listed and
//! removed like any pin, and keeps a cut from expiring. The store cannot show which of the two is the original, so only an operator
//! ends a dispute: by a take-over, or by removing the pin.

use crate::error::Result;
use crate::history::Archive;
use crate::pb;

/// Begins the names of their pins. It is stored.
const PREFIX: &str = "rival-";

/// A cluster that has found cuts which it could not continue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rival {
    /// The last cut that it knows as its own. 0 if it cannot tell, or if that has expired.
    pub last_own: u64,
    /// The newest cut when it found out.
    pub seen: u64,
}

impl Rival {
    pub fn pin_name(self) -> String {
        format!("{PREFIX}{}-{}", self.last_own, self.seen)
    }

    /// None for the name of any other pin.
    pub fn of_pin(name: &str) -> Option<Self> {
        let (last_own, seen) = name.strip_prefix(PREFIX)?.split_once('-')?;
        let rival = Self { last_own: last_own.parse().ok()?, seen: seen.parse().ok()? };
        (rival.last_own < rival.seen && rival.pin_name() == name).then_some(rival)
    }

    /// Whether the cut may be the other cluster's, and no operator has chosen its writer by a take-over since.
    pub fn disputes(self, cut: &pb::Cut) -> bool {
        cut.number > self.last_own && cut.taken_over <= self.seen
    }

    /// What has happened, for people.
    pub fn account(self) -> String {
        let (seen, name) = (self.seen, self.pin_name());
        let pinned = match self.last_own {
            0 => "a cut from that time".to_owned(),
            last => format!("that cluster's own state, whose cuts end with cut {last}"),
        };
        format!(
            "two clusters have used this backup, such as a clone and its original: one has found that cut {seen} has another \
             cluster's data, and its pin {name} keeps {pinned}"
        )
    }
}

impl Archive {
    /// It takes two listings, and reads nothing, so a pin that is damaged or lost still counts.
    pub async fn rivals(&self) -> Result<Vec<Rival>> {
        Ok(self.pin_names().await?.iter().filter_map(|name| Rival::of_pin(name)).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_names_that_a_cluster_writes_stand_for_a_rival() {
        assert_eq!(Rival::of_pin("rival-7-12"), Some(Rival { last_own: 7, seen: 12 }));
        for name in ["rival", "rival-7", "rival-07-12", "rival-12-7", "rival-7-12-old", "my-rival-7-12"] {
            assert_eq!(Rival::of_pin(name), None, "{name}");
        }
    }
}
