//! Lets `seawall config set` and `unset` take the names that settings have on Kafka's brokers.

use crate::exit::{Exit, Failure};
use protocol::metadata::configs::{AUTHORIZATION, definition};
use protocol::metadata::properties::{self, AUTHORIZER, Outcome, Properties};

/// Keys with their values.
type Pairs = Vec<(String, String)>;

/// Translates Kafka's names and units to Seawall's, and returns a message for each pair that was changed. Keys that this program
/// does not know are passed on unchanged, because the cluster may be newer.
pub(super) fn translate(pairs: &[(String, String)]) -> Result<(Pairs, Vec<String>), Failure> {
    let foreign: Properties = pairs.iter().filter(|(key, _)| definition(key).is_none()).cloned().collect();
    let outcomes = properties::translate(&foreign);
    let (mut ours, mut notes) = (Vec::new(), Vec::new());
    for (name, written) in pairs {
        let refuse = |why: String| Err(Failure::new(Exit::Usage, format!("{name} cannot be set here: {why}")));
        match (outcomes.get(name.as_str()), properties::setting(name)) {
            _ if name == AUTHORIZER => return refuse(format!("{AUTHORIZATION}=true switches ACLs on")),
            (None | Some(Outcome::Unknown), _) => ours.push((name.clone(), written.clone())),
            (Some(Outcome::Sets { key, value }), _) => {
                notes.push(format!("{name}={written} is {key}={value} here"));
                ours.push(((*key).to_owned(), value.clone()));
            }
            (Some(Outcome::NoMeaning(why)), Some(key)) => {
                notes.push(format!("{name} is stored as {key}, and has no effect: {why}"));
                ours.push((key.to_owned(), written.clone()));
            }
            (Some(Outcome::Overridden { by }), _) => notes.push(format!("{name} is left out: {by} takes precedence")),
            (Some(Outcome::Refused(error)), _) => return Err(Failure::new(Exit::Usage, error.message.clone())),
            (Some(other), _) => return refuse(other.reason()),
        }
    }
    Ok((ours, notes))
}

/// Seawall's key for one of Kafka's names. Other names are returned unchanged.
pub(super) fn key(name: &str) -> String {
    properties::setting(name).filter(|_| name != AUTHORIZER).unwrap_or(name).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(line: &str) -> Result<String, String> {
        let pairs: Pairs = line.split(' ').map(|pair| crate::arguments::pair(pair).expect("a pair")).collect();
        let (pairs, _) = translate(&pairs).map_err(|failure| failure.text)?;
        Ok(pairs.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn names_of_kafka_are_translated_and_all_others_stay() {
        assert_eq!(
            set("log.retention.hours=-1 segment.ms=5 new.key=1"),
            Ok("retention.ms=-1 segment.ms=5 new.key=1".into())
        );
        assert_eq!(set("log.retention.hours=1 log.retention.ms=7"), Ok("retention.ms=7".into()));
        assert_eq!(set("log.preallocate=true"), Ok("preallocate=true".into()));
        assert_eq!([key("log.retention.hours"), key("retention.ms")], ["retention.ms"; 2]);
    }

    #[test]
    fn a_refusal_names_what_does_the_same() {
        for (line, same) in [
            ("log.flush.interval.ms=5", "flush.policy"),
            ("log.dirs=/data", "data.dir"),
            ("authorizer.class.name=", "authorization.enable"),
            ("log.roll.hours=0", "segment.ms"),
        ] {
            assert!(set(line).is_err_and(|text| text.contains(same)), "{line}");
        }
    }
}
