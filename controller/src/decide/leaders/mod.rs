//! Who leads each partition, and who is in its ISR and ELR.

pub(super) mod comparison;
pub(super) mod elections;
pub(super) mod electorate;
pub(super) mod eviction;
pub(super) mod fitness;
pub(super) mod grace;
pub(super) mod isr;
pub(crate) mod leader_preference;
pub(super) mod review;
pub(super) mod unclean;
pub(super) mod unconfirmed;
