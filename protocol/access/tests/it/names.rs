//! Whom a certificate stands for.

use access::Principal;
use access::names::{MappingError, MappingRules, SubjectError, subject};

/// Subjects as they stand in certificates, and as Java writes them.
const SUBJECTS: &str = include_str!("data/subjects.txt");
/// Rules, and what Kafka makes of the subjects in the first line by them. `!`: the rules are refused, `-`: no rule fits.
const RULES: &str = include_str!("data/rules.txt");

fn bytes(hex: &str) -> Vec<u8> {
    let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).expect("two digits");
    (0..hex.len()).step_by(2).map(byte).collect()
}

#[test]
fn subjects_are_written_as_kafka_writes_them() {
    let mut count = 0;
    for (hex, expected) in SUBJECTS.lines().filter_map(|line| line.split_once('\t')) {
        assert_eq!(subject(&bytes(hex)).as_deref(), Ok(expected));
        count += 1;
    }
    assert!(count >= 9);
}

#[test]
fn an_attribute_without_a_name_is_written_with_its_object_identifier() {
    assert_eq!(subject(&bytes("300c310a300806038837030c0178")).as_deref(), Ok("2.999.3=#0c0178"));
    assert!(subject(&bytes("300c310a300806038837830c0178")).is_err(), "the last arc is incomplete");
}

#[test]
fn a_damaged_subject_is_refused() {
    let (hex, _) = SUBJECTS.split_once('\t').expect("a subject");
    let whole = bytes(hex);
    for length in 0..whole.len() {
        assert_eq!(subject(&whole[..length]), Err(SubjectError { bytes: length }));
    }
    assert!(subject(&[&whole[..], &[0]].concat()).is_err());
    let flipped = (0..whole.len() * 8).filter(|bit| {
        let mut flipped = whole.clone();
        flipped[bit / 8] ^= 1 << (bit % 8);
        subject(&flipped) == subject(&whole)
    });
    assert!(flipped.count() <= 6, "one kind of text for another, in each of six attributes");
}

#[test]
fn rules_make_the_same_names_as_in_kafka() {
    let (first, rules) = RULES.split_once('\n').expect("subjects and rules");
    let subjects: Vec<_> = first.split('\t').collect();
    let mut count = 0;
    for line in rules.lines() {
        let (text, expected) = line.split_once('\t').expect("rules and names");
        let rules = text.parse::<MappingRules>();
        if expected == "!" {
            assert!(matches!(rules, Err(MappingError::Form { .. })), "{text}: {rules:?}");
            continue;
        }
        let rules = rules.unwrap_or_else(|error| panic!("{text}: {error}"));
        for (subject, expected) in subjects.iter().zip(expected.split('\t')) {
            let name = rules.user(subject);
            let found = name.as_ref().map_or("-".to_owned(), |name| format!("={}", name.name()));
            assert_eq!(found, expected, "{subject} by {text}: {name:?}");
            count += 1;
        }
    }
    assert!(count > 50, "{count}");
}

#[test]
fn rules_that_cannot_work_are_refused_when_they_are_read() {
    let error = |text: &str| text.parse::<MappingRules>().map(drop).expect_err("it cannot work");
    assert!(matches!(error("RULE:^CN=(.*$/$1/"), MappingError::Pattern { .. }));
    assert!(matches!(error("RULE:^(?=CN)/x/"), MappingError::Pattern { .. }), "what this engine does not have");
    assert!(matches!(error("RULE:^CN=(.*)$/$x/"), MappingError::Group { .. }));
    assert_eq!(MappingRules::default().user("CN=a"), Ok(Principal::user("CN=a")));
    let long = format!("CN={}", "x".repeat(2_000));
    assert!(matches!(MappingRules::default().user(&long), Err(MappingError::Length { bytes: 2_003, .. })));
}
