//! What each server names itself: topic ids, members, producers, sessions. Two names that once stood in the same place of two answers
//! mean the same from then on. Everything else speaks of things by Kafka's names.

use crate::batches;
use kafka::value::Value;
use std::collections::BTreeMap;

/// Fields with numbers that a server chooses, and what they number. Ids and texts need no list: a server never chooses one that means
/// something else elsewhere.
const CHOSEN_NUMBERS: [(&str, &str); 5] = [
    ("producer_id", "producer"),
    ("session_id", "session"),
    ("member_epoch", "epoch"),
    ("group_epoch", "epoch"),
    ("assignment_epoch", "epoch"),
];

/// Names with their counterparts. Before each stands what it names, since small numbers are
/// names of many things.
#[derive(Debug, Clone, Default)]
pub(crate) struct Names {
    seawall: BTreeMap<(&'static str, Value), Value>,
    kafka: BTreeMap<(&'static str, Value), Value>,
}

fn kind(field: &str, value: &Value) -> Option<&'static str> {
    match value {
        Value::Id(id) if !id.is_nil() => Some(""),
        Value::Text(text) if !text.is_empty() => Some(""),
        // Smaller ones have the same meaning everywhere.
        Value::Number(1..) => CHOSEN_NUMBERS.into_iter().find(|(chosen, _)| *chosen == field).map(|(_, kind)| kind),
        _ => None,
    }
}

impl Names {
    /// Takes two values of a field for names of the same thing. False if one of them already is the name of another thing.
    pub(crate) fn pair(&mut self, field: &str, kafka: &Value, seawall: &Value) -> bool {
        let (Some(kind), Some(other)) = (kind(field, kafka), kind(field, seawall)) else { return false };
        let (ours, theirs) = ((kind, kafka.clone()), (other, seawall.clone()));
        if self.seawall.contains_key(&ours) || self.kafka.contains_key(&theirs) {
            return self.seawall.get(&ours) == Some(seawall);
        }
        self.seawall.insert(ours, seawall.clone());
        self.kafka.insert(theirs, kafka.clone());
        true
    }

    pub(crate) fn forget_epochs(&mut self) {
        for names in [&mut self.seawall, &mut self.kafka] {
            names.retain(|(kind, _), _| *kind != "epoch");
        }
    }

    /// A request as Seawall has to be asked.
    pub(crate) fn for_seawall(&self, request: &Value) -> Value {
        translate(&self.seawall, "", request)
    }

    /// Seawall's answer in Kafka's names.
    pub(crate) fn for_kafka(&self, response: &Value) -> Value {
        translate(&self.kafka, "", response)
    }
}

fn translate(names: &BTreeMap<(&'static str, Value), Value>, field: &str, value: &Value) -> Value {
    match value {
        Value::Fields(fields) => {
            Value::Fields(fields.iter().map(|(field, value)| (*field, translate(names, field, value))).collect())
        }
        Value::List(elements) => Value::List(elements.iter().map(|element| translate(names, field, element)).collect()),
        Value::Blob(batch) if field == "records" => {
            let other = |id| match names.get(&("producer", Value::Number(id))) {
                Some(Value::Number(other)) => *other,
                _ => id,
            };
            Value::Blob(batches::from_other_producer(batch, other))
        }
        _ => {
            let known = kind(field, value).and_then(|kind| names.get(&(kind, value.clone())));
            known.unwrap_or(value).clone()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn producer(id: i64) -> Value {
        Value::Fields(vec![("producer_id", Value::Number(id)), ("offset", Value::Number(id))])
    }

    #[test]
    fn a_name_has_one_counterpart_and_only_in_its_own_field() {
        let (mut names, number) = (Names::default(), Value::Number);
        assert!((0..2).all(|_| names.pair("producer_id", &number(5), &number(70))));
        assert!(
            !names.pair("producer_id", &number(5), &number(71)) && !names.pair("producer_id", &number(6), &number(70))
        );
        assert!(!names.pair("offset", &number(1), &number(2)), "servers do not choose these");
        let mixed =
            |id, offset| Value::Fields(vec![("producer_id", Value::Number(id)), ("offset", Value::Number(offset))]);
        assert_eq!(names.for_seawall(&producer(5)), mixed(70, 5));
        assert_eq!(names.for_kafka(&producer(70)), mixed(5, 70));
    }
}
