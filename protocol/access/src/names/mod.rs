//! The user that a TLS client certificate stands for.
//!
//! `subject` writes the subject of the certificate as Kafka does, and `rules` makes a user's name of that text. Both end up in ACLs that
//! people have written for Kafka, so both have to agree with it to the letter.

mod rules;
mod subject;

pub use rules::{MappingError, MappingRules};
pub use subject::{SubjectError, subject};
