//! Commands whose output nobody reads, as in `seawall dev | head`.

use crate::program;
use integration_tests::kit::{Options, TestCluster, eventually};
use rustix::process::{Pid, Signal, kill_process};
use std::io::PipeWriter;
use std::process::Command;

fn closed_pipe() -> PipeWriter {
    std::io::pipe().expect("a pipe can be made").1
}

fn unread(cluster: &TestCluster, line: &str) -> Command {
    let mut command = cluster.command(line);
    command.env("XDG_STATE_HOME", cluster.folder()).stdout(closed_pipe()).stderr(closed_pipe());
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
fn output_that_is_lost_on_a_full_disk_fails_the_command() {
    let full = std::fs::OpenOptions::new().write(true).open("/dev/full").expect("Linux has it");
    let mut command = integration_tests::kit::seawall(program());
    let output = command.args(["format", "--new-id"]).stdout(full).output().expect("the program runs");
    let said = integration_tests::kit::stderr(&output);
    assert!(!output.status.success() && said.starts_with("error: cannot write to stdout"), "{said}");
}
