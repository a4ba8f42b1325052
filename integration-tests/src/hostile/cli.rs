//! The command `seawall-hostile`.

use super::attacks::ATTACKS;
use super::run::{Run, Size, attacks};
use crate::kit::SmallDisk;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

const USAGE: &str = "usage: seawall-hostile all|ATTACK...|overload|large-requests|full-disk [--seconds N] [--clients N] [--connections N] [--streams N] [--tls] \
                     [--same-address] [--turns N] [--strict] [--program FILE]";

/// Exit code: this machine cannot mount a small file system.
const NO_DISK: u8 = 4;

/// The kind of test.
enum What {
    Attacks,
    Overload,
    LargeRequests,
    FullDisk,
}

/// The arguments.
struct Options {
    what: What,
    size: Size,
    names: Vec<String>,
    /// How many clients send requests at the same time in `large-requests`.
    clients: u32,
    program: Option<PathBuf>,
}

/// Runs the command.
pub fn main(words: &[String]) -> ExitCode {
    let options = match read(words) {
        Ok(options) => options,
        Err(why) => {
            eprintln!("{why}\n{USAGE}");
            return ExitCode::from(2);
        }
    };
    let default_path = || std::env::current_exe().map(|here| here.with_file_name("seawall-power-loss"));
    let program = match options.program.map_or_else(default_path, Ok) {
        Ok(program) => program.to_string_lossy().into_owned(),
        Err(error) => {
            eprintln!("{error}");
            return ExitCode::FAILURE;
        }
    };
    let outcome = match options.what {
        What::Attacks => attacks(&program, options.size, &options.names),
        What::Overload => Run::start(&program, options.size).and_then(|mut run| run.overload(options.size.lasts)),
        What::LargeRequests => {
            Run::start(&program, options.size).and_then(|mut run| run.large_requests(options.clients))
        }
        What::FullDisk => {
            if let Some(why) = SmallDisk::refusal(|at| SmallDisk::mount(&at.with_extension("image"), at)) {
                eprintln!("this machine cannot mount a small file system, so nothing was tested: {why}");
                return ExitCode::from(NO_DISK);
            }
            Run::start(&program, options.size).and_then(|mut run| run.full_disks())
        }
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            eprintln!("{why}");
            ExitCode::FAILURE
        }
    }
}

fn read(words: &[String]) -> Result<Options, String> {
    let size = Size {
        lasts: Duration::from_secs(30),
        connections: 2_000,
        streams: 200,
        // With this many descriptors, one address may have a little more than 200 connections.
        descriptors: 1_200,
        tls: false,
        same_address: false,
        turns: 1,
        strict: false,
    };
    let mut options = Options { what: What::Attacks, size, names: Vec::new(), clients: 100, program: None };
    let (mut all, mut words) = (false, words.iter());
    while let Some(word) = words.next() {
        let mut text = || words.next().ok_or(format!("{word} needs a value"));
        let number = |text: &String| text.parse::<u32>().map_err(|_| format!("{word} {text}: not a number"));
        match word.as_str() {
            "--seconds" => options.size.lasts = Duration::from_secs(u64::from(number(text()?)?)),
            "--connections" => options.size.connections = number(text()?)?,
            "--clients" => options.clients = number(text()?)?.max(1),
            "--streams" => options.size.streams = number(text()?)?,
            "--turns" => options.size.turns = number(text()?)?.max(1),
            "--program" => options.program = Some(PathBuf::from(text()?)),
            "--tls" => options.size.tls = true,
            "--same-address" => options.size.same_address = true,
            // `--judge-times` is an alias of `--strict`.
            "--strict" | "--judge-times" => options.size.strict = true,
            "all" => all = true,
            "overload" => (options.what, all) = (What::Overload, true),
            "large-requests" => (options.what, all) = (What::LargeRequests, true),
            "full-disk" => (options.what, all) = (What::FullDisk, true),
            name if ATTACKS.iter().any(|(known, _)| *known == name) => options.names.push(name.to_owned()),
            other => {
                let known: Vec<&str> = ATTACKS.iter().map(|(name, _)| *name).collect();
                return Err(format!("{other}: no such attack; there are: {}", known.join(", ")));
            }
        }
    }
    if all || !options.names.is_empty() { Ok(options) } else { Err("which attack?".to_owned()) }
}
