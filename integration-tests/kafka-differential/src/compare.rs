//! Finds the differences between two answers to the same request. Arrays are compared by what their elements are about, not by order.

use crate::batches;
use crate::known::{self, Uses};
use crate::names::Names;
use kafka::frame::Request as _;
use kafka::messages::{AlterClientQuotasRequest, AlterUserScramCredentialsRequest, CreateAclsRequest, ProduceRequest};
use kafka::value::Value;
use std::fmt::Write as _;

/// Fields that say what an element of an array is about.
const SUBJECTS: [&str; 20] = [
    "user",
    "transactional_id",
    "name",
    "topic",
    "topic_name",
    "group_id",
    "key",
    "resource_name",
    "member_id",
    "api_key",
    "partition_index",
    "partition",
    "partition_id",
    "index",
    "base_offset",
    "offset",
    "node_id",
    "broker_id",
    "producer_id",
    "topic_id",
];

/// Requests that one server may carry out and the other refuse, after which they have different data.
const STORING: [&str; 4] = [
    ProduceRequest::NAME,
    CreateAclsRequest::NAME,
    AlterClientQuotasRequest::NAME,
    AlterUserScramCredentialsRequest::NAME,
];

/// Stands before the fields beside an error. Few clients read them.
const REFUSED: &str = "refused";

/// Longest text of a blob in a report, in bytes of the blob.
const SHOWN_BYTES_MAX: usize = 80;

/// A place where two answers differ.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Difference {
    /// Fields from the outermost to the innermost, each with what its element is about.
    pub(crate) path: String,
    /// What Kafka says there; None if it has nothing there.
    pub(crate) kafka: Option<Value>,
    pub(crate) seawall: Option<Value>,
}

/// Compares the answers to one request.
pub(crate) struct Comparison<'a> {
    pub(crate) api: &'static str,
    pub(crate) names: &'a mut Names,
    /// Begins the names of this story. Others go on at the same time.
    pub(crate) prefix: &'a str,
    pub(crate) uses: Uses,
    pub(crate) found: Vec<Difference>,
    /// Only one server has done what was asked, so nothing that follows can be compared.
    pub(crate) is_apart: bool,
}

