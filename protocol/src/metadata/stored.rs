//! The types in which facts are stored, and the conversions between them and the types in memory.
//!
//! Postcard encodes fields and variants by position, so a stored type is frozen once a released program has written it. Stored types
//! consist only of primitive types and other stored types: no change to a type in memory can alter their bytes. Instead, such a change
//! fails to compile here, because every conversion names every field and variant. docs/metadata-versions.md has the steps for adding one.

mod access;
mod backup;
mod facts;
mod links;
mod shared;
mod snapshot;
#[cfg(test)]
mod tests;

use crate::ids::{BatchNo, BrokerEpoch, BrokerId, HistoryId, LeaderEpoch, LinkId, PartitionEpoch, RestoreId, TopicId};
use core::net::IpAddr;
use std::num::NonZeroU32;
use uuid::Uuid;

/// A stored form of `T`.
pub(super) trait Stores<T> {
    /// Whether this form can store the value without losing any of it.
    fn holds(value: &T) -> bool;

    /// Converts a value for which [`Self::holds`] is true.
    fn store(value: &T) -> Self;

    /// Converts back. Fields that this form lacks get their defaults.
    fn load(self) -> T;
}

/// Declares stored structs, each with its conversions from and to a struct in memory that has fields of the same names.
///
/// Every field of the struct in memory has to be listed: either with its stored type, or under `without` with a default. Such a field is
/// read as the default, and the stored struct holds only values in which it equals the default. So no field can be dropped unnoticed.
macro_rules! stored_structs {
    ($(
        $(#[$attribute:meta])*
        struct $name:ident for $memory:ident { $($field:ident: $stored:ty),+ $(,)? }
        $(without { $($absent:ident: $default:expr),+ $(,)? })?
    )*) => {$(
        $(#[$attribute])*
        #[derive(serde::Serialize, serde::Deserialize)]
        pub(super) struct $name {
            $($field: $stored,)+
        }

        impl Stores<$memory> for $name {
            fn holds(value: &$memory) -> bool {
                let $memory { $($field,)+ $($($absent,)+)? } = value;
                $(<$stored as Stores<_>>::holds($field))&&+
                    $($(&& $crate::metadata::stored::equal($absent, &$default))+)?
            }

            fn store(value: &$memory) -> Self {
                Self { $($field: Stores::store(&value.$field),)+ }
            }

            fn load(self) -> $memory {
                $memory { $($field: Stores::load(self.$field),)+ $($($absent: $default,)+)? }
            }
        }
    )*};
}
use stored_structs;

/// Declares stored enums, each with its conversions from and to an enum in memory that has variants of the same names.
///
/// Every variant of the enum in memory has to be listed: either with its stored fields, or by name under `without`. The stored enum holds
/// no value of the latter.
macro_rules! stored_enums {
    ($(
        $(#[$attribute:meta])*
        enum $name:ident for $memory:ident {
            $($variant:ident $(($inner:ident: $inner_type:ty))? $({ $($field:ident: $stored:ty),+ })?),+ $(,)?
        }
        $(without { $($absent:ident),+ $(,)? })?
    )*) => {$(
        $(#[$attribute])*
        #[derive(serde::Serialize, serde::Deserialize)]
        pub(super) enum $name {
            $($variant $(($inner_type))? $({ $($field: $stored),+ })?,)+
        }

        impl Stores<$memory> for $name {
            fn holds(value: &$memory) -> bool {
                match value {
                    $($memory::$variant $(($inner))? $({ $($field),+ })? => {
                        true $(&& <$inner_type as Stores<_>>::holds($inner))?
                            $($(&& <$stored as Stores<_>>::holds($field))+)?
                    })+
                    $($($memory::$absent { .. } => false,)+)?
                }
            }

            fn store(value: &$memory) -> Self {
                match value {
                    $($memory::$variant $(($inner))? $({ $($field),+ })? => {
                        Self::$variant $((Stores::store($inner)))? $({ $($field: Stores::store($field)),+ })?
                    })+
                    $($($memory::$absent { .. } => unreachable!("`holds` is false for this variant"),)+)?
                }
            }

            fn load(self) -> $memory {
                match self {
                    $(Self::$variant $(($inner))? $({ $($field),+ })? => {
                        $memory::$variant $((Stores::load($inner)))? $({ $($field: Stores::load($field)),+ })?
                    })+
                }
            }
        }
    )*};
}
use stored_enums;

/// `==` for two values of one type, so that the type of a default such as `Vec::new()` can be inferred.
fn equal<T: PartialEq>(value: &T, default: &T) -> bool {
    value == default
}

/// Types that are not ours to change, and so are stored as they are.
macro_rules! stored_as_they_are {
    ($($type:ty),+) => {$(
        impl Stores<$type> for $type {
            fn holds(_: &$type) -> bool {
                true
            }

            fn store(value: &$type) -> Self {
                Clone::clone(value)
            }

            fn load(self) -> $type {
                self
            }
        }
    )+};
}

stored_as_they_are!(bool, u8, u16, u32, u64, i64, f64, NonZeroU32, String, Uuid, IpAddr);

/// Ids and counters, which are stored as the value that they wrap.
macro_rules! stored_ids {
    ($($id:ident: $stored:ty),+) => {$(
        impl Stores<$id> for $stored {
            fn holds(_: &$id) -> bool {
                true
            }

            fn store(id: &$id) -> Self {
                id.0
            }

            fn load(self) -> $id {
                $id(self)
            }
        }
    )+};
}

stored_ids!(BrokerId: u32, BrokerEpoch: u64, LeaderEpoch: u32, PartitionEpoch: u32, BatchNo: u64);
stored_ids!(TopicId: Uuid, LinkId: Uuid, HistoryId: Uuid, RestoreId: Uuid);

impl<T, S: Stores<T>> Stores<Option<T>> for Option<S> {
    fn holds(value: &Option<T>) -> bool {
        value.as_ref().is_none_or(S::holds)
    }

    fn store(value: &Option<T>) -> Self {
        value.as_ref().map(S::store)
    }

    fn load(self) -> Option<T> {
        self.map(S::load)
    }
}

impl<T, S: Stores<T>> Stores<Vec<T>> for Vec<S> {
    fn holds(values: &Vec<T>) -> bool {
        values.iter().all(S::holds)
    }

    fn store(values: &Vec<T>) -> Self {
        values.iter().map(S::store).collect()
    }

    fn load(self) -> Vec<T> {
        self.into_iter().map(S::load).collect()
    }
}
