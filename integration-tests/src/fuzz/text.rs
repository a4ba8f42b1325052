//! Fuzz targets for text that people write: configuration files and command lines.

use super::mutate::EDGES;
use super::{Depth, values};
use crate::random::Random;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::Path;

/// A configuration file, as each role reads it.
pub(super) fn configuration_body(bytes: &[u8]) -> Depth {
    let text = String::from_utf8_lossy(bytes);
    let Ok(layered) = deploy::config::parse(Path::new("seawall.toml"), &text) else { return Depth::Refused };
    let flat: BTreeMap<String, String> = layered.values;
    let mut taken = controller::config::Config::from_flat(flat.clone()).is_ok();
    taken |= broker::config::Config::from_flat(flat.clone()).is_ok();
    for (key, value) in &flat {
        use protocol::ids::{BrokerId, TopicId};
        use protocol::metadata::record::ConfigResource;
        let resources =
            [ConfigResource::Cluster, ConfigResource::Broker(BrokerId(1)), ConfigResource::Topic(TopicId::default())];
        for resource in resources {
            if protocol::metadata::configs::check(resource, key, value).is_ok() {
                assert!(protocol::metadata::configs::definition(key).is_some(), "an unknown key was accepted: {key}");
                taken = true;
            }
        }
        value.parse::<protocol::locality::Locality>().ok();
    }
    if taken { Depth::Accepted } else { Depth::Decoded }
}

const BROKER: &str = "node.id = 2\nnode.locality = \"r/dc2/k\"\ndata.dir = \"/d\"\nclient.listen = \"127.0.0.1:9092\"\n\
                      internal.listen = \"127.0.0.1:9093\"\nmetrics.listen = \"127.0.0.1:9094\"\n\
                      controllers = [\"127.0.0.1:9001\", \"127.0.0.1:9002\"]\nshards = 2\n[log]\nlevel = \"info\"\n";

const CONTROLLER: &str = "node.id = 1\nnode.locality = \"r/dc1/k\"\ndata.dir = \"/d\"\nlisten = \"127.0.0.1:9001\"\n\
                          metrics.listen = \"127.0.0.1:9003\"\nsnapshot.every = 100\n\
                          voters = [\"1@h:9001@r/dc1/k#0190b6f0-0000-7000-8000-000000000000\"]\n";

pub(super) fn configurations() -> Vec<Vec<u8>> {
    let topic = "\"min.insync.replicas\" = 2\n\"flush.policy\" = \"interval\"\n\"retention.ms\" = -1\n\
                 \"segment.bytes\" = 1048576\n\"retention.bytes\" = 9223372036854775807\n";
    let mut corpus: Vec<Vec<u8>> = vec![
        BROKER.into(),
        CONTROLLER.into(),
        topic.into(),
        b"a = 1.5\nb = true\nc = [1, 2]\n[d.e]\nf = \"g\"\n".to_vec(),
    ];
    for key in protocol::metadata::configs::SCHEMA {
        corpus.push(format!("\"{}\" = 7\n", key.key).into_bytes());
    }
    corpus
}

/// A command line, with one argument on each line.
pub(super) fn arguments_body(bytes: &[u8]) -> Depth {
    let given = bytes.split(|byte| *byte == b'\n').map(|word| OsString::from_vec(word.to_vec()));
    match deploy::check_arguments(std::iter::once(OsString::from("seawall")).chain(given)) {
        Ok(_) => Depth::Accepted,
        Err(error) => {
            assert!(!error.to_string().is_empty(), "a refusal says why");
            Depth::Refused
        }
    }
}

/// Changes the order of arguments, repeats or removes some, or takes some from another command line.
pub(super) fn vary_arguments(rng: &mut Random, bytes: &[u8]) -> Vec<u8> {
    let mut words: Vec<Vec<u8>> = bytes.split(|byte| *byte == b'\n').map(<[u8]>::to_vec).collect();
    let other = rng.one_of(&arguments()).clone();
    if rng.chance(50) {
        values::list(rng, &mut words);
    } else {
        let others: Vec<&[u8]> = other.split(|byte| *byte == b'\n').collect();
        let at = usize::try_from(rng.below(words.len() as u64)).unwrap_or(0);
        words[at] = rng.one_of(&others).to_vec();
    }
    words.join(&b'\n')
}

/// Changes the order of lines, repeats or removes some, or adds a config with an extreme value.
pub(super) fn vary_configuration(rng: &mut Random, bytes: &[u8]) -> Vec<u8> {
    let mut lines: Vec<Vec<u8>> = bytes.split(|byte| *byte == b'\n').map(<[u8]>::to_vec).collect();
    if rng.chance(50) {
        values::list(rng, &mut lines);
    } else {
        let key = rng.one_of(protocol::metadata::configs::SCHEMA).key;
        let value = rng.one_of(&EDGES).cast_signed();
        lines.insert(0, format!("\"{key}\" = {value}").into_bytes());
    }
    lines.join(&b'\n')
}

pub(super) fn arguments() -> Vec<Vec<u8>> {
    let lines = [
        "topic create t --partitions 6 --replicas 3 --config min.insync.replicas=2",
        "topic alter t --set retention.ms=5 --unset segment.bytes",
        "produce t --acks all --key-delimiter : --compression zstd",
        "consume t --partition 0 --from 2026-01-01T00:00:00Z --until-end --count 7 --format %v",
        "consume t --from earliest -o json --timeout 10s -b a:1,b:2",
        "quorum add 4@host:9000@r/dc1/k#0190b6f0-0000-7000-8000-000000000000 --force",
        "partition elect --unclean t/0 --now --broker 2",
        "broker --config /f -X node.id=1",
        "dev --controllers 3 --brokers 3 --dcs 3 --port-base 9000 --detach --data-dir /d",
        "dev kill broker-2",
        "log dump /d/x --from 1",
        "format broker --config /f --cluster-id 0190b6f0-0000-7000-8000-000000000000",
        "bench failover -n 20",
        "explain partition t/0",
    ];
    lines.iter().map(|line| line.replace(' ', "\n").into_bytes()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sample_configurations_are_valid() {
        let read = |text| deploy::config::parse(Path::new("seawall.toml"), text).expect("it is TOML").values;
        assert_eq!(broker::config::Config::from_flat(read(BROKER)).err(), None);
        assert_eq!(controller::config::Config::from_flat(read(CONTROLLER)).err(), None);
    }

    #[test]
    fn the_sample_command_lines_are_accepted() {
        for line in arguments() {
            assert_eq!(arguments_body(&line), Depth::Accepted, "{}", String::from_utf8_lossy(&line));
        }
    }
}