impl Comparison<'_> {
    /// Notes how two answers differ, except for what the table of known differences allows. Seawall's is in its own names.
    pub(crate) fn compare(&mut self, kafka: &Value, seawall: &Value) {
        let seawall = self.names.for_kafka(&batches::opened(seawall));
        self.values("", "", &batches::opened(kafka), &seawall);
    }

    /// Notes a difference, unless the table allows it.
    pub(crate) fn differ(&mut self, path: &str, kafka: Option<&Value>, seawall: Option<&Value>) {
        let succeeds = |value: Option<&Value>| value == Some(&Value::Number(0));
        let is_allowed = known::is_allowed(self.api, path, kafka, seawall, &mut self.uses);
        // Of the differences that are wanted, only these leave the servers with other data.
        let matters = !is_allowed || STORING.contains(&self.api);
        self.is_apart |=
            path.is_empty() || matters && path.ends_with("error_code") && succeeds(kafka) != succeeds(seawall);
        if !is_allowed {
            self.found.push(Difference { path: path.to_owned(), kafka: kafka.cloned(), seawall: seawall.cloned() });
        }
    }

    fn values(&mut self, path: &str, field: &str, kafka: &Value, seawall: &Value) {
        match (kafka, seawall) {
            (Value::Fields(ours), Value::Fields(theirs)) => self.fields(path, ours, theirs),
            (Value::List(ours), Value::List(theirs))
                if ours.iter().chain(theirs).any(|e| matches!(e, Value::Fields(_))) =>
            {
                self.lists(path, ours, theirs);
            }
            (Value::List(ours), Value::List(theirs)) => {
                let sorted = |list: &[Value]| {
                    let mut list = list.to_vec();
                    list.sort();
                    Value::List(list)
                };
                if sorted(ours) != sorted(theirs) {
                    self.differ(path, Some(kafka), Some(seawall));
                }
            }
            _ if kafka == seawall => {}
            _ if known::is_name(self.api, path) && self.names.pair(field, kafka, seawall) => {}
            _ => self.differ(path, Some(kafka), Some(seawall)),
        }
    }

    fn fields(&mut self, path: &str, kafka: &[(&'static str, Value)], seawall: &[(&'static str, Value)]) {
        let below = |field: &str| if path.is_empty() { field.to_owned() } else { format!("{path}/{field}") };
        let pairs = kafka.iter().zip(seawall);
        // Where errors differ, everything beside them does, too.
        if let Some(((field, ours), (_, theirs))) =
            pairs.clone().find(|(ours, theirs)| ours.0 == "error_code" && ours != theirs)
        {
            return self.values(&below(field), field, ours, theirs);
        }
        let is_refused = kafka.iter().any(|(field, value)| *field == "error_code" && *value != Value::Number(0));
        let below = |field: &str| below(&if is_refused { format!("{REFUSED}/{field}") } else { field.to_owned() });
        for ((field, ours), (_, theirs)) in pairs {
            self.values(&below(field), field, ours, theirs);
        }
    }

    fn lists(&mut self, path: &str, kafka: &[Value], seawall: &[Value]) {
        let own = |elements: &'_ [Value]| -> Vec<(String, Value)> {
            let elements = elements.iter().map(|element| (subject(element), element.clone()));
            elements.filter(|(about, _)| !is_of_another(about, self.prefix)).collect()
        };
        let (kafka, mut rest, mut alone) = (own(kafka), own(seawall), Vec::new());
        for (about, element) in kafka {
            match rest.iter().position(|(other, _)| *other == about) {
                Some(at) => self.values(&format!("{path}[{about}]"), "", &element, &rest.remove(at).1),
                None => alone.push((about, element)),
            }
        }
        // Elements about things whose names are not known yet can still belong together.
        for (about, element) in alone {
            let path = format!("{path}[{about}]");
            match rest.iter().position(|(other, _)| is_named_anew(&about) && is_named_anew(other)) {
                Some(at) => self.values(&path, "", &element, &rest.remove(at).1),
                None => self.differ(&path, Some(&element), None),
            }
        }
        for (about, element) in rest {
            self.differ(&format!("{path}[{about}]"), None, Some(&element));
        }
    }
}

/// Whether this is the name of something in another story: all begin with `s`, the seed and `-`.
fn is_of_another(about: &str, prefix: &str) -> bool {
    let seed = about.strip_prefix('s').and_then(|rest| rest.split_once('-')).map(|(seed, _)| seed);
    seed.is_some_and(|seed| seed.parse::<u64>().is_ok()) && !about.starts_with(prefix)
}

/// Whether a server chose this name: it has an id of 16 bytes in it.
fn is_named_anew(about: &str) -> bool {
    about.split_at_checked(about.len().saturating_sub(36)).is_some_and(|(_, id)| uuid::Uuid::try_parse(id).is_ok())
}

fn subject(element: &Value) -> String {
    let Value::Fields(fields) = element else { return text(element) };
    if let Some(about) = compound_subject(fields) {
        return about.replace('/', "|");
    }
    let empty = [Value::Null, Value::Text(String::new()), Value::Id(uuid::Uuid::nil())];
    let about = SUBJECTS.into_iter().find_map(|subject| {
        fields.iter().find(|(field, value)| *field == subject && !empty.contains(value)).map(|(_, value)| text(value))
    });
    // A slash would part the path.
    about.unwrap_or_default().replace('/', "|")
}

