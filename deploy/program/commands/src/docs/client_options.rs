//! The reference of client options. Defaults are read from new configs, and ranges from the errors for a wrong value.

use super::markdown::{Page, code, code_list, sentence};
use super::settings::{range, with_unit};
use client::config::{
    CLIENT_OPTIONS, CONSUMER_OPTIONS, ClientConfig, ConfigError, ConsumerConfig, OptionDoc, PRODUCER_OPTIONS,
    ProducerConfig,
};

const HEADER: [&str; 4] = ["option", "default", "allowed", "meaning"];

/// The option that has no default: every config is created with it.
const BOOTSTRAP: &str = "bootstrap.servers";

/// Neither a number nor one of any option's words. No file has this name, so `password.file` reads nothing.
const WRONG: &str = "\0";

pub(super) fn page() -> Page {
    let mut page = Page::new("Client options", "the tables in the client's config.rs");
    page.paragraph(
        "These are the options of Seawall's own Rust client and command line. Most have Kafka's names. Give them with `-X`, as in \
         `seawall produce events -X linger.ms=50`, or in Rust with `ProducerConfig::new(bootstrap)?.set(\"linger.ms\", \"50\")?`. \
         The defaults are those of the Rust client. Commands change some of them, for example the timeouts, to suit their own flags.",
    );
    let client = ClientConfig::new("localhost:9092").expect("this is a host and a port");
    let (producer, consumer) =
        (ProducerConfig::with_client(client.clone()), ConsumerConfig::with_client(client.clone()));

    page.heading(2, "All clients");
    let common = |option: &OptionDoc| row(option, client.get(option.key), client.clone().set(option.key, WRONG).err());
    page.table(HEADER, CLIENT_OPTIONS.iter().map(common));

    page.heading(2, "Producers");
    let of_producer =
        |option: &OptionDoc| row(option, producer.get(option.key), producer.clone().set(option.key, WRONG).err());
    page.table(HEADER, PRODUCER_OPTIONS.iter().map(of_producer));

    page.heading(2, "Consumers");
    let of_consumer =
        |option: &OptionDoc| row(option, consumer.get(option.key), consumer.clone().set(option.key, WRONG).err());
    page.table(HEADER, CONSUMER_OPTIONS.iter().map(of_consumer));
    page
}

fn row(option: &OptionDoc, default: Option<String>, refusal: Option<ConfigError>) -> [String; 4] {
    let default = match default {
        _ if option.key == BOOTSTRAP => "required".to_owned(),
        Some(value) => with_unit(option.key, &value),
        None => "none".to_owned(),
    };
    let allowed = match refusal {
        _ if option.key.ends_with(".file") => "a file".to_owned(),
        Some(ConfigError::Invalid { limit, .. }) => shorten(&limit),
        _ => "text".to_owned(),
    };
    [code(option.key), default, allowed, sentence(option.doc)]
}

/// What an error says is allowed, in the form that the page of settings uses.
fn shorten(limit: &str) -> String {
    if let Some(words) = limit.strip_prefix("one of ") {
        return code_list(words.split(", "));
    }
    let bounds = limit.strip_prefix("a whole number from ").and_then(|bounds| bounds.split_once(" to "));
    match bounds.map(|(min, max)| (min.parse(), max.parse())) {
        Some((Ok(min), Ok(max))) => range(min, max),
        _ => code(limit),
    }
}
