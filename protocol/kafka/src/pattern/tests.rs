//! Patterns, with the answers that RE2/J gives.

use super::*;

fn compiled(text: &str, alphabet: Alphabet) -> Result<Pattern, PatternError> {
    Pattern::new(text, Options { alphabet, text_bytes_max: 1_024, program_bytes_max: 1 << 20 })
}

/// Each answer is RE2/J's.
#[test]
fn expressions_mean_what_they_mean_to_kafka() {
    let cases = [
        ("orders", "orders", "my-orders orders2 Orders"),
        ("orders-.*|pay", "orders- orders-eu pay", "orders pay-1 eu"),
        ("(?i)Orders", "orders ORDERS", "order"),
        ("a(?i:b)c", "abc aBc", "Abc abC"),
        ("(?i)a(?-i)b", "ab Ab", "aB"),
        ("[a-c&&b]+", "abc b", "d -"),
        ("[[:upper:]_]\\d{2,3}", "A12 _123", "a12 A1 A1234"),
        ("[^\\W_]+", "a1 Z", "a_b a-b"),
        ("\\Qa.b\\E.", "a.bc", "axbc a.b"),
        ("a{,2}", "", "a aa"),
        ("(|a)*b", "b ab aab", "a"),
        ("\\p{Lu}\\p{^Lu}+", "Ab Ab1", "AB a"),
        ("^a$|\\Ab\\z", "a b", "ab"),
        ("\\x{41}\\102", "AB", "ab"),
        ("a\\b.b", "a-b", "aab a_b"),
        ("\\p{Greek}", "", "a"),
    ];
    for (text, matched, others) in cases {
        for alphabet in [Alphabet::Ascii, Alphabet::Unicode] {
            let expression = compiled(text, alphabet).expect(text);
            assert!(matched.split_whitespace().all(|name| expression.matches(name)), "{text} matches all of {matched}");
            assert!(!others.split(' ').any(|name| expression.matches(name)), "{text} matches none of {others}");
        }
    }
}

#[test]
fn expressions_that_kafka_refuses_are_refused() {
    let wrong = [
        r"a** a++ (?i)* a{1001} a{2}{3} {+ a{{2} * (?i-) (?x) (?=a) (?<!a) (?P<x>a)(?P<x>b) ( a)",
        r"\C \Z \1 \8 \E \pé \x{} \x4 \x{+41} a)(b [a-\d] [b-a] [[:foo:]] [\b] [a--b] [a\] [",
    ];
    for text in wrong.iter().flat_map(|texts| texts.split(' ')) {
        assert!(compiled(text, Alphabet::Ascii).is_err(), "{text}");
    }
    let right = r"a(?i)* ^* a{ (?) \_ \< [a[b] []a] [\d-a] { } ] a*? a{2}? \ß";
    for text in right.split(' ') {
        assert!(compiled(text, Alphabet::Ascii).is_ok(), "{text}");
    }
}

#[test]
fn names_beyond_ascii_are_matched_by_character() {
    let cases = [
        ("zahlung-.", "zahlung-ü", "zahlung-üü"),
        ("(?i)MÜLLER", "müller", "muller"),
        (r"\p{Greek}+", "αβγ", "abc"),
        (r"[^a]\pL", "éя", "aя"),
        (r"\w+", "ab", "é"),
        ("a.b", "a\rb", "a\nb"),
        ("(?s)a.b", "a\nb", "ab"),
        ("(?m)a$\n^b", "a\nb", "a\n\nb"),
        ("a+(?i)?", "", "A"),
    ];
    for (text, matched, other) in cases {
        let pattern = compiled(text, Alphabet::Unicode).expect(text);
        assert!(pattern.matches(matched) && !pattern.matches(other), "{text}");
    }
}

#[test]
fn expressions_that_take_too_much_memory_are_refused() {
    let refusal = |text: &str| compiled(text, Alphabet::Ascii).err();
    assert_eq!(refusal(r"\pL{0,249}"), None);
    assert_eq!(refusal("((a{100}){100}){100}"), Some(PatternError::TooLarge(1 << 20)));
    assert_eq!(refusal(&"a".repeat(1_025)), Some(PatternError::TooLong { bytes: 1_025, limit: 1_024 }));
    assert!(matches!(refusal(&("(".repeat(500) + &")".repeat(500))), Some(PatternError::Syntax(_))));
}
