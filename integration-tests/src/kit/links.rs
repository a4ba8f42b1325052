//! Commands and waits for the cluster link of a test.

use super::Cli;
use serde_json::Value;

/// The name of that link.
pub const LINK: &str = "dr";

/// Creates that link in `west`, for everything that begins with `shop.`.
pub const CREATE: &str = "link create dr --peer east --topics shop.* --groups shop.* --transactional-ids shop.*";

/// The kinds of a list of findings or problems.
fn kinds(list: &Value) -> impl Iterator<Item = &str> {
    list.as_array().into_iter().flatten().filter_map(|item| item["kind"].as_str())
}

impl Cli {
    /// Waits until `link describe` shows something.
    pub fn await_link(&self, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
        self.await_report(&format!("link describe {LINK}"), what, holds)
    }

    /// Waits until the link is in this state.
    pub fn await_state(&self, state: &str) -> Value {
        self.await_link(&format!("it is {state}"), |link| link["state"] == state)
    }

    /// Waits until this mirror has stored a cut with this many topics, all of them complete, and knows of no lag.
    pub fn await_caught_up(&self, topics: usize) -> Value {
        self.await_link(&format!("{topics} topics have caught up"), |link| {
            let complete = link["topics"].as_array().into_iter().flatten().filter(|topic| topic["complete"] == true);
            let is_recent = link["rpo_seconds"].as_f64().is_some_and(|rpo| rpo < 3.0);
            link["state"] == "mirroring" && complete.count() == topics && link["lag_records"] == 0 && is_recent
        })
    }

    /// Waits until health has a finding of this kind, and returns it.
    pub fn await_finding(&self, kind: &str) -> Value {
        let health =
            self.await_report("cluster health", kind, |health| kinds(&health["findings"]).any(|found| found == kind));
        health["findings"]
            .as_array()
            .into_iter()
            .flatten()
            .find(|finding| finding["kind"] == kind)
            .cloned()
            .unwrap_or_default()
    }

    /// Waits until health shows the link in this state, and has no finding about any link.
    pub fn await_sound(&self, state: &str) {
        self.await_report("cluster health", &format!("the link is {state} and sound"), |health| {
            let mut links = health["links"].as_array().into_iter().flatten();
            links.any(|link| link["name"] == LINK && link["state"] == state)
                && !kinds(&health["findings"]).any(|kind| kind.starts_with("link-"))
        });
    }

    /// Makes this mirror the owner, as soon as a dry run allows it, and returns the report.
    pub fn switch_over(&self) -> Value {
        self.run_soon(&format!("link switchover {LINK} --dry-run"));
        self.json(&format!("link switchover {LINK} --yes"))
    }
}
