//! The sets of characters that RE2/J has names for. The tables of Unicode are those of `regex-syntax`.

use super::Alphabet;
use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, Hir, HirKind};
use std::sync::LazyLock;

pub(super) type Set = ClassUnicode;

const POSIX_NAMES: [&str; 14] = [
    "alnum", "alpha", "ascii", "blank", "cntrl", "digit", "graph", "lower", "print", "punct", "space", "upper", "word",
    "xdigit",
];

/// ASCII letters, and the two others that differ from one only in case: the long s and the Kelvin sign.
static CASED_ASCII: LazyLock<Set> = LazyLock::new(|| known(r"[A-Za-z\x{17F}\x{212A}]"));
static CASED_UNICODE: LazyLock<Set> = LazyLock::new(|| known(r"\p{Cased}"));

pub(super) fn range(low: char, high: char) -> Set {
    Set::new([ClassUnicodeRange::new(low, high)])
}

/// A class in the syntax of `regex`.
fn parsed(class: &str) -> Option<Set> {
    match regex_syntax::parse(class).ok()?.into_kind() {
        HirKind::Class(Class::Unicode(set)) => Some(set),
        HirKind::Literal(only) => std::str::from_utf8(&only.0).ok()?.chars().next().map(|c| range(c, c)),
        _ => None,
    }
}

fn known(class: &str) -> Set {
    parsed(class).expect("the class is a constant, and its table is compiled in")
}

/// `\d`, `\s` or `\w`, which RE2/J limits to ASCII.
pub(super) fn perl(name: char) -> Option<Set> {
    match name {
        'd' => parsed("[0-9]"),
        's' => parsed(r"[\t\n\f\r ]"),
        'w' => parsed("[0-9A-Za-z_]"),
        _ => None,
    }
}

/// `[:alpha:]` and the like.
pub(super) fn posix(name: &str) -> Option<Set> {
    POSIX_NAMES.contains(&name).then(|| parsed(&format!("[[:{name}:]]"))).flatten()
}

/// A general category such as `Lu`, or a script such as `Greek`.
pub(super) fn unicode(name: &str) -> Option<Set> {
    let mut letters = name.chars();
    let is_capitalised = letters.next()?.is_ascii_uppercase() && letters.next().is_none_or(|c| c.is_ascii_lowercase());
    if !is_capitalised || !name.chars().all(|c| c.is_ascii_alphabetic() || c == '_') {
        return None;
    }
    match name {
        "Any" => Some(range('\0', char::MAX)),
        // Surrogates, which no text contains.
        "Cs" => Some(Set::empty()),
        _ if name.len() <= 2 && name != "Yi" => parsed(&format!(r"\p{{gc={name}}}")),
        _ => parsed(&format!(r"\p{{sc={name}}}")),
    }
}

/// Adds the other cases of the letters in the set.
pub(super) fn add_other_cases(set: &mut Set, alphabet: Alphabet) {
    // Folding visits every member, which takes milliseconds for a set such as `\p{Any}`.
    let mut letters = Set::clone(if alphabet == Alphabet::Ascii { &CASED_ASCII } else { &CASED_UNICODE });
    letters.intersect(set);
    letters.case_fold_simple();
    set.union(&letters);
}

/// The members of the set that are in the alphabet, in the syntax of `regex`.
pub(super) fn written(mut set: Set, alphabet: Alphabet) -> String {
    if alphabet == Alphabet::Ascii {
        set.intersect(&range('\0', '\x7f'));
    }
    Hir::class(Class::Unicode(set)).to_string()
}
