//! `seawall docs`: writes the manual pages and the pages of docs/reference. Both are generated from the definitions that the program
//! itself uses, so they cannot differ from what it does.

mod client_options;
mod commands;
mod errors;
mod markdown;
mod metrics;
mod node_settings;
mod settings;

use crate::role::failed;
use clap::{Args, Subcommand};
use client::cli::{Exit, Failure};
use std::io;
use std::path::{Path, PathBuf};

#[derive(Debug, Args)]
pub(crate) struct DocsArgs {
    #[command(subcommand)]
    what: What,
}

#[derive(Debug, Subcommand)]
enum What {
    /// Write a manual page for each command
    Man {
        /// Folder for the pages, such as /usr/local/share/man/man1; it is created if necessary
        dir: PathBuf,
    },
    /// Write the reference of commands, settings, client options, errors and metrics, in Markdown
    Reference {
        /// Folder for the pages; it is created if necessary
        dir: PathBuf,
    },
}

pub(crate) fn run(args: &DocsArgs, program: clap::Command) -> Result<Exit, Failure> {
    let (What::Man { dir } | What::Reference { dir }) = &args.what;
    let written = std::fs::create_dir_all(dir).and_then(|()| match args.what {
        What::Man { .. } => clap_mangen::generate_to(program, dir),
        What::Reference { .. } => write_reference(program, dir),
    });
    written.map_err(|error| failed(format!("cannot write to {}: {error}", dir.display())))?;
    Ok(Exit::Ok)
}

fn write_reference(program: clap::Command, dir: &Path) -> io::Result<()> {
    let pages = [
        ("commands.md", commands::page(program)),
        ("settings.md", settings::page()),
        ("client-options.md", client_options::page()),
        ("errors.md", errors::page()),
        ("metrics.md", metrics::page()),
    ];
    pages.into_iter().try_for_each(|(name, page)| std::fs::write(dir.join(name), page.into_text()))
}
