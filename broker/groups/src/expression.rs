//! The regular expressions by which members subscribe to topics.

use crate::limits::{EXPRESSION_BYTES_MAX, EXPRESSION_PROGRAM_BYTES_MAX};
use kafka::pattern::{Alphabet, Options, Pattern, PatternError};

/// Legal topic names are ASCII.
const OPTIONS: Options = Options {
    alphabet: Alphabet::Ascii,
    text_bytes_max: EXPRESSION_BYTES_MAX,
    program_bytes_max: EXPRESSION_PROGRAM_BYTES_MAX,
};

/// Compiles the expression of a subscription.
pub(crate) fn compile(text: &str) -> Result<Pattern, PatternError> {
    Pattern::new(text, OPTIONS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expression_may_list_a_thousand_topics() {
        let names: Vec<_> = (0..1_000).map(|number| format!("shop.orders.region-{number}.v1")).collect();
        let pattern = compile(&names.join("|").replace('.', r"\.")).expect("Kafka takes it");
        assert!(pattern.matches(&names[999]) && !pattern.matches("shop.orders.region-1000.v1"));
    }
}
