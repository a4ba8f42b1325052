//! Commands whose output nobody reads, as in `seawall dev | head`.

use crate::program;
use deploy::dev::layout::NodeName;
use integration_tests::kit::{Options, TestCluster, eventually, seawall, stderr};
use rustix::process::{Pid, Signal, kill_process};
use std::io::{PipeWriter, Read};
use std::process::Command;

fn closed_pipe() -> PipeWriter {
    std::io::pipe().expect("a pipe can be made").1
}

fn unread(cluster: &TestCluster, line: &str) -> Command {
    let mut command = cluster.command(line);
    command.stdout(closed_pipe()).stderr(closed_pipe());
    command
}

#[test]
fn commands_do_their_work_and_exit_as_usual_if_nobody_reads_their_output() {
    let small = Options { controllers: 1, brokers: 1, dcs: 1, ..Options::default() };
    let cluster = TestCluster::formatted(program(), &small);
    let code = |line: &str| unread(&cluster, line).status().expect("the program runs").code();
    let place = format!("--data-dir {}", cluster.cluster.root().display());
    let (start, stop) = (format!("dev --no-console --no-kafka-port {place}"), format!("dev stop {place}"));
    let running = || cluster.cluster.running().expect("the test's own cluster");

    assert_eq!(code("format --new-id"), Some(0));
    assert_eq!((code(&format!("{start} --detach")), running()), (Some(0), 2));
    assert_eq!(code("topic describe missing"), cluster.cli("topic describe missing").status.code());
    assert_eq!((code(&stop), running()), (Some(0), 0));

    let mut dev = unread(&cluster, &start).spawn().expect("the program runs");
    eventually("both nodes run", || cluster.pids());
    kill_process(Pid::from_child(&dev), Signal::TERM).expect("it runs");
    let status = dev.wait().expect("it ends");
    assert_eq!(running(), 0, "it has ended with {status}");
}

#[test]
fn commands_that_print_records_stop_without_a_reader_and_commit_nothing() {
    let cluster = TestCluster::start(program(), &Options::default());
    cluster.run("topic create orders --partitions 1 --replicas 3");
    cluster.produce("orders", 0..10);
    let consume = "consume orders --group billing --from earliest --format %o";
    let mut follower = unread(&cluster, consume).spawn().expect("the program runs");
    eventually("it ends", || follower.try_wait().expect("our own process").ok_or_else(|| "it runs".to_owned()));
    assert_eq!(follower.wait().expect("it has ended").code(), Some(0));
    assert_eq!(cluster.run(&format!("{consume} -n 1")).trim(), "0");

    let dump = format!("log dump {} -o json", cluster.data_dir(NodeName::broker(1)).display());
    assert_eq!(unread(&cluster, &dump).status().expect("the program runs").code(), Some(0));
    fails_on_a_full_disk(&mut cluster.command(&dump));
}

#[test]
fn a_member_whose_reader_leaves_after_the_last_record_stops_and_commits_nothing() {
    let cluster = TestCluster::start(program(), &Options::default());
    cluster.run("topic create orders --partitions 1 --replicas 3");
    cluster.produce("orders", 0..1);
    let consume = "consume orders --group billing --from earliest --format offset=%o";
    let mut member = cluster.command(consume).spawn().expect("the program runs");
    // The record is written in one piece, so no later write tells the command that the pipe is closed.
    member.stdout.take().expect("it is a pipe").read_exact(&mut [0]).expect("the record is printed");
    eventually("it ends", || member.try_wait().expect("our own process").ok_or_else(|| "it runs".to_owned()));
    assert_eq!(member.wait().expect("it has ended").code(), Some(0));
    cluster.produce("orders", 1..2);
    assert_eq!(cluster.run(&format!("{consume} -n 1")).trim(), "offset=0");
}

fn fails_on_a_full_disk(command: &mut Command) {
    let full = std::fs::OpenOptions::new().write(true).open("/dev/full").expect("Linux has it");
    let output = command.stdout(full).output().expect("the program runs");
    let said = stderr(&output);
    assert!(!output.status.success() && said.contains("error: cannot write to stdout"), "{said}");
}

#[test]
fn output_that_is_lost_on_a_full_disk_fails_the_command() {
    fails_on_a_full_disk(seawall(program()).args(["format", "--new-id"]));
}
