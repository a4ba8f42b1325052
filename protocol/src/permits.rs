//! A broker's permit for each topic of a link.
//!
//! While some topics fail, the mirror confirms cuts only for the others. `--max-lag` then stops the writes of those that are held back,
//! and the rest go on.

use crate::ids::{Millis, TopicId};
use crate::metadata::links::Permit;
use std::collections::BTreeMap;
use std::sync::Arc;

/// All that one broker process has been granted for a link. Cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LinkPermit {
    /// What holds for all topics, and for the groups.
    pub whole: Permit,
    /// The topics for which a later, partial cut is confirmed, with the time at which this broker took part in it.
    pub ahead: Arc<BTreeMap<TopicId, Millis>>,
}

impl LinkPermit {
    /// The permit to write to one topic.
    pub fn of_topic(&self, topic: TopicId) -> Permit {
        self.extended_to(self.ahead.get(&topic))
    }

    /// The permit of the topics that are furthest ahead. The mirror does not take over before it has run out.
    pub fn newest(&self) -> Permit {
        self.extended_to(self.ahead.values().max())
    }

    fn extended_to(&self, at: Option<&Millis>) -> Permit {
        Permit { confirmed_at: self.whole.confirmed_at.max(at.copied()), ..self.whole }
    }
}

impl From<Permit> for LinkPermit {
    fn from(whole: Permit) -> Self {
        Self { whole, ahead: Arc::default() }
    }
}
