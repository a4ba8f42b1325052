//! The two ways to write a cluster's id: as a UUID, and as the 22 characters of base64 that Kafka uses for the same 16
//! bytes. Nodes store and compare only the bytes.

use base64::Engine;
use base64::alphabet::URL_SAFE;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use uuid::Uuid;

/// Like Kafka, this takes padding, and ignores the four bits that the last character has left over. Some ids that are
/// widely copied from examples have those bits set.
const KAFKA_BASE64: GeneralPurpose = GeneralPurpose::new(
    &URL_SAFE,
    GeneralPurposeConfig::new()
        .with_encode_padding(false)
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true),
);

/// A text that is no cluster id.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is not a cluster id: expected a UUID that is not all zeros, such as 01234567-89ab-cdef-0123-456789abcdef, or \
     Kafka's 22 characters of base64, such as ASNFZ4mrze8BI0VniavN7w"
)]
pub struct BadClusterId(pub String);

/// Reads a cluster id in either form.
pub fn parse(text: &str) -> Result<Uuid, BadClusterId> {
    let from_base64 = || Uuid::from_slice(&KAFKA_BASE64.decode(text).ok()?).ok();
    let id = Uuid::parse_str(text).ok().or_else(from_base64);
    // In the metadata, the nil id means that the cluster has not been formed.
    id.filter(|id| !id.is_nil()).ok_or_else(|| BadClusterId(text.to_owned()))
}

/// The id as Kafka's `Uuid` writes it.
pub fn kafka_form(id: Uuid) -> String {
    KAFKA_BASE64.encode(id.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_name_the_same_cluster() {
        let id = Uuid::from_u128(0x0123_4567_89ab_cdef_0123_4567_89ab_cdef);
        assert_eq!(kafka_form(id), "ASNFZ4mrze8BI0VniavN7w");
        for text in ["01234567-89ab-cdef-0123-456789abcdef", "ASNFZ4mrze8BI0VniavN7w", "ASNFZ4mrze8BI0VniavN7w=="] {
            assert_eq!(parse(text), Ok(id), "{text}");
        }
    }

    #[test]
    fn ids_from_common_examples_are_taken() {
        let written = |text| parse(text).map(kafka_form).expect("Kafka takes it");
        assert_eq!(written("4L6g3nShT-eMCtK--X86sw"), "4L6g3nShT-eMCtK--X86sw");
        assert_eq!(written("MkU3OEVBNTcwNTJENDM2Qk"), "MkU3OEVBNTcwNTJENDM2Qg");
    }

    #[test]
    fn other_texts_are_refused() {
        for text in ["", "production", "ASNFZ4mrze8BI0VniavN7wAA", "ASNFZ4mrze8BI0Vniav+7w", "AAAAAAAAAAAAAAAAAAAAAA"] {
            assert_eq!(parse(text), Err(BadClusterId(text.to_owned())));
        }
    }
}
