//! What a loss would cost now, in words. For nodes and sites these are the words of `seawall dc status`.

use crate::limits::LOSS_TOPICS_NAMED_MAX;
use client_cli::views::backup::Backup;
use client_cli::views::dc::SiteLoss;
use client_cli::views::health::Health;
use client_cli::views::link::{LinkEnd, LinkFigures};
use client_cli::{counted, loss_details, loss_verdict};
use serde::Serialize;

/// From best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Level {
    Ok,
    Weak,
    Broken,
}

#[derive(Debug, Clone, PartialEq, Serialize)]
struct Detail {
    label: &'static str,
    text: String,
}

#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Loss {
    level: Level,
    verdict: String,
    stopped: u32,
    degraded: u32,
    only_copy: u32,
    pause_after_kill_ms: Option<u64>,
    pause_after_silence_ms: Option<u64>,
    details: Vec<Detail>,
}

/// Whether this cluster takes the writes of a link's topics, or was the last one to.
pub(crate) fn is_owner(link: &LinkFigures) -> bool {
    ["owning", "draining", "closed"].contains(&link.state.as_str())
}

/// What a copy that is so far behind lacks.
fn last(rpo_seconds: Option<f64>) -> String {
    rpo_seconds.map_or_else(|| "an unknown part".to_owned(), |seconds| format!("the last {seconds:.1} s"))
}

impl Loss {
    /// The loss of a site or of nodes. `name` is for the commands that it advises.
    pub(crate) fn of_nodes(name: &str, loss: &SiteLoss, grace_ms: u64, health: &Health) -> Self {
        let mut details = loss_details(name, loss, grace_ms, LOSS_TOPICS_NAMED_MAX);
        if loss.has_all_brokers {
            details.extend(copies_elsewhere(health));
        }
        let pause = |ms: Option<u64>| ms.filter(|_| !loss.has_all_brokers);
        Self {
            level: match loss.survived {
                false => Level::Broken,
                true if loss.degraded.partitions > 0 => Level::Weak,
                true => Level::Ok,
            },
            verdict: loss_verdict(loss).to_lowercase(),
            stopped: loss.offline.partitions + loss.refused.partitions,
            degraded: loss.degraded.partitions,
            only_copy: loss.only_copy.partitions,
            pause_after_kill_ms: pause(loss.pause_after_kill_ms),
            pause_after_silence_ms: pause(loss.pause_after_silence_ms),
            details: details.into_iter().map(|(label, text)| Detail { label, text }).collect(),
        }
    }

    /// A loss outside the cluster, which leaves its partitions as they are.
    fn elsewhere(level: Level, verdict: &str, details: Vec<(&'static str, String)>) -> Self {
        let pause = (level != Level::Broken).then_some(0);
        Self {
            level,
            verdict: verdict.to_owned(),
            stopped: 0,
            degraded: 0,
            only_copy: 0,
            pause_after_kill_ms: pause,
            pause_after_silence_ms: pause,
            details: details.into_iter().map(|(label, text)| Detail { label, text }).collect(),
        }
    }

    /// The loss of a link's other cluster.
    pub(crate) fn of_peer(link: &LinkFigures, end: Option<&LinkEnd>) -> Self {
        let name = &link.name;
        if !is_owner(link) {
            let lag = link.lag_records.map_or_else(String::new, |lag| format!(" (now {})", counted(lag, "record")));
            let details = vec![
                ("stops", "writes to the link's topics, until this cluster takes them over".to_owned()),
                ("loses", format!("{} of them{lag}", last(link.rpo_seconds))),
                ("to do", format!("`seawall link failover {name}`")),
            ];
            return Self::elsewhere(Level::Broken, "needs an operator", details);
        }
        let Some(seconds) = end.and_then(|end| end.max_lag_seconds) else {
            let details = vec![("only copy", "the link's topics would exist in this cluster alone".to_owned())];
            return Self::elsewhere(Level::Weak, "goes on degraded", details);
        };
        let details = vec![
            ("no writes", format!("to the link's topics after {seconds} s, which is its bound on the lag")),
            ("to do", format!("`seawall link alter {name} --max-lag off`")),
        ];
        Self::elsewhere(Level::Broken, "stops writes", details)
    }

    /// The loss of the backup's store.
    pub(crate) fn of_store(backup: Option<&Backup>) -> Self {
        let mut details = vec![("stops", "the backup, and nothing could be restored from it".to_owned())];
        if backup.is_some_and(|backup| backup.holds_back) {
            details.push(("later", "retention and compaction wait for the backup, so the disks fill".to_owned()));
        }
        Self::elsewhere(Level::Weak, "goes on degraded", details)
    }
}

/// What is left when the whole cluster is lost.
fn copies_elsewhere(health: &Health) -> Vec<(&'static str, String)> {
    let link = |link: &LinkFigures| match is_owner(link) {
        true => {
            let (name, lost) = (&link.name, last(link.rpo_seconds));
            (
                "to do",
                format!("`seawall link failover {name}` in the other cluster, which lacks {lost} of the link's topics"),
            )
        }
        false => ("goes on", format!("the topics of link {}, which the other cluster owns", link.name)),
    };
    let backup = health.backup.as_ref().map(|backup| {
        ("to do", format!("`seawall backup restore` in a new cluster; the backup lacks {}", last(backup.rpo_seconds)))
    });
    let lines: Vec<_> = health.links.iter().map(link).chain(backup).collect();
    if lines.is_empty() { vec![("only copy", "everything: there is no link and no backup".to_owned())] } else { lines }
}

#[cfg(test)]
mod tests {
    use super::*;
    use client_core::admin::wire;

    fn link(state: &str) -> LinkFigures {
        LinkFigures { name: "dr".into(), state: state.into(), lag_records: Some(3), rpo_seconds: Some(1.5) }
    }

    #[test]
    fn the_loss_of_the_whole_cluster_names_what_is_left() {
        let all = SiteLoss::from(&wire::SiteLoss { has_all_brokers: true, ..Default::default() });
        let mut health = Health::new(&Default::default(), Vec::new());
        let loss = Loss::of_nodes("eu", &all, 0, &health);
        assert_eq!((loss.level, loss.verdict.as_str()), (Level::Broken, "everything stops"));
        assert_eq!(loss.details[1].text, "everything: there is no link and no backup");
        health.links.push(link("owning"));
        let expected =
            "`seawall link failover dr` in the other cluster, which lacks the last 1.5 s of the link's topics";
        assert_eq!(Loss::of_nodes("eu", &all, 0, &health).details[1].text, expected);
    }

    #[test]
    fn the_loss_of_a_mirror_stops_writes_only_if_the_lag_is_bounded() {
        let terms = Some(wire::LinkTerms { max_lag_ms: 30_000, ..Default::default() });
        let bounded = LinkEnd::from(wire::LinkRecord { terms, ..Default::default() });
        assert_eq!(Loss::of_peer(&link("owning"), None).level, Level::Weak);
        assert_eq!(Loss::of_peer(&link("owning"), Some(&bounded)).verdict, "stops writes");
        assert_eq!(Loss::of_peer(&link("mirroring"), None).details[1].text, "the last 1.5 s of them (now 3 records)");
    }
}
