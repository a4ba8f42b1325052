//! Tests of what the command line accepts. The tests of the views pin its JSON.

use super::*;
use clap::{CommandFactory, Parser};

#[derive(Debug, Parser)]
struct Cli {
    #[command(flatten)]
    globals: Globals,
    #[command(subcommand)]
    command: Command,
}

fn parses(line: &str) -> Result<Cli, clap::Error> {
    Cli::try_parse_from(std::iter::once("seawall").chain(line.split(' ')))
}

#[test]
fn the_command_definitions_are_valid() {
    Cli::command().debug_assert();
}

#[test]
fn documented_commands_are_accepted() {
    let uuid = "0191b2c3-0000-7000-8000-0000000000aa";
    for line in [
        "topic create NAME --partitions 6 --replicas 3 --config a=b --config c=d",
        "topic list -o json",
        "topic describe NAME",
        "topic alter NAME --partitions 12 --config retention.ms=1 --unset flush.policy",
        "topic alter NAME --set retention.ms=1",
        "topic delete NAME --yes",
        "topic trim NAME --partition 1 --before end",
        "produce TOPIC",
        "produce TOPIC --acks all --key-delimiter : --compression lz4",
        r"produce TOPIC --acks 0 --key-delimiter \t -X linger.ms=1",
        "consume TOPIC --partition 3 --from earliest --until-end",
        "consume TOPIC --from latest --count 5",
        "consume TOPIC --from 17",
        "consume TOPIC --from -2h",
        "consume TOPIC --from @1700000000000",
        "consume TOPIC --from 2026-11-21T10:00:00 --format %o:%v -o json",
        "consume TOPIC --group NAME --from earliest",
        "consume TOPIC --group NAME -X group.instance.id=a",
        "group list",
        "group describe NAME OTHER -o json",
        "group lag",
        "group lag NAME",
        "group delete NAME --topic TOPIC --yes",
        "group reset-offsets NAME --to earliest",
        "group reset-offsets NAME --to -2h --topic t --topic u/3 --execute",
        "group reset-offsets NAME --shift-by -10",
        "group reset-offsets NAME --from-file offsets.csv --execute",
        "group reset-offsets NAME --from-group OTHER",
        "consume TOPIC --committed",
        "txn list",
        "txn list --open-for 10m --topic TOPIC -o json",
        "txn describe ID OTHER",
        "txn abort ID --yes",
        "-b h:1,h:2 cluster status",
        "cluster status -b h:1 -o json --check",
        "quorum status",
        &format!("quorum add 4@h:1@eu/dc1/r1#{uuid} --dry-run"),
        "quorum remove 3 --force --yes",
        &format!("quorum replace 3#ab 4@h:1@eu/dc1/r1#{uuid}"),
        "cluster health",
        "config list",
        "config list --broker 2 -o json",
        "config set reassignment.bytes.per.second=1000000 --broker 2",
        "config unset replica.lag.max.ms --dry-run",
        "broker list",
        "broker drain 2 --yes --wait 5m",
        "broker drain 2 --no-wait",
        "broker undrain 2 --keep-moves",
        "broker demote 2 --wait",
        "broker promote 2",
        "dc status",
        "dc status eu/dc1 --check -o json",
        "dc evacuate eu/dc1 --wait 5m",
        "dc evacuate eu/dc1 --undo",
        "link check --peer east",
        "link create dr --peer east --topics a.*,b --topics c --exclude-topics a.x --groups * --transactional-ids * --users u",
        "link create dr --peer east --topics * --max-lag 30s --throttle 100MiB --redirect --dry-run",
        "link list -o json",
        "link describe dr --partitions",
        "link alter dr --max-lag off --throttle off --no-redirect --peer west --groups=",
        "link pause dr",
        "link resume dr",
        "link delete dr --force --yes",
        "link switchover dr --cancel",
        "link failover dr --dry-run --keep-all",
        "link resync dr --yes",
        "link reopen dr --yes",
        "backup start --store far --plaintext --take-over",
        "backup status --topics -o json",
        "backup stop --yes",
        "backup pin before-upgrade",
        "backup restore --store far --history 01 --at 2026-11-21T10:00:00+01:00 --topic a --as b --execute --yes --no-wait",
        "backup restore --store far --cut 7 --group g* --users a,b --acls --quotas --configs cluster --configs topic:t",
        "backup restore --store far --pin p --inexact --skip-damaged --keep-records --user admin",
        "backup restore --cancel",
        "broker shutdown 2 --yes --wait",
        "partition describe t/0",
        "partition move t/0 --to 4,2,3 --fewer-dcs --wait",
        "partition status -o json",
        "partition cancel t/0 t/1",
        "partition cancel --all",
        "partition elect",
        "partition elect t/0 --unclean --dry-run",
        "partition elect t/0 --unclean --now --broker 2 --yes",
        "explain partition t/0",
        "metadata hash --timeout 5s",
    ] {
        parses(line).unwrap_or_else(|error| panic!("{line}: {error}"));
    }
}

#[test]
fn an_empty_name_does_not_remove_all_acls_of_a_user() {
    for option in ["--topic", "--group", "--transactional-id", "--"] {
        let parse = |value| Cli::try_parse_from(["seawall", "acl", "remove", "ann", option, value]);
        assert!(parse("read").is_ok() && parse("").is_err(), "{option}");
    }
}

#[test]
fn invalid_commands_are_usage_errors() {
    for line in [
        "topic create",
        "topic create t --config novalue",
        "produce t --acks 2",
        "produce t --key-delimiter ab",
        "consume t --from tomorrow",
        "consume t --format %z",
        "consume t --group g --partition 1",
        "consume t --group g --until-end",
        "group describe",
        "group reset-offsets g",
        "group reset-offsets g --to earliest --shift-by 5",
        "group reset-offsets g --to latest --topic t/x",
        "txn describe",
        "txn list --open-for soon",
        "partition describe t",
        "partition elect t/0 --now",
        "partition move t/0",
        "partition move t --to 1",
        "partition cancel",
        "broker drain 2 --no-wait --wait 5s",
        "config set novalue",
        "config set a=b --broker 1 --topic t",
        "link create dr --peer east",
        "link create dr --topics t",
        "backup start",
        "backup restore",
        "backup restore --store far --cut 7 --pin p",
        "backup restore --cancel --topic t",
        "link alter dr --redirect --no-redirect",
        "link alter dr --max-lag 0",
        "link switchover dr --cancel --dry-run",
        "quorum add 4",
        "-o yaml topic list",
    ] {
        assert_eq!(parses(line).expect_err(line).exit_code(), Exit::Usage as i32, "{line}");
    }
}

#[tokio::test]
async fn without_a_cluster_the_error_says_what_to_do() {
    let globals = Globals {
        bootstrap: Some("nonsense".into()),
        output: Format::Json,
        timeout: None,
        tls_ca: None,
        tls_cert: None,
        tls_key: None,
        user: None,
        password_file: None,
        token_file: None,
    };
    let context = Context { out: Output::new(Format::Json), globals };
    let failure = context.client_config().unwrap_err();
    assert_eq!(failure.exit, Exit::Usage);
    assert!(failure.text.contains("HOST:PORT"), "{}", failure.text);
    let failure = Failure::no_cluster("no dev cluster is running".into());
    assert!(failure.advice.is_some_and(|advice| advice.contains("seawall dev")));
}
