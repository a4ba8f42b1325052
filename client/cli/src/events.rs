//! `seawall events`: what the cluster has decided, and why.

use super::arguments::{duration_ms, time_ms};
use super::context::Context;
use super::exit::{Exit, Failure};
use super::output::{cells, printable, table};
use crate::views::backup::time;
use crate::views::events::{Dropped, Event, EventList};
use clap::Args;
use transport::errln;

#[derive(Debug, Args)]
pub struct Arguments {
    /// How far to go back, such as 1h or 2026-11-21T10:00:00Z [default: all events that are kept]
    #[arg(long, value_name = "TIME", value_parser = since_ms)]
    since: Option<u64>,
}

/// Reads an age or a time into ms since 1970.
fn since_ms(text: &str) -> Result<u64, String> {
    match duration_ms(text) {
        Ok(_) => time_ms(&format!("{text} ago")),
        Err(_) => time_ms(text).map_err(|error| format!("{error}; or write an age, such as 1h")),
    }
}

pub(super) async fn run(arguments: Arguments, context: &Context) -> Result<Exit, Failure> {
    let view = EventList::gather(&context.admin()?, arguments.since.unwrap_or(0)).await?;
    context.out.show(&view, || text(&view))?;
    for Dropped { kind, until_ms } in &view.dropped {
        let (kind, until) = (printable(kind), time(*until_ms));
        errln!("warning: {kind} events up to {until} are no longer kept; the controllers have logged them");
    }
    Ok(Exit::Ok)
}

fn text(view: &EventList) -> String {
    if view.events.is_empty() {
        return "no events in that time".to_owned();
    }
    let row = |Event { at_ms, level, kind, subject, reason, .. }: &Event| {
        cells(&[&time(*at_ms), level, kind, &format!("{subject}: {reason}")])
    };
    table(&["time", "level", "event", "what and why"], view.events.iter().map(row))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::views::to_json;
    use client_core::admin::wire;
    use serde_json::json;

    #[test]
    fn since_takes_an_age_or_a_time_of_the_past() {
        assert_eq!(since_ms("1970-01-01T00:00:02Z"), Ok(2_000));
        assert!(since_ms("2h").expect("an age") < since_ms("1h").expect("an age"));
        assert_eq!(since_ms("1000years"), Ok(0));
        for wrong in ["", "0", "soon", "9999-01-01"] {
            assert!(since_ms(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn the_table_and_the_json_show_the_same() {
        let (kind, subjects, reason) = ("election".to_owned(), vec!["t/0".to_owned()], "why\x1b".to_owned());
        let dropped = vec![wire::DroppedEvents { kind: kind.clone(), until_ms: 1 }];
        let event =
            wire::ClusterEvent { number: 4, at_ms: 2, last_ms: 3, kind, is_warning: false, count: 9, subjects, reason };
        let view = EventList::from(&wire::ListEventsResponse { events: vec![event], dropped });
        let text = text(&view);
        assert!(text.contains("1970-01-01T00:00:00.002Z  info   election  t/0 and 8 more: why\\u{1b}"), "{text}");
        let event = json!({
            "number": 4, "at_ms": 2, "last_ms": 3, "level": "info", "kind": "election", "count": 9,
            "subject": "t/0 and 8 more", "reason": "why\x1b",
        });
        assert_eq!(to_json(&view), json!({"events": [event], "dropped": [{"kind": "election", "until_ms": 1}]}));
    }
}
