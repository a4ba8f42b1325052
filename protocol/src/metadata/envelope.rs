//! The envelope of a stored fact: its kind and version stand in front of its bytes, so that a reader notices an unknown fact before it
//! decodes anything.
//!
//! A reader takes every version that it knows. Anything else is an error that stops the node, where Protobuf would silently drop unknown
//! fields. A writer chooses the oldest version that holds the whole fact. So the bytes depend on the fact alone, and are the same in
//! every build that can write it.

use super::features::Feature;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// A fact as it is stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Envelope {
    pub kind: u16,
    /// Version of the kind, from 1.
    pub version: u16,
    /// The stored type of that version, encoded by postcard.
    pub bytes: Vec<u8>,
}

/// One version of one kind of fact.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Format {
    pub kind: u16,
    pub name: &'static str,
    pub version: u16,
    /// What the cluster's `metadata.version` has to allow before this version is written.
    pub feature: Feature,
}

/// Why a stored fact cannot be read. The node must stop and not skip it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FactError {
    #[error(
        "fact of unknown kind {kind} (version {version}); this build knows kinds {first} to {known}: the node must be upgraded before it can go on"
    )]
    UnknownKind { kind: u16, version: u16, first: u16, known: u16 },
    #[error(
        "fact {name} of unknown version {version}; this build knows versions up to {known}: the node must be upgraded before it can go on"
    )]
    UnknownVersion { name: &'static str, version: u16, known: u16 },
    #[error("fact {name} version {version} does not decode: {reason}")]
    Malformed { name: &'static str, version: u16, reason: String },
}

/// A fact must not be written yet, because some node of the cluster may be unable to read it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{name} needs metadata.version {needed}, it is {finalized}")]
pub struct FactTooNew {
    pub name: &'static str,
    pub needed: u16,
    pub finalized: u16,
}

/// Implements reading and writing for an enum of facts, from a table with one row for each variant:
///
/// ```text
/// 8 TopicCreated [1: TopicCreatedV1, Base] [2: TopicCreatedV2, SomeFeature];
/// ```
///
/// A row has the number of the kind and then its versions, oldest first, each with its stored type and the [`Feature`] that it needs.
/// Numbers have no gaps and are never reused. `values need` names a function that returns a further feature for certain values.
macro_rules! kinds {
    (
        $vis:vis $enum:ident, values need $feature_of_value:expr;
        $($kind:literal $name:ident $([$version:literal: $stored:ty, $feature:ident])+;)+
    ) => {
        // The block keeps these imports out of the caller's module.
        const _: () = {
            use $crate::metadata::envelope::{self, Envelope, FactError, FactTooNew, Format};
            use $crate::metadata::features::Feature;
            use $crate::metadata::stored::Stores;

            impl $enum {
                /// Every kind, with its name.
                $vis const KINDS: &'static [(u16, &'static str)] = &[$(($kind, stringify!($name)),)+];

                /// Every version of every kind.
                $vis const FORMATS: &'static [Format] = &[$($(
                    Format { kind: $kind, name: stringify!($name), version: $version, feature: Feature::$feature },
                )+)+];

                /// The number of its kind.
                $vis fn kind(&self) -> u16 {
                    match self { $(Self::$name(_) => $kind,)+ }
                }

                /// The name of its kind.
                $vis fn name(&self) -> &'static str {
                    match self { $(Self::$name(_) => stringify!($name),)+ }
                }

                /// The lowest `metadata.version` at which this fact may be written.
                $vis fn since(&self) -> u16 {
                    let feature = match self {
                        $($(Self::$name(fact) if <$stored as Stores<_>>::holds(fact) => Feature::$feature,)+)+
                        _ => envelope::no_version_holds(self.name()),
                    };
                    $feature_of_value(self).map_or(0, Feature::since).max(feature.since())
                }

                /// Checks that a cluster at this `metadata.version` may store the fact.
                $vis fn check_allowed_at(&self, finalized: u16) -> Result<(), FactTooNew> {
                    let needed = self.since();
                    if needed <= finalized { Ok(()) } else { Err(FactTooNew { name: self.name(), needed, finalized }) }
                }

                /// The fact in the oldest version that holds all of it. Writers call [`Self::check_allowed_at`] first.
                $vis fn to_envelope(&self) -> Envelope {
                    let (version, bytes) = match self {
                        $($(Self::$name(fact) if <$stored as Stores<_>>::holds(fact) => {
                            ($version, envelope::encode(&<$stored as Stores<_>>::store(fact)))
                        })+)+
                        _ => envelope::no_version_holds(self.name()),
                    };
                    Envelope { kind: self.kind(), version, bytes }
                }

                /// Its size in a batch or snapshot, envelope included.
                $vis fn encoded_len(&self) -> usize {
                    match self {
                        $($(Self::$name(fact) if <$stored as Stores<_>>::holds(fact) => {
                            envelope::encoded_len($kind, $version, &<$stored as Stores<_>>::store(fact))
                        })+)+
                        _ => envelope::no_version_holds(self.name()),
                    }
                }

                /// Reads a stored fact of any version that this build knows. After an error the caller stops the node.
                $vis fn from_envelope(stored: &Envelope) -> Result<Self, FactError> {
                    match (stored.kind, stored.version) {
                        $($(($kind, $version) => {
                            let fact: $stored = envelope::decode(stringify!($name), stored)?;
                            Ok(Self::$name(Stores::load(fact)))
                        })+)+
                        _ => Err(envelope::unknown(Self::FORMATS, stored)),
                    }
                }
            }
        };
    };
}
pub(super) use kinds;

/// Writing such a fact would lose a part of it, so the process stops instead.
pub(super) fn no_version_holds(name: &str) -> ! {
    panic!("no stored version of {name} holds all of this fact: a field that was added in memory needs a new version")
}

pub(super) fn encode(stored: &impl Serialize) -> Vec<u8> {
    postcard::to_vec(stored).expect("facts hold only types that postcard can always write")
}

pub(super) fn encoded_len(kind: u16, version: u16, stored: &impl Serialize) -> usize {
    let bytes = postcard::serialized_size(stored).expect("facts hold only types that postcard can always write");
    varint_len(u64::from(kind)) + varint_len(u64::from(version)) + varint_len(bytes as u64) + bytes
}

pub(super) fn decode<T: DeserializeOwned>(name: &'static str, envelope: &Envelope) -> Result<T, FactError> {
    let malformed = |reason: String| FactError::Malformed { name, version: envelope.version, reason };
    match postcard::take_from_bytes(&envelope.bytes) {
        Ok((value, [])) => Ok(value),
        Ok((_, rest)) => Err(malformed(format!("{} bytes left over", rest.len()))),
        Err(error) => Err(malformed(format!("{error:?}"))),
    }
}

/// The error for an envelope that has none of these formats.
pub(super) fn unknown(formats: &[Format], envelope: &Envelope) -> FactError {
    let Envelope { kind, version, .. } = *envelope;
    match formats.iter().rfind(|format| format.kind == kind) {
        Some(newest) => FactError::UnknownVersion { name: newest.name, version, known: newest.version },
        None => {
            FactError::UnknownKind { kind, version, first: formats[0].kind, known: formats[formats.len() - 1].kind }
        }
    }
}

/// Size of an unsigned number in postcard: one byte for every seven bits.
pub(super) fn varint_len(number: u64) -> usize {
    (64 - number.leading_zeros() as usize).div_ceil(7).max(1)
}
