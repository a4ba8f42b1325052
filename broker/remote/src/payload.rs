//! Decodes the messages of `link.v1`, which come from another cluster.
//!
//! Two bytes on the wire can stand for an empty list item that takes over a hundred in memory. So a limit on bytes is not enough, and
//! decoding also ends after a number of steps.

use crate::limits::PAYLOAD_STEPS_MAX;
use bytes::{Buf, Bytes};
use prost::Message;
use transport::limits::LINK_MESSAGE_BYTES_MAX;

/// Bytes of the longest varint.
const VARINT_BYTES_MAX: usize = 10;

/// A buffer that ends early once it has been read from too often.
struct Metered {
    bytes: Bytes,
    steps_left: usize,
}

impl Buf for Metered {
    fn remaining(&self) -> usize {
        self.bytes.len()
    }

    fn chunk(&self) -> &[u8] {
        &self.bytes
    }

    fn advance(&mut self, count: usize) {
        self.bytes.advance(count);
        self.steps_left = self.steps_left.saturating_sub(1);
        // Near the end, prost reads a varint byte by byte without asking again how many remain.
        if self.steps_left == 0 && self.bytes.len() > VARINT_BYTES_MAX {
            self.bytes.clear();
        }
    }

    fn copy_to_bytes(&mut self, count: usize) -> Bytes {
        self.bytes.split_to(count)
    }
}

/// The error says what is wrong with the message, or which limit it exceeds.
pub fn decode<M: Message + Default>(payload: Bytes) -> Result<M, String> {
    if payload.len() > LINK_MESSAGE_BYTES_MAX {
        return Err(format!("it has {} bytes, allowed: at most {LINK_MESSAGE_BYTES_MAX}", payload.len()));
    }
    decode_within(payload, PAYLOAD_STEPS_MAX)
}

fn decode_within<M: Message + Default>(bytes: Bytes, steps_max: usize) -> Result<M, String> {
    let mut metered = Metered { bytes, steps_left: steps_max + 1 };
    let decoded = M::decode(&mut metered);
    if metered.steps_left == 0 {
        return Err(format!("it has more than {steps_max} tags and values"));
    }
    decoded.map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::rpc::pb::link::v1::{Catalog, CatalogTopic};

    #[test]
    fn a_message_with_too_many_items_is_refused_wherever_its_decoding_ends() {
        let topic = CatalogTopic {
            topic_id: Bytes::from_static(&[7; 16]),
            name: "orders".to_owned(),
            leader_epochs: vec![1, 300, u32::MAX],
            configs: vec![Default::default(); 3],
            own_configs: Vec::new(),
            created_ms: 0,
            restored_below: Vec::new(),
            renamed_below: Vec::new(),
        };
        let catalog = Catalog { hash: 9, topics: vec![topic; 10], ..Catalog::default() };
        let decoded = |steps| decode_within::<Catalog>(catalog.encode_to_vec().into(), steps);
        let enough = (0..1_000).find(|steps| decoded(*steps).is_ok()).expect("it is small");
        assert!(enough > 100, "each of its 40 items takes at least two steps, and its values take more");
        assert_eq!(decoded(enough).as_ref(), Ok(&catalog));
        assert_eq!(decoded(20), Err("it has more than 20 tags and values".to_owned()));
    }
}