/// What an ACL or a quota is about. No single field says that.
fn compound_subject(fields: &[(&'static str, Value)]) -> Option<String> {
    let field = |name: &str| fields.iter().find(|(field, _)| *field == name).map(|(_, value)| value);
    let names: &[&str] = match () {
        () if field("principal").is_some() || field("acls").is_some() => {
            &["resource_name", "resource_type", "pattern_type", "principal", "host", "operation", "permission_type"]
        }
        () if field("entity_type").is_some() => &["entity_type"],
        () if field("mechanism").is_some() => &["mechanism"],
        () => {
            let Value::List(parts) = field("entity")? else { return None };
            let mut parts: Vec<_> = parts.iter().map(text).collect();
            parts.sort();
            return Some(parts.join(" "));
        }
    };
    Some(names.iter().filter_map(|name| field(name)).map(text).collect::<Vec<_>>().join(" "))
}

/// A value for people. Fields with nothing in them are left out.
pub(crate) fn text(value: &Value) -> String {
    let mut text = String::new();
    write(value, &mut text);
    text
}

fn write(value: &Value, text: &mut String) {
    let joined = |text: &mut String, parts: Vec<String>| text.push_str(&parts.join(", "));
    match value {
        Value::Null => text.push_str("null"),
        Value::Flag(flag) => text.push_str(if *flag { "yes" } else { "no" }),
        Value::Number(number) => write!(text, "{number}").expect("a string takes everything"),
        Value::Id(id) => write!(text, "{id}").expect("a string takes everything"),
        Value::Text(word) => text.push_str(word),
        Value::Blob(blob) => {
            let shown = &blob[..blob.len().min(SHOWN_BYTES_MAX)];
            write!(text, "{} bytes \"{}\"", blob.len(), shown.escape_ascii()).expect("a string takes everything");
        }
        Value::List(elements) => {
            text.push('[');
            joined(text, elements.iter().map(self::text).collect());
            text.push(']');
        }
        Value::Fields(fields) => {
            let is_empty = |value: &Value| match value {
                Value::Null | Value::Flag(false) | Value::Number(0) => true,
                Value::Id(id) => id.is_nil(),
                Value::Text(word) => word.is_empty(),
                Value::Blob(blob) => blob.is_empty(),
                Value::List(elements) => elements.is_empty(),
                _ => false,
            };
            let fields = fields.iter().filter(|(_, value)| !is_empty(value));
            text.push('{');
            joined(text, fields.map(|(field, value)| format!("{field}: {}", self::text(value))).collect());
            text.push('}');
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uuid::Uuid;

    fn topic(name: &str, id: u128, error: i64, partitions: i64) -> Value {
        let fields = [("error_code", Value::Number(error)), ("partitions", Value::Number(partitions))];
        let names = [("name", Value::Text(name.to_owned())), ("topic_id", Value::Id(Uuid::from_u128(id)))];
        Value::Fields(names.into_iter().chain(fields).collect())
    }

    fn differences(names: &mut Names, kafka: Vec<Value>, seawall: Vec<Value>) -> Vec<String> {
        let (uses, found) = (Uses::default(), Vec::new());
        let mut comparison = Comparison { api: "Test", names, prefix: "s1-", uses, found, is_apart: false };
        let message = |topics| Value::Fields(vec![("topics", Value::List(topics))]);
        comparison.compare(&message(kafka), &message(seawall));
        comparison.found.into_iter().map(|difference| difference.path).collect()
    }

    #[test]
    fn order_and_ids_may_differ_and_contents_may_not() {
        let names = &mut Names::default();
        let kafka = || vec![topic("a", 1, 0, 3), topic("b", 2, 0, 1)];
        assert!(differences(names, kafka(), vec![topic("b", 12, 0, 1), topic("a", 11, 0, 3)]).is_empty());
        let swapped = vec![topic("a", 12, 0, 3), topic("b", 11, 0, 1)];
        assert_eq!(differences(names, kafka(), swapped), ["topics[a]/topic_id", "topics[b]/topic_id"]);
        assert_eq!(differences(names, kafka(), vec![topic("b", 12, 0, 2)]), ["topics[b]/partitions", "topics[a]"]);
        let others = vec![topic("s1-c", 0, 0, 0), topic("s12-c", 0, 0, 0)];
        assert_eq!(differences(names, vec![], others), ["topics[s1-c]"]);
    }

    #[test]
    fn only_the_error_is_reported_where_errors_differ() {
        let (kafka, seawall) = (vec![topic("a", 1, 3, 0)], vec![topic("a", 9, 0, 5)]);
        assert_eq!(differences(&mut Names::default(), kafka, seawall), ["topics[a]/error_code"]);
    }
}
