//! The fields of an action's form, and the values that were typed into them. Pure.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use crate::error::ApiError;
use serde::Serialize;
use std::collections::BTreeMap;
use std::str::FromStr;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Control {
    Text,
    Number,
    Lines,
    Password,
    Choice,
    Flag,
}

#[derive(Debug, Clone, Serialize)]
pub(super) struct Field {
    name: &'static str,
    label: &'static str,
    kind: Control,
    /// The first is the default.
    choices: Vec<&'static str>,
    required: bool,
    help: &'static str,
}

impl Field {
    pub(super) fn optional(kind: Control, name: &'static str, label: &'static str) -> Self {
        Self { name, label, kind, choices: Vec::new(), required: false, help: "" }
    }

    pub(super) fn required(kind: Control, name: &'static str, label: &'static str) -> Self {
        Self { required: true, ..Self::optional(kind, name, label) }
    }

    pub(super) fn choice(
        name: &'static str,
        label: &'static str,
        choices: impl IntoIterator<Item = &'static str>,
    ) -> Self {
        Self { choices: choices.into_iter().collect(), ..Self::optional(Control::Choice, name, label) }
    }

    pub(super) fn help(self, help: &'static str) -> Self {
        Self { help, ..self }
    }
}

/// Values that fit their form. None is empty. It has no `Debug`, because one may be a password.
pub(super) struct Input(BTreeMap<String, String>);

impl Input {
    pub(super) fn new(fields: &[Field], mut values: BTreeMap<String, String>) -> Result<Self, ApiError> {
        values.retain(|_, value| !value.is_empty());
        if let Some(unknown) = values.keys().find(|name| fields.iter().all(|field| field.name != *name)) {
            let names: Vec<_> = fields.iter().map(|field| field.name).collect();
            return Err(ApiError::invalid("input", unknown, format!("the fields [{}]", names.join(", "))));
        }
        for field in fields {
            let choices = if field.kind == Control::Flag { &["true"] } else { field.choices.as_slice() };
            match (values.get(field.name), field.choices.first()) {
                (None, _) if field.required => return Err(ApiError::invalid(field.name, "empty", "a value")),
                (None, Some(default)) => drop(values.insert(field.name.to_owned(), (*default).to_owned())),
                (Some(value), _) if !choices.is_empty() && !choices.contains(&value.as_str()) => {
                    return Err(ApiError::invalid(field.name, value, choices.join(", ")));
                }
                _ => {}
            }
        }
        Ok(Self(values))
    }

    /// The value exactly as typed, because names may begin or end with blanks.
    pub(super) fn optional(&self, name: &str) -> Option<String> {
        self.0.get(name).cloned()
    }

    pub(super) fn text(&self, name: &str) -> String {
        self.optional(name).unwrap_or_default()
    }

    pub(super) fn flag(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    /// `allowed` describes the values that can be read.
    pub(super) fn parsed<T: FromStr>(&self, name: &str, allowed: &str) -> Result<Option<T>, ApiError> {
        let parse = |value: &String| value.trim().parse().map_err(|_| ApiError::invalid(name, value, allowed));
        self.0.get(name).map(parse).transpose()
    }

    pub(super) fn optional_number(&self, name: &str) -> Result<Option<u32>, ApiError> {
        self.parsed(name, "a whole number from 0 to 4294967295")
    }

    pub(super) fn number(&self, name: &str) -> Result<u32, ApiError> {
        self.optional_number(name)?.ok_or_else(|| ApiError::invalid(name, "empty", "a number"))
    }

    /// The lines that are not blank.
    pub(super) fn lines(&self, name: &str) -> Vec<String> {
        self.text(name).lines().map(str::trim).filter(|line| !line.is_empty()).map(str::to_owned).collect()
    }

    pub(super) fn pairs(&self, name: &str) -> Result<Vec<(String, String)>, ApiError> {
        let invalid = |line: &String| ApiError::invalid(name, line, "NAME=VALUE on each line");
        self.lines(name).iter().map(|line| client_cli::changes::pair(line).map_err(|_| invalid(line))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn input(values: &[(&str, &str)]) -> Result<Input, ApiError> {
        let fields = [
            Field::required(Control::Text, "group", "Group"),
            Field::choice("effect", "Effect", ["allow", "deny"]),
            Field::optional(Control::Flag, "tombstone", "Tombstone"),
            Field::optional(Control::Lines, "configs", "Configs"),
        ];
        Input::new(&fields, values.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect())
    }

    #[test]
    fn names_stay_as_typed_and_choices_have_defaults() {
        let input = input(&[("group", " g "), ("tombstone", ""), ("configs", "a=b=c\n\n d= \n")]).unwrap();
        assert_eq!((input.text("group"), input.text("effect")), (" g ".into(), "allow".into()));
        assert!(!input.flag("tombstone"));
        assert_eq!(input.pairs("configs").unwrap(), [("a".into(), "b=c".into()), ("d".into(), String::new())]);
    }

    #[test]
    fn a_value_that_does_not_fit_is_refused_with_its_field() {
        for (name, value) in [("group", ""), ("effect", "maybe"), ("tombstone", "false"), ("grup", "g")] {
            let error = input(&[("group", "g"), (name, value)]).err().unwrap();
            assert!(error.message.contains(name), "{}", error.message);
        }
    }
}
