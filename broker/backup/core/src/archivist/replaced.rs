//! Reports the cuts that may be the last to have records which a salvage has lost.
//!
//! It never pins them. A pin keeps a cut of all topics, so their erased records would outlast the window without anybody having chosen
//! that. The rows of the cuts have all that it needs, so every archivist says the same.

use protocol::rpc::pb::admin::v1::BackupProblem;

use super::status::problem;
use super::{Archivist, SUPERSEDED, named};
use crate::limits::REPLACED_NAMED_MAX;

impl Archivist {
    pub(super) fn replaced_problem(&self) -> Option<BackupProblem> {
        let copies = self.work.state.rows().iter().filter_map(|(at, row)| Some((*at, row.copy.as_ref()?)));
        let mut all: Vec<_> = copies.flat_map(|(at, copy)| copy.replaced.iter().map(move |one| (at, one))).collect();
        all.sort_by_key(|(_, one)| one.last_cut);
        let (oldest, newest) = (all.first()?.1.last_cut, all.last()?.1.last_cut);
        let mut parts = Vec::new();
        for (at, one) in all.iter().take(REPLACED_NAMED_MAX) {
            let (partition, last) = (named(&self.image, *at), one.end.saturating_sub(1));
            parts.push(format!("up to cut {} for offsets {} to {last} of {partition}", one.last_cut, one.base));
        }
        if all.len() > parts.len() {
            parts.push(format!("and {} more, up to cut {newest}", all.len() - parts.len()));
        }
        let message = format!(
            "salvaged logs are uploaded again, so only earlier cuts have the records that they have lost: {}",
            parts.join("; ")
        );
        let cure = format!(
            "if you need those records, act before `seawall backup expire` deletes these cuts: `seawall backup pin-cut NAME --cut \
             {oldest}` keeps one, with the erased records of all topics, and `seawall backup dump --topic TOPIC --cut {oldest}` \
             prints them; if a cut is not complete, take the last complete one before it"
        );
        Some(problem(SUPERSEDED, false, message, &cure))
    }
}
