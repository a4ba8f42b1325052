//! Logging of a node: `tracing` events to stderr, as text or JSON lines.

use std::io::IsTerminal;
use tracing::level_filters::{LevelFilter, STATIC_MAX_LEVEL};
use tracing_subscriber::filter::{ParseError, Targets};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

/// Format of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Format {
    #[default]
    Text,
    /// A JSON object for each event.
    Json,
}

/// Checks `log.format` and `log.level`; None stands for the default. Errors: the key, its value and what is allowed.
pub fn settings(format: Option<&str>, level: Option<&str>) -> Result<(Format, Targets), String> {
    let format = match format.unwrap_or("text") {
        "text" => Format::Text,
        "json" => Format::Json,
        other => return Err(format!("config log.format is {other:?}, allowed: text, json")),
    };
    let level = level.unwrap_or("info");
    let wrong = |why: &str| {
        let allowed = "error, warn, info, debug, trace, or target=level pairs";
        format!("config log.level is {level:?}, allowed: {allowed} ({why})")
    };
    let filter: Targets = quieted(level).parse().map_err(|error: ParseError| wrong(&error.to_string()))?;
    // To the parser, a single unknown word is the name of a target: a misspelt level would turn off all other logging.
    let lone = !level.contains(['=', ',', ':']);
    if lone && !["off", "error", "warn", "info", "debug", "trace"].contains(&level.to_lowercase().as_str()) {
        return Err(wrong("not a level"));
    }
    // Release builds leave out the events of the finest levels.
    if is_too_fine(&filter, STATIC_MAX_LEVEL) {
        return Err(format!("config log.level is {level:?}, the finest level of this build is {STATIC_MAX_LEVEL}"));
    }
    Ok((format, with_broker_modules(filter)))
}

/// Lets names such as `broker::shard` select the modules in the crates of the broker's layers.
fn with_broker_modules(filter: Targets) -> Targets {
    let pairs: Vec<_> = filter.iter().collect();
    if !pairs.iter().any(|(target, _)| target.starts_with("broker::")) {
        return filter;
    }
    let added = broker::log_targets::by_module(&pairs, filter.default_level().unwrap_or(LevelFilter::OFF));
    filter.with_targets(added)
}

fn is_too_fine(filter: &Targets, most: LevelFilter) -> bool {
    filter.iter().map(|(_, level)| level).chain(filter.default_level()).any(|level| level > most)
}

/// Adds a filter for the Raft library to the levels info and warn. It logs a warning for each attempt to reach a peer that is down, which
/// the controller logs once, and an error for each message that arrives during a normal stop.
fn quieted(level: &str) -> String {
    let plain = ["info", "warn"].contains(&level.to_lowercase().as_str());
    let given = level.split(',').map(str::trim).filter(|part| !part.is_empty()).collect::<Vec<_>>().join(",");
    if plain { format!("{given},openraft=error,openraft::raft::raft_inner=off") } else { given }
}

/// Starts logging as a node does whose configuration says nothing about it.
pub(crate) fn install_default() {
    install(Format::Text, Targets::new().with_default(LevelFilter::INFO));
}

/// Starts logging. A second call in the same process has no effect.
pub(crate) fn install(format: Format, filter: Targets) {
    let (filtered, lines) =
        (tracing_subscriber::registry().with(filter), tracing_subscriber::fmt::layer().with_writer(std::io::stderr));
    let _ = match format {
        Format::Text => filtered.with(lines.with_ansi(std::io::stderr().is_terminal())).try_init(),
        Format::Json => filtered.with(lines.json().flatten_event(true)).try_init(),
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrong_settings_are_refused() {
        assert!(settings(None, None).is_ok());
        assert!(settings(Some("json"), Some("warn, broker=debug,")).is_ok());
        assert!(settings(Some("xml"), None).is_err_and(|error| error.contains("log.format")));
        for bad in ["loud", "broker=loud"] {
            assert!(settings(None, Some(bad)).is_err_and(|error| error.contains("log.level")), "{bad}");
        }
    }

    #[test]
    fn the_names_of_a_brokers_parts_select_their_messages_in_whatever_crate() {
        let shows = |levels, target| {
            settings(None, Some(levels)).expect("a filter").1.would_enable(target, &tracing::Level::DEBUG)
        };
        let (core, dialer) = ("broker_engine::shard::core", "broker_engine::shard::leader_dialer");
        for (levels, expected) in [
            ("info,broker=debug", [true, true]),
            ("info,broker::shard=debug", [true, false]),
            ("info,broker::shard::core=debug", [true, false]),
            ("info,broker::replication=debug", [false, true]),
            ("info,broker=debug,broker::shard=warn", [false, true]),
            ("info,broker_engine=debug,broker::kafka=warn", [true, true]),
        ] {
            assert_eq!([shows(levels, core), shows(levels, dialer)], expected, "{levels}");
        }
    }

    #[test]
    fn levels_that_this_build_does_not_support_are_refused() {
        let too_fine = |levels: &str, most| is_too_fine(&levels.parse().expect("levels"), most);
        assert!(too_fine("info,broker=trace", LevelFilter::DEBUG) && too_fine("trace", LevelFilter::DEBUG));
        assert!(
            !too_fine("info,broker=trace", LevelFilter::TRACE) && !too_fine("info,broker=debug", LevelFilter::DEBUG)
        );
    }

    #[test]
    fn the_raft_library_logs_only_errors_unless_asked_for_more() {
        let filter = |level| settings(None, level).expect("a filter").1.to_string();
        for quiet in [None, Some("info"), Some("WARN")] {
            assert!(filter(quiet).contains("openraft=error"), "{quiet:?}: {}", filter(quiet));
        }
        for asked in ["debug", "trace", "info,openraft=info", "error"] {
            assert!(!filter(Some(asked)).contains("openraft=error"), "{asked}");
        }
    }
}
