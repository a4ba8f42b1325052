//! What every action consists of: a form, and a function that turns its values into a plan and the work that carries the plan out.

use super::command::Command;
use super::form::{Field, Input};
use crate::error::{ApiError, Kind};
use crate::limits::PLAN_ROWS_MAX;
use client_core::Admin;
use futures_util::future::BoxFuture;
use serde::Serialize;

/// The user's connection and what the user has typed.
pub(super) struct Request {
    pub(super) admin: Admin,
    pub(super) input: Input,
}

pub(super) type Planned = Result<Prepared, ApiError>;

#[derive(Serialize)]
pub(super) struct Action {
    pub(super) id: &'static str,
    title: &'static str,
    pub(super) fields: Vec<Field>,
    /// It may ask the cluster, and never changes it.
    #[serde(skip)]
    pub(super) prepare: fn(Request) -> BoxFuture<'static, Planned>,
}

impl Action {
    pub(super) fn new(
        id: &'static str,
        title: &'static str,
        fields: impl Into<Vec<Field>>,
        prepare: fn(Request) -> BoxFuture<'static, Planned>,
    ) -> Self {
        Self { id, title, fields: fields.into(), prepare }
    }
}

#[derive(Debug, Serialize)]
pub(super) struct Plan {
    summary: String,
    table: Option<Table>,
    warnings: Vec<String>,
    /// The name that has to be typed, if the action is destructive.
    confirm: Option<String>,
    /// Tells what the plan is about from what may have the same name when it is applied.
    subject: Option<String>,
    #[serde(skip)]
    needs_subject: bool,
    #[serde(skip)]
    pub(super) command: Command,
}

#[derive(Debug, Serialize)]
struct Table {
    columns: &'static [&'static str],
    rows: Vec<Vec<String>>,
    omitted_rows: usize,
}

pub(super) struct Prepared {
    pub(super) plan: Plan,
    /// Does nothing until it is awaited. Returns what it has done.
    pub(super) work: BoxFuture<'static, Result<String, ApiError>>,
}

impl Plan {
    pub(super) fn new(summary: impl Into<String>, command: Command) -> Self {
        Self {
            summary: summary.into(),
            table: None,
            warnings: Vec::new(),
            confirm: None,
            subject: None,
            needs_subject: false,
            command,
        }
    }

    pub(super) fn table(self, columns: &'static [&'static str], mut all: impl Iterator<Item = Vec<String>>) -> Self {
        let rows: Vec<_> = all.by_ref().take(PLAN_ROWS_MAX).collect();
        Self { table: (!rows.is_empty()).then(|| Table { columns, rows, omitted_rows: all.count() }), ..self }
    }

    pub(super) fn warnings(mut self, warnings: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.warnings.extend(warnings.into_iter().map(Into::into));
        self
    }

    pub(super) fn destructive(self, name: &str) -> Self {
        self.destructive_if(true, name)
    }

    pub(super) fn destructive_if(self, is_destructive: bool, name: &str) -> Self {
        Self { confirm: is_destructive.then(|| name.to_owned()), ..self }
    }

    pub(super) fn about(self, subject: String) -> Self {
        Self { needs_subject: true, ..self.about_if_given(subject) }
    }

    /// For actions that release 0.3 applies without a subject: a request may leave it out.
    pub(super) fn about_if_given(self, subject: String) -> Self {
        Self { subject: Some(subject), ..self }
    }

    /// Fails unless the plan that was shown was about the same thing as this one.
    pub(super) fn check_subject(&self, shown: Option<&str>) -> Result<(), ApiError> {
        match self.subject.as_deref() {
            Some(subject) if shown.map_or(self.needs_subject, |shown| shown != subject) => {
                let shown = shown.unwrap_or("something else");
                let text = format!("nothing was changed: the plan was for {shown}, and now there is {subject}");
                Err(ApiError::new(Kind::Refused, text))
            }
            _ => Ok(()),
        }
    }

    /// Fails if the plan is destructive and its name was not typed.
    pub(super) fn check_confirmed(&self, typed: Option<&str>) -> Result<(), ApiError> {
        match self.confirm.as_deref() {
            Some(name) if typed != Some(name) => {
                let typed = typed.filter(|typed| !typed.is_empty()).unwrap_or("empty");
                Err(ApiError::invalid("confirm", typed, format!("exactly the name {name}")))
            }
            _ => Ok(()),
        }
    }

    pub(super) fn then(self, work: impl Future<Output = Result<String, ApiError>> + Send + 'static) -> Planned {
        Ok(Prepared { plan: self, work: Box::pin(work) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_optional_subject_may_be_absent_but_not_wrong() {
        let plan = || Plan::new("", Command::default());
        let accepts = |plan: Plan| [Some("new"), Some("old"), None].map(|shown| plan.check_subject(shown).is_ok());
        assert_eq!(accepts(plan().about_if_given("new".to_owned())), [true, false, true]);
        assert_eq!(accepts(plan().about("new".to_owned())), [true, false, false]);
    }

    #[test]
    fn a_destructive_plan_needs_exactly_its_name() {
        let plan = Plan::new("", Command::default());
        assert!(plan.check_confirmed(None).is_ok());
        let plan = plan.destructive("orders");
        assert!(plan.check_confirmed(Some("orders")).is_ok());
        for typed in [None, Some(""), Some("Orders"), Some("orders "), Some("yes")] {
            assert!(plan.check_confirmed(typed).is_err(), "{typed:?}");
        }
    }

    #[test]
    fn a_long_table_says_how_many_rows_it_omits() {
        let plan = Plan::new("", Command::default()).table(&["N"], (0..PLAN_ROWS_MAX + 3).map(|n| vec![n.to_string()]));
        assert_eq!(plan.table.map(|table| (table.rows.len(), table.omitted_rows)), Some((PLAN_ROWS_MAX, 3)));
    }
}
