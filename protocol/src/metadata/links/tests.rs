//! Patterns, and what the facts about links do to an image.

use super::*;

fn patterns(list: &[&str]) -> Patterns {
    Patterns(list.iter().map(|pattern| (*pattern).to_owned()).collect())
}

fn topics(selected: &[&str], excluded: &[&str]) -> Terms {
    Terms { topics: patterns(selected), excluded_topics: patterns(excluded), ..Terms::default() }
}

#[test]
fn terms_overlap_unless_one_excludes_all_that_they_share() {
    let shop = topics(&["shop.*"], &[]);
    assert_eq!(topics(&["*"], &[]).overlap(&shop), Some(("topics", "*", "shop.*")));
    assert_eq!(topics(&["*"], &["shop.eu*"]).overlap(&shop), Some(("topics", "*", "shop.*")));
    assert_eq!(topics(&["*"], &["shop."]).overlap(&shop), Some(("topics", "*", "shop.*")));
    assert_eq!(topics(&["*"], &["shop*"]).overlap(&shop), None);
    assert_eq!(shop.overlap(&topics(&["*"], &["shop.*"])), None);
    assert_eq!(topics(&["shop", "shops*"], &[]).overlap(&shop), None);
    let users = |list| Terms { users: patterns(list), ..Terms::default() };
    assert_eq!(users(&["ann"]).overlap(&users(&["a*"])), Some(("users", "ann", "a*")));
}
