//! The `-X` settings of a drill: those of the cluster, the producers' `acks`, and two of the nodes. Other keys of nodes are refused, because
//! they name addresses and files, and a drill must stay within its own.

use super::shape::Shape;
use protocol::metadata::configs::{self, AUTHORIZATION_KEYS};
use protocol::metadata::record::ConfigResource;
use protocol::timers::Timers;
use std::str::FromStr;

pub(super) const RTT: &str = "max.inter.dc.rtt.ms";
pub(super) const LOG_LEVEL: &str = "log.level";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Setting {
    /// Whether producers wait for all in-sync replicas.
    AcksAll(bool),
    RttMs(u64),
    LogLevel(String),
    Cluster(String, String),
}

impl FromStr for Setting {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (key, value) = text.split_once('=').ok_or("write KEY=VALUE, as in survive=broker")?;
        match (key.trim(), value.trim()) {
            ("acks", "all" | "-1") => Ok(Self::AcksAll(true)),
            ("acks", "1") => Ok(Self::AcksAll(false)),
            ("acks", value) => Err(format!("acks is {value}, allowed: all or 1; a drill checks acknowledged records")),
            (RTT, value) => {
                let rtt_ms = value.parse().map_err(|_| format!("{RTT} is {value}, allowed: a whole number"))?;
                Timers::checked(rtt_ms).map(|_| Self::RttMs(rtt_ms)).map_err(|error| error.to_string())
            }
            (LOG_LEVEL, value) => match crate::logging::settings(None, Some(value)) {
                Ok(_) => Ok(Self::LogLevel(value.to_owned())),
                Err(error) => Err(error.to_string()),
            },
            (key, _) if AUTHORIZATION_KEYS.contains(&key) => {
                Err(format!("{key} needs logins, which a drill does not have"))
            }
            (key, _) if configs::definition(key).is_none() => Err(format!(
                "the key is {key}, allowed: acks, {RTT}, {LOG_LEVEL}, or a setting of the cluster or its topics"
            )),
            (key, value) => match configs::check(ConfigResource::Cluster, key, value) {
                Ok(()) => Ok(Self::Cluster(key.to_owned(), value.to_owned())),
                Err(error) => Err(error.to_string()),
            },
        }
    }
}

/// All settings of a command. Of two for the same key, the later one counts.
#[derive(Debug, Clone)]
pub(super) struct Settings(Vec<Setting>);

impl Settings {
    pub(super) fn new(settings: &[Setting]) -> Self {
        Self(settings.to_vec())
    }

    pub(super) fn acks_all(&self) -> bool {
        self.0.iter().rfind(|setting| matches!(setting, Setting::AcksAll(_))) != Some(&Setting::AcksAll(false))
    }

    pub(super) fn log_level(&self) -> Option<&str> {
        self.0.iter().rev().find_map(|setting| match setting {
            Setting::LogLevel(level) => Some(level.as_str()),
            _ => None,
        })
    }

    /// The shape with these settings. They also win over those that `--like` has found on topics.
    pub(super) fn applied_to(&self, mut shape: Shape) -> Shape {
        for setting in &self.0 {
            match setting {
                Setting::RttMs(rtt_ms) => shape.rtt_ms = *rtt_ms,
                Setting::Cluster(key, value) => {
                    shape.topics.iter_mut().for_each(|topic| topic.configs.retain(|(own, _)| own != key));
                    shape.configs.insert(key.clone(), value.clone());
                }
                Setting::AcksAll(_) | Setting::LogLevel(_) => {}
            }
        }
        shape
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_that_could_lead_out_of_the_drill_and_wrong_values_are_refused() {
        for bad in ["data.dir=/", "controllers=h:1", "acks=0", "survive=moon", "max.inter.dc.rtt.ms=0", "survive"] {
            assert!(bad.parse::<Setting>().is_err(), "{bad}");
        }
        let settings = ["acks=all", "survive=broker", "acks=1"].map(|text| text.parse().unwrap());
        assert_eq!(settings[1], Setting::Cluster("survive".to_owned(), "broker".to_owned()));
        assert!(!Settings::new(&settings).acks_all() && Settings::new(&[]).acks_all());
    }
}
