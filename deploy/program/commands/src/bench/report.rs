//! Runs systems in turns, several times, and reports the medians.

use super::error::BenchError;
use super::load::{Load, size};
use super::memory::write_back;
use super::meter::Window;
use super::run::{self, Run};
use super::target::say;
use clap::Args;
use serde::Serialize;
use std::time::Duration;

#[derive(Debug, Clone, Copy, Args)]
pub(super) struct Length {
    /// Number of runs. The result is their median
    #[arg(short = 'n', long, default_value_t = 3)]
    pub(super) runs: u32,
    /// Length of a run
    #[arg(long, default_value_t = 3.0, value_name = "SECONDS")]
    pub(super) seconds: f64,
    /// End a run earlier after this amount of data. Three times as much is written to disk
    #[arg(long, value_parser = size(0..=u64::MAX), default_value = "2GiB", value_name = "SIZE")]
    bytes: u64,
    /// Size of each of the three files of the ideal pipeline
    #[arg(long, value_parser = size(0..=u64::MAX), default_value = "256MiB", value_name = "SIZE")]
    pub(super) ideal_files: u64,
}

impl Length {
    pub(super) fn window(&self) -> Window {
        let length = Duration::from_secs_f64(self.seconds.clamp(0.01, 3600.0));
        Window { warm_up: length.min(Duration::from_secs(2)) / 4, length, bytes: self.bytes }
    }
}

/// Runs something for the window, and measures it.
pub(super) type System<'a> = Box<dyn Fn(Window) -> Result<Run, BenchError> + 'a>;

#[derive(Debug, Serialize)]
pub(super) struct Report {
    /// The load, if the ideal pipeline could run it, too.
    #[serde(skip_serializing_if = "Option::is_none")]
    load: Option<Load>,
    medians: Vec<Run>,
    runs: Vec<Run>,
    /// Why the result does not count, if so.
    pub(super) void: Vec<String>,
}

impl Report {
    /// Runs the systems in turns, under the same conditions.
    pub(super) fn of(length: &Length, load: Option<Load>, systems: &[System<'_>]) -> Result<Self, BenchError> {
        let mut runs: Vec<Vec<Run>> = vec![Vec::new(); systems.len()];
        for round in 1..=length.runs.max(1) {
            for (system, runs) in systems.iter().zip(&mut runs) {
                write_back();
                let run = system(length.window())?;
                say(&format!("run {round}: {}", run.line()));
                runs.push(run);
            }
        }
        let medians: Vec<Run> = runs.iter().filter_map(|runs| Run::median(runs)).collect();
        let void = medians.iter().flat_map(|run| run.why_void(&load.unwrap_or_default())).collect();
        Ok(Self { load, medians, runs: runs.concat(), void })
    }

    pub(super) fn table(&self) -> String {
        let void: String = self.void.iter().map(|why| format!("\nVOID: {why}")).collect();
        run::table(&self.medians) + &void
    }
}
