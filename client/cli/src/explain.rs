//! `seawall explain`: why a partition is in its state, and what the next failure would do to it.

use super::arguments::{TopicPartition, partition};
use super::context::Context;
use super::exit::{EXIT_CODES, Exit, Failure};
use super::output::{cells, id, ids, table};
use crate::views::explain::{Explanation, Loss};
use clap::Subcommand;

#[derive(Debug, Subcommand)]
#[command(after_help = EXIT_CODES)]
pub enum Verb {
    /// Explain the state of a partition, and what happens if a broker or data centre fails now
    Partition {
        /// The partition, such as orders/0
        #[arg(value_parser = partition, value_name = "TOPIC/PARTITION")]
        partition: TopicPartition,
    },
}

pub(super) async fn run(verb: Verb, context: &Context) -> Result<Exit, Failure> {
    let Verb::Partition { partition: wanted } = verb;
    let view = Explanation::gather(&context.admin()?, &wanted.topic, wanted.partition).await?;
    context.done(&view, || {
        let state = &view.state;
        let (leader, epoch) = (id(state.leader), state.leader_epoch);
        let [replicas, isr, elr] = [&state.replicas, &state.isr, &state.elr].map(|list| ids(list));
        let writes = if state.satisfies { "takes" } else { "REFUSES" };
        let mut text = format!(
            "{wanted}: leader {leader} (epoch {epoch}), replicas {replicas}, isr {isr}, elr {elr}, {writes} acks=all\n"
        );
        view.findings.iter().for_each(|finding| text.push_str(&format!("  {finding}\n")));
        let yes = |yes: bool| if yes { "yes" } else { "NO" };
        let row = |l: &Loss| cells(&[&l.what, &yes(l.writes_continue), &yes(l.acked_records_safe), &l.text]);
        let columns = ["if lost now", "writes go on", "acked records safe", "because"];
        format!("{text}\n{}", table(&columns, view.losses.iter().map(row)))
    })
}
