//! Messages as trees of named values, for tests that change or compare messages of every kind. The product is built without it.

use crate::frame::{self, Request, RequestHeader};
use crate::wire::{Records, Secret, WireError};
use bytes::Bytes;
use uuid::Uuid;

/// A field, or a whole message.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Value {
    /// Nothing, where a field can be null.
    Null,
    /// Yes or no.
    Flag(bool),
    /// A number of any size.
    Number(i64),
    /// An id of 16 bytes.
    Id(Uuid),
    Text(String),
    /// Bytes with a meaning of their own, such as record batches.
    Blob(Bytes),
    List(Vec<Value>),
    Fields(Vec<(&'static str, Value)>),
}

impl Value {
    /// A field of a structure, as its type.
    ///
    /// # Panics
    /// If this is no structure, or the field is of another type.
    pub fn field<T: Valued>(&self, name: &str) -> T {
        let Self::Fields(fields) = self else { panic!("{self:?} has no fields, and no {name}") };
        fields.iter().find(|(known, _)| *known == name).map_or_else(T::default, |(_, value)| T::from_value(value))
    }
}

/// A type that is a message or part of one.
pub trait Valued: Sized + Default {
    /// One in which nothing is null and every array has an element.
    fn example() -> Self;

    /// This as a tree.
    fn to_value(&self) -> Value;

    /// The opposite. Null stands for the default where there can be no null.
    ///
    /// # Panics
    /// If the tree is one of another type.
    fn from_value(value: &Value) -> Self;
}

macro_rules! plain {
    ($($type:ty: $kind:ident, $example:expr, $to:expr, $from:expr;)*) => {$(
        impl Valued for $type {
            fn example() -> Self {
                $example
            }

            fn to_value(&self) -> Value {
                Value::$kind($to(self))
            }

            fn from_value(value: &Value) -> Self {
                match value {
                    Value::$kind(value) => $from(value),
                    Value::Null => Self::default(),
                    other => panic!("{other:?} is no {}", stringify!($type)),
                }
            }
        }
    )*};
}

plain! {
    bool: Flag, true, |flag: &bool| *flag, |flag: &bool| *flag;
    i8: Number, 1, |number: &i8| i64::from(*number), |number: &i64| *number as i8;
    i16: Number, 1, |number: &i16| i64::from(*number), |number: &i64| *number as i16;
    u16: Number, 1, |number: &u16| i64::from(*number), |number: &i64| *number as u16;
    i32: Number, 1, |number: &i32| i64::from(*number), |number: &i64| *number as i32;
    i64: Number, 1, |number: &i64| *number, |number: &i64| *number;
    // By its bits, so that every number is equal to itself.
    f64: Number, 1.0, |number: &f64| number.to_bits() as i64, |bits: &i64| f64::from_bits(*bits as u64);
    Uuid: Id, Uuid::from_u128(1), |id: &Uuid| *id, |id: &Uuid| *id;
    String: Text, "a".to_owned(), String::clone, String::clone;
    Bytes: Blob, Bytes::from_static(b"a"), Bytes::clone, Bytes::clone;
    Records: Blob, Records(Bytes::from_static(b"a")), |records: &Records| records.0.clone(), |blob: &Bytes| Records(blob.clone());
    Secret: Blob, Secret(Bytes::from_static(b"a")), |secret: &Secret| secret.0.clone(), |blob: &Bytes| Secret(blob.clone());
}

impl<T: Valued> Valued for Vec<T> {
    fn example() -> Self {
        vec![T::example()]
    }

    fn to_value(&self) -> Value {
        Value::List(self.iter().map(T::to_value).collect())
    }

    fn from_value(value: &Value) -> Self {
        match value {
            Value::List(elements) => elements.iter().map(T::from_value).collect(),
            Value::Null => Self::new(),
            other => panic!("{other:?} is no array"),
        }
    }
}

impl<T: Valued> Valued for Option<T> {
    fn example() -> Self {
        Some(T::example())
    }

    fn to_value(&self) -> Value {
        self.as_ref().map_or(Value::Null, T::to_value)
    }

    fn from_value(value: &Value) -> Self {
        (*value != Value::Null).then(|| T::from_value(value))
    }
}

/// A request that was read.
#[derive(Debug, Clone, PartialEq)]
pub struct Received {
    /// What stood before it.
    pub header: RequestHeader,
    pub request: Value,
    /// Bytes behind it.
    pub left: usize,
}

/// One kind of request, for code that treats all kinds alike.
#[derive(Debug, Clone, Copy)]
pub struct Api {
    pub key: i16,
    pub name: &'static str,
    /// A request in which nothing is null and every array has an element.
    pub example: fn() -> Value,
    /// Reads a frame, without its length.
    pub read: fn(Bytes) -> Result<Received, WireError>,
    /// The opposite, without a length.
    pub write: fn(&RequestHeader, &Value) -> Bytes,
    /// Reads the response to a request of a version, without its length.
    pub read_response: fn(i16, Bytes) -> Result<Value, WireError>,
}

impl Api {
    pub(crate) fn of<R: Request<Response: Valued> + Valued>() -> Self {
        Self {
            key: R::KEY,
            name: R::NAME,
            example: || R::example().to_value(),
            read: |frame| {
                let (header, mut body) = RequestHeader::read::<R>(frame)?;
                let request = R::read(&mut body)?.to_value();
                Ok(Received { header, request, left: body.remaining() })
            },
            write: |header, value| {
                Bytes::from(frame::request(header, &R::from_value(value)).concat()).slice(size_of::<i32>()..)
            },
            read_response: |version, frame| Ok(frame::read_response::<R>(version, frame)?.1.to_value()),
        }
    }
}

/// Every kind of request that there are messages for.
pub fn apis() -> Vec<Api> {
    crate::messages::all_apis()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Later than every version of today.
    const LATEST: i16 = 20;

    #[test]
    fn every_request_is_the_same_after_it_was_a_tree_and_bytes() {
        for api in apis() {
            let header = RequestHeader { key: api.key, version: LATEST, correlation_id: 7, client_id: None };
            let written = (api.write)(&header, &(api.example)());
            let read = (api.read)(written.clone()).expect("it is whole");
            assert_eq!((&read.header, read.left), (&header, 0), "{}", api.name);
            assert_eq!((api.write)(&header, &read.request), written, "{}", api.name);
        }
    }

    #[test]
    fn null_is_a_default_where_there_can_be_no_null() {
        let fields = Value::Fields(vec![("text", Value::Null), ("number", Value::Number(-1))]);
        assert_eq!(fields.field::<String>("text"), "");
        assert_eq!(fields.field::<Option<String>>("text"), None);
        assert_eq!((fields.field::<i16>("number"), fields.field::<i16>("missing")), (-1, 0));
    }
}
