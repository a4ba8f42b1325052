//! The reference of error codes and exit codes.

use super::markdown::{Page, code, escape};
use broker::fatal::Fatal;
use client::cli::{Exit, Failure};
use protocol::error::{ApiError, Effect, ErrorCode, Next};
use std::collections::BTreeSet;

const EXITS: [(Exit, &str); 9] = [
    (Exit::Ok, "The command has done its work."),
    (Exit::Other, "It has failed for a reason that has no code of its own."),
    (Exit::Usage, "The command, a value or a configuration file is wrong. Nothing was done."),
    (Exit::ConditionFalse, "A check has failed: the cluster is not healthy, nodes differ, or data is damaged."),
    (Exit::NotFound, "The topic, partition, broker, group, transactional id, user, link, store or cut does not exist."),
    (Exit::Denied, "The login has failed, or the user lacks a permission."),
    (Exit::Refused, "A safety rule forbids the change. The message says which."),
    (Exit::Unreachable, "No node answered in time. A change may have been made all the same."),
    (Exit::Partial, "Only a part of the work was done."),
];

/// The values of an error's `field` on which Kafka's code depends: the kinds of resource that an ACL can be for.
const RESOURCES: [&str; 4] = ["topic", "group", "transactional-id", "cluster"];

pub(super) fn page() -> Page {
    let mut page = Page::new("Errors", "protocol/src/error.rs or deploy/program/commands/src/docs/errors.rs");
    page.heading(2, "Exit codes");
    page.table(["code", "meaning"], EXITS.map(|(exit, meaning)| [(exit as u8).to_string(), meaning.to_owned()]));
    page.paragraph(
        "A node stops itself if going on could damage data, and says why at the end of its log. A controller then ends with SIGABRT, \
         and a broker with one of these codes:",
    );
    let fatal = [
        (
            Fatal::Metadata(String::new()),
            "It cannot apply the controllers' metadata, or its own history differs from theirs.",
        ),
        (Fatal::Replaced(String::new()), "Another process has registered with its `node.id`."),
        (Fatal::Invariant(String::new()), "It has found a bug in itself."),
        (Fatal::Disk(String::new()), "A write or a sync has failed, or a file that it needs is damaged."),
    ];
    page.table(["code", "meaning"], fatal.map(|(why, meaning)| [why.exit_code().to_string(), meaning.to_owned()]));

    page.heading(2, "Error codes");
    page.paragraph(
        "Seawall's command line, its Rust client, its gRPC interface and the logs of its nodes use these names. \
         A gRPC error carries a `google.rpc.Status` in `grpc-status-details-bin`, with a `seawall.common.v1.Error` among its details.\n\n\
         * **retry** says whether the same request can succeed later. Seawall's client retries by itself until its time is up.\n\
         * **outcome** says whether the failed request may have taken effect all the same. If that is unknown, check before you \
         repeat a change by hand.\n\
         * **exit** is the exit code of a command that fails with this error.\n\
         * **Kafka** is the code that Kafka's clients get instead. It is chosen so that they react in the right way, even where Kafka \
         has a closer name. Some of Kafka's APIs, such as those of groups and transactions, have further codes of their own.",
    );
    page.table(
        ["error", "number", "meaning", "retry", "outcome", "exit", "Kafka"],
        ErrorCode::ALL.iter().copied().map(row),
    );
    page
}

fn row(error: ErrorCode) -> [String; 7] {
    let retry = match error.next() {
        Next::Retry => "after a pause",
        Next::RefreshMetadata => "with fresh metadata",
        Next::FindController => "at the active controller",
        Next::GiveUp => "no",
    };
    let outcome = match error.effect() {
        Effect::None => "not done",
        Effect::Unknown => "unknown",
    };
    let refusal =
        client::Error::Refused { request: "", node: String::new(), error: Box::new(ApiError::new(error, "")) };
    let kafka: BTreeSet<String> =
        RESOURCES.iter().map(|field| kafka_name(&ApiError::bad(error, field, "", ""))).collect();
    [
        code(error.name()),
        (error as u16).to_string(),
        escape(error.meaning()),
        retry.to_owned(),
        outcome.to_owned(),
        (Failure::from(refusal).exit as u8).to_string(),
        Vec::from_iter(kafka).join(", "),
    ]
}

/// Kafka's code for an error, as its clients print it: `NOT_LEADER_OR_FOLLOWER` (6).
fn kafka_name(error: &ApiError) -> String {
    let kafka = broker::kafka_error(error);
    let mut name = String::new();
    for letter in format!("{kafka:?}").chars() {
        if letter.is_ascii_uppercase() && !name.is_empty() {
            name.push('_');
        }
        name.push(letter.to_ascii_uppercase());
    }
    // The only one of Kafka's names that does not follow the pattern.
    if name == "INVALID_TOPIC" {
        name.push_str("_EXCEPTION");
    }
    format!("`{name}` ({})", kafka as i16)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_has_the_exit_codes_that_the_help_names() {
        let in_help: Vec<u8> = client::cli::EXIT_CODES.split(' ').filter_map(|word| word.parse().ok()).collect();
        assert_eq!(in_help, EXITS.map(|(exit, _)| exit as u8));
    }
}
