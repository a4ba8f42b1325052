//! The reference of commands, from their definitions for clap.

use super::markdown::{Page, code, code_list, escape, sentence};
use clap::builder::PossibleValue;
use clap::{Arg, ArgAction, Command};
use client::cli::EXIT_CODES;

pub(super) fn page(program: Command) -> Page {
    let mut program = program.disable_help_subcommand(true);
    program.build();
    let mut page = Page::new("Commands", "the help texts of the commands");
    page.paragraph(
        "`seawall COMMAND --help` and `man seawall-COMMAND` show the same texts. `seawall --version` prints the version, and the \
         commit that the program was built from. [Errors](errors.md#exit-codes) lists the exit codes.",
    );
    let overview = visible(&program).map(|command| {
        let name = command.get_name();
        let about = command.get_about().map(|about| sentence(&about.to_string()));
        [format!("[`{name}`](#seawall-{name})"), about.unwrap_or_default()]
    });
    page.table(["command", "purpose"], overview);
    page.heading(2, "Options of all commands");
    page.table(["option", "meaning"], program.get_arguments().filter(|argument| argument.is_global_set()).map(row));
    for command in visible(&program) {
        describe(&mut page, command, "seawall", 2);
    }
    page
}

fn visible(parent: &Command) -> impl Iterator<Item = &Command> {
    parent.get_subcommands().filter(|command| !command.is_hide_set())
}

/// Adds a section for a command, and sections below it for its subcommands.
fn describe(page: &mut Page, command: &Command, parent: &str, level: usize) {
    let name = format!("{parent} {}", command.get_name());
    page.heading(level, &name);
    if let Some(about) = command.get_long_about().or(command.get_about()) {
        page.paragraph(&sentence(&about.to_string()));
    }
    let usage = command.clone().render_usage().to_string();
    let forms: Vec<&str> = usage.trim_start_matches("Usage:").lines().map(str::trim).collect();
    page.paragraph(&format!("```text\n{}\n```", forms.join("\n")));
    let own = command.get_arguments().filter(|argument| {
        let is_help = matches!(argument.get_action(), ArgAction::Help);
        !(is_help || argument.is_global_set() || argument.is_hide_set())
    });
    page.table(["argument", "meaning"], own.map(row));
    match command.get_after_long_help().or(command.get_after_help()).map(ToString::to_string) {
        // The page of errors has these.
        Some(notes) if notes == EXIT_CODES => {}
        // Such texts are laid out for a terminal.
        Some(notes) if notes.contains('\n') => page.paragraph(&format!("```text\n{}\n```", notes.trim_end())),
        Some(notes) => page.paragraph(&sentence(&notes)),
        None => {}
    }
    for subcommand in visible(command) {
        describe(page, subcommand, &name, level + 1);
    }
}

fn row(argument: &Arg) -> [String; 2] {
    let name = match (argument.get_short(), argument.get_long()) {
        (Some(short), Some(_)) => format!("-{short}, {argument}"),
        _ => argument.to_string(),
    };
    let mut meaning = Vec::new();
    meaning.extend(argument.get_long_help().or(argument.get_help()).map(|help| sentence(&help.to_string())));
    if argument.get_action().takes_values() {
        let values: Vec<String> = argument.get_possible_values().iter().filter_map(possible_value).collect();
        // Where they are hidden, the help text names them.
        if !values.is_empty() && !argument.is_hide_possible_values_set() {
            meaning.push(format!("Values: {}.", values.join(", ")));
        }
        let defaults = code_list(argument.get_default_values().iter().filter_map(|value| value.to_str()));
        if !defaults.is_empty() {
            meaning.push(format!("Default: {defaults}."));
        }
    }
    meaning.extend(argument.get_env().map(|variable| format!("Environment: `{}`.", variable.display())));
    [code(&name), meaning.join(" ")]
}

fn possible_value(value: &PossibleValue) -> Option<String> {
    let help = value.get_help().map(|help| format!(" ({})", escape(&help.to_string())));
    (!value.is_hide_set()).then(|| code(value.get_name()) + &help.unwrap_or_default())
}
