//! What a plan tells the operator: differences and warnings, both bounded in number.

use protocol::rpc::pb::backup::v1::{Difference, RestoreBackupResponse};

use crate::limits::{DIFFERENCES_MAX, NAMES_SHOWN_MAX, WARNINGS_MAX};

/// The first of some names, and how many there are.
#[derive(Debug, Default)]
pub(super) struct Names {
    shown: Vec<String>,
    count: usize,
    last: Option<String>,
}

impl Names {
    /// A name that comes several times in a row counts once.
    pub(super) fn push(&mut self, name: &str) {
        if self.last.replace(name.to_owned()).is_some_and(|last| last == name) {
            return;
        }
        self.count += 1;
        if self.shown.len() < NAMES_SHOWN_MAX {
            self.shown.push(name.to_owned());
        }
    }

    /// None if there are none.
    pub(super) fn text(&self) -> Option<String> {
        let shown = self.shown.join(", ");
        match self.count - self.shown.len() {
            _ if self.count == 0 => None,
            0 => Some(shown),
            more => Some(format!("{shown} and {more} more")),
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Report {
    changed: Vec<Difference>,
    kept: Vec<Difference>,
    differences: usize,
    warnings: Vec<(String, Names)>,
    has_more_warnings: bool,
}

impl Report {
    pub(super) fn differ(&mut self, kind: &str, subject: String, [now, then]: [Option<String>; 2], is_kept: bool) {
        self.differences += 1;
        let list = if is_kept { &mut self.kept } else { &mut self.changed };
        if list.len() < DIFFERENCES_MAX {
            list.push(Difference { kind: kind.to_owned(), subject, now, then, is_kept });
        }
    }

    pub(super) fn warn(&mut self, text: &str) {
        self.warning(text);
    }

    /// The same warning about many things becomes one, with their names at its end.
    pub(super) fn warn_of(&mut self, name: &str, text: &str) {
        if let Some(names) = self.warning(text) {
            names.push(name);
        }
    }

    fn warning(&mut self, text: &str) -> Option<&mut Names> {
        let index = self.warnings.iter().position(|(known, _)| known == text).unwrap_or(self.warnings.len());
        self.has_more_warnings |= index == WARNINGS_MAX;
        if index == self.warnings.len() && index < WARNINGS_MAX {
            self.warnings.push((text.to_owned(), Names::default()));
        }
        self.warnings.get_mut(index).map(|(_, names)| names)
    }

    /// Lists what changes before what is kept.
    pub(super) fn into_response(self) -> RestoreBackupResponse {
        let differences: Vec<_> = self.changed.into_iter().chain(self.kept).take(DIFFERENCES_MAX).collect();
        let line = |(text, names): (String, Names)| match names.text() {
            Some(names) => format!("{text}: {names}"),
            None => text,
        };
        let more = self.has_more_warnings.then(|| "there are more warnings than a plan shows".to_owned());
        RestoreBackupResponse {
            omitted_differences: (self.differences - differences.len()) as u64,
            differences,
            warnings: self.warnings.into_iter().map(line).chain(more).collect(),
            ..Default::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_with_two_mechanisms_is_named_once() {
        let mut report = Report::default();
        for user in ["ann", "ann", "bob"] {
            report.warn_of(user, "kept");
        }
        assert_eq!(report.into_response().warnings, ["kept: ann, bob"]);
    }
}
