//! Fields as bytes. A message lists its fields with the versions that have them (the macro `messages!`); each version is read
//! and written by that list.
//!
//! Strings, blobs and arrays begin with their length. In flexible versions that is a varint, and the message ends with tagged fields,
//! which readers skip if they do not know them.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use std::fmt;
use std::ops::{RangeFrom, RangeInclusive};
use uuid::Uuid;

/// Most array elements in one message, over all its arrays. Even a message that names every partition of the largest
/// cluster, each in its own topic, has fewer. An element takes at most a few hundred bytes of memory.
pub const ELEMENTS_MAX: usize = 500_000;

/// Longest string in bytes, as in Kafka. The limit also applies to flexible versions, whose lengths could be larger.
const STRING_BYTES_MAX: usize = i16::MAX as usize;

/// Blobs from this size on are not copied into the message that carries them.
const SPLICED_BYTES_MIN: usize = 4_096;

/// Why bytes are not the message that they should be.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WireError {
    /// The message ends within a field.
    #[error("{field} needs {need} bytes, and {have} are left")]
    Truncated {
        field: &'static str,
        /// Bytes that the field needs, according to its length.
        need: usize,
        /// Bytes that the message still has.
        have: usize,
    },
    /// There are too many elements.
    #[error("{field} has {count} elements, and the message may have {limit} more")]
    TooMany {
        field: &'static str,
        /// The number of elements that the array announces.
        count: usize,
        /// How many it may have.
        limit: usize,
    },
    /// A string is longer than Kafka permits.
    #[error("{field} has {bytes} bytes, the limit is {STRING_BYTES_MAX}")]
    TooLong { field: &'static str, bytes: usize },
    /// Null, or a negative length, where a value must be.
    #[error("{field} is null")]
    Null { field: &'static str },
    #[error("{field} is not UTF-8")]
    NotText { field: &'static str },
    /// A varint of more than 32 bits.
    #[error("{field} has a length of more than 32 bits")]
    Length { field: &'static str },
}

/// Reads one message.
#[derive(Debug)]
pub struct Reader {
    bytes: Bytes,
    version: i16,
    flexible: bool,
    elements_left: usize,
    field: &'static str,
}

impl Reader {
    /// Begins to read a message of this version.
    pub fn new(bytes: Bytes, version: i16, flexible: bool) -> Self {
        Self { bytes, version, flexible, elements_left: ELEMENTS_MAX, field: "header" }
    }

    /// Allows another number of array elements than [`ELEMENTS_MAX`].
    pub(crate) fn with_elements_max(self, elements_left: usize) -> Self {
        Self { elements_left, ..self }
    }

    /// The version of the message.
    pub fn version(&self) -> i16 {
        self.version
    }

    /// Bytes that were not read yet.
    pub fn remaining(&self) -> usize {
        self.bytes.len()
    }

    /// Switches from the header, whose lengths are never varints, to the encoding of the message body.
    pub(crate) fn into_body(self, flexible: bool) -> Self {
        Self { flexible, ..self }
    }

    /// Names the field that is read next, for errors.
    pub fn at(&mut self, field: &'static str) {
        self.field = field;
    }

    fn need(&self, need: usize) -> Result<(), WireError> {
        let have = self.bytes.len();
        if have < need { Err(WireError::Truncated { field: self.field, need, have }) } else { Ok(()) }
    }

    fn take(&mut self, len: usize) -> Result<Bytes, WireError> {
        self.need(len)?;
        Ok(self.bytes.split_to(len))
    }

    fn varint(&mut self) -> Result<u32, WireError> {
        let mut value = 0_u64;
        for shift in (0..35).step_by(7) {
            self.need(1)?;
            let byte = self.bytes.get_u8();
            value |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return u32::try_from(value).map_err(|_| WireError::Length { field: self.field });
            }
        }
        Err(WireError::Length { field: self.field })
    }

    /// Reads a length, or `None` for null. In non-flexible versions the length has 16 bits if `short` is set, and 32
    /// otherwise.
    fn length(&mut self, short: bool) -> Result<Option<usize>, WireError> {
        if self.flexible {
            return Ok(self.varint()?.checked_sub(1).map(|length| length as usize));
        }
        let length = if short { i32::from(i16::read(self)?) } else { i32::read(self)? };
        match usize::try_from(length) {
            Ok(length) => Ok(Some(length)),
            Err(_) if length == -1 => Ok(None),
            Err(_) => Err(WireError::Length { field: self.field }),
        }
    }

    /// Deducts `count` from the number of elements that the message may still have.
    fn count(&mut self, count: usize) -> Result<(), WireError> {
        // Every element has a byte at least.
        self.need(count)?;
        match self.elements_left.checked_sub(count) {
            Some(left) => self.elements_left = left,
            None => return Err(WireError::TooMany { field: self.field, count, limit: self.elements_left }),
        }
        Ok(())
    }

    /// Reads the tagged fields, if the version has any. `known` reads a field and returns true, or returns false for a tag that it does
    /// not know.
    pub fn tagged(
        &mut self,
        mut known: impl FnMut(u32, &mut Self) -> Result<bool, WireError>,
    ) -> Result<(), WireError> {
        if !self.flexible {
            return Ok(());
        }
        self.at("tagged fields");
        for _ in 0..self.varint()? {
            let tag = self.varint()?;
            let len = self.varint()? as usize;
            let field = self.take(len)?;
            let rest = std::mem::replace(&mut self.bytes, field);
            let outcome = known(tag, self);
            self.bytes = rest;
            outcome?;
        }
        Ok(())
    }
}

/// Writes one message.
#[derive(Debug)]
pub struct Writer {
    head: BytesMut,
    /// Blobs that were not copied, each with its place in `head`.
    spliced: Vec<(usize, Bytes)>,
    version: i16,
    flexible: bool,
    nullable: bool,
    is_tagged: bool,
}

impl Writer {
    /// Begins a message of this version.
    pub fn new(version: i16, flexible: bool) -> Self {
        let head = BytesMut::with_capacity(256);
        Self { head, spliced: Vec::new(), version, flexible, nullable: true, is_tagged: false }
    }

    /// The version of the message.
    pub fn version(&self) -> i16 {
        self.version
    }

    /// Switches from the header, whose lengths are never varints, to the encoding of the message body.
    pub(crate) fn into_body(self, flexible: bool) -> Self {
        Self { flexible, ..self }
    }

    /// Whether the next field may be null in this version. Otherwise null is written as an empty value.
    pub fn nullable(&mut self, nullable: bool) {
        self.nullable = nullable;
    }

    /// Writes a structure that is null. Kafka has another byte for it if the field is tagged.
    pub fn null_structure(&mut self) {
        self.head.put_i8(if self.is_tagged { 0 } else { -1 });
    }

    fn varint(&mut self, mut value: u32) {
        while value >= 0x80 {
            self.head.put_u8(value as u8 | 0x80);
            value >>= 7;
        }
        self.head.put_u8(value as u8);
    }

    fn length(&mut self, length: Option<usize>, short: bool) {
        let fits = "messages are far smaller than 2 GiB";
        if self.flexible {
            self.varint(length.map_or(0, |length| u32::try_from(length + 1).expect(fits)));
        } else if short {
            self.head.put_i16(length.map_or(-1, |length| {
                i16::try_from(length).expect("strings are truncated to STRING_BYTES_MAX before they are written")
            }));
        } else {
            self.head.put_i32(length.map_or(-1, |length| i32::try_from(length).expect(fits)));
        }
    }

    fn blob(&mut self, blob: &Bytes) {
        if blob.len() < SPLICED_BYTES_MIN {
            self.head.put_slice(blob);
        } else {
            self.spliced.push((self.head.len(), blob.clone()));
        }
    }

    /// Writes the tagged fields, if the version has any: each with its tag, in order.
    pub fn tagged(&mut self, fields: &[(u32, &dyn Write)]) {
        if !self.flexible {
            return;
        }
        self.varint(u32::try_from(fields.len()).expect("messages have few fields"));
        for (tag, field) in fields {
            let mut alone = Self { is_tagged: true, ..Self::new(self.version, true) };
            field.write_to(&mut alone);
            let bytes = alone.finish().concat();
            self.varint(*tag);
            self.varint(u32::try_from(bytes.len()).expect("messages are far smaller than 2 GiB"));
            self.head.put_slice(&bytes);
        }
    }

    /// The bytes in order, in as few pieces as possible without copying blobs.
    pub fn finish(self) -> Vec<Bytes> {
        let mut head = self.head.freeze();
        let mut pieces = Vec::with_capacity(2 * self.spliced.len() + 1);
        let mut written = 0;
        for (at, blob) in self.spliced {
            pieces.extend([head.split_to(at - written), blob]);
            written = at;
        }
        pieces.push(head);
        pieces
    }

    /// Like `finish`, but first fills in the frame's 32-bit length at position `length_at`.
    pub(crate) fn finish_frame(mut self, length_at: usize) -> Vec<Bytes> {
        let spliced: usize = self.spliced.iter().map(|(_, blob)| blob.len()).sum();
        let length = self.head.len() - length_at - 4 + spliced;
        let length = i32::try_from(length).expect("messages are far smaller than 2 GiB");
        self.head[length_at..length_at + 4].copy_from_slice(&length.to_be_bytes());
        self.finish()
    }
}

/// A field of any type, for [`Writer::tagged`].
pub trait Write {
    /// Writes it.
    fn write_to(&self, writer: &mut Writer);
}

impl<T: Field> Write for T {
    fn write_to(&self, writer: &mut Writer) {
        self.write(writer);
    }
}

/// A type that fields can have.
pub trait Field: Sized {
    fn read(reader: &mut Reader) -> Result<Self, WireError>;

    /// Writes a field.
    fn write(&self, writer: &mut Writer);

    /// What Kafka's message definitions call the type, with the fields of a structure.
    #[cfg(test)]
    fn described() -> crate::tests::Described;
}

/// A type whose fields can be null.
pub trait Nullable: Field + Default {
    /// Reads a field that may be null.
    fn read_nullable(reader: &mut Reader) -> Result<Option<Self>, WireError>;

    /// Writes a value where there could be null.
    fn write_present(&self, writer: &mut Writer) {
        self.write(writer);
    }

    /// Writes null.
    fn write_null(writer: &mut Writer);
}

impl<T: Nullable> Field for Option<T> {
    fn read(reader: &mut Reader) -> Result<Self, WireError> {
        T::read_nullable(reader)
    }

    fn write(&self, writer: &mut Writer) {
        match self {
            Some(value) => value.write_present(writer),
            None if writer.nullable => T::write_null(writer),
            None => T::default().write(writer),
        }
    }

    #[cfg(test)]
    fn described() -> crate::tests::Described {
        T::described()
    }
}

macro_rules! numbers {
    ($($type:ty: $get:ident $put:ident $name:literal;)*) => {$(
        impl Field for $type {
            fn read(reader: &mut Reader) -> Result<Self, WireError> {
                reader.need(size_of::<$type>())?;
                Ok(reader.bytes.$get())
            }

            fn write(&self, writer: &mut Writer) {
                writer.head.$put(*self);
            }

            #[cfg(test)]
            fn described() -> crate::tests::Described {
                crate::tests::Described::plain($name)
            }
        }
    )*};
}

numbers! {
    i8: get_i8 put_i8 "int8";
    i16: get_i16 put_i16 "int16";
    u16: get_u16 put_u16 "uint16";
    i32: get_i32 put_i32 "int32";
    i64: get_i64 put_i64 "int64";
    f64: get_f64 put_f64 "float64";
}

impl Field for bool {
    fn read(reader: &mut Reader) -> Result<Self, WireError> {
        Ok(i8::read(reader)? != 0)
    }

    fn write(&self, writer: &mut Writer) {
        i8::from(*self).write(writer);
    }

    #[cfg(test)]
    fn described() -> crate::tests::Described {
        crate::tests::Described::plain("bool")
    }
}

impl Field for Uuid {
    fn read(reader: &mut Reader) -> Result<Self, WireError> {
        reader.need(16)?;
        Ok(Uuid::from_u128(reader.bytes.get_u128()))
    }

    fn write(&self, writer: &mut Writer) {
        writer.head.put_u128(self.as_u128());
    }

    #[cfg(test)]
    fn described() -> crate::tests::Described {
        crate::tests::Described::plain("uuid")
    }
}

impl Field for String {
    fn read(reader: &mut Reader) -> Result<Self, WireError> {
        Self::read_nullable(reader)?.ok_or(WireError::Null { field: reader.field })
    }

    fn write(&self, writer: &mut Writer) {
        // Truncate overlong strings. Only human-readable messages can be this long.
        let text = &self[..self.floor_char_boundary(STRING_BYTES_MAX)];
        writer.length(Some(text.len()), true);
        writer.head.put_slice(text.as_bytes());
    }

    #[cfg(test)]
    fn described() -> crate::tests::Described {
        crate::tests::Described::plain("string")
    }
}

impl Nullable for String {
    fn read_nullable(reader: &mut Reader) -> Result<Option<Self>, WireError> {
        let Some(len) = reader.length(true)? else { return Ok(None) };
        let text = reader.take(len)?;
        if len > STRING_BYTES_MAX {
            return Err(WireError::TooLong { field: reader.field, bytes: len });
        }
        let text = std::str::from_utf8(&text).map_err(|_| WireError::NotText { field: reader.field })?;
        Ok(Some(text.to_owned()))
    }

    fn write_null(writer: &mut Writer) {
        writer.length(None, true);
    }
}

impl Field for Bytes {
    fn read(reader: &mut Reader) -> Result<Self, WireError> {
        Self::read_nullable(reader)?.ok_or(WireError::Null { field: reader.field })
    }

    fn write(&self, writer: &mut Writer) {
        writer.length(Some(self.len()), false);
        writer.blob(self);
    }

    #[cfg(test)]
    fn described() -> crate::tests::Described {
        crate::tests::Described::plain("bytes")
    }
}

impl Nullable for Bytes {
    fn read_nullable(reader: &mut Reader) -> Result<Option<Self>, WireError> {
        match reader.length(false)? {
            Some(len) => reader.take(len).map(Some),
            None => Ok(None),
        }
    }

    fn write_null(writer: &mut Writer) {
        writer.length(None, false);
    }
}

/// A message that can tell a client for how long it is delayed.
pub trait Throttled {
    /// Sets `throttle_time_ms`, if the message has that field.
    fn throttle(&mut self, throttle_ms: i32);
}

/// Record batches. Null is read as no batches, and never written: some clients cannot read it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Records(pub Bytes);

impl Field for Records {
    fn read(reader: &mut Reader) -> Result<Self, WireError> {
        Ok(Self(Bytes::read_nullable(reader)?.unwrap_or_default()))
    }

    fn write(&self, writer: &mut Writer) {
        self.0.write(writer);
    }

    #[cfg(test)]
    fn described() -> crate::tests::Described {
        crate::tests::Described::plain("records")
    }
}

/// Bytes that belong to a login. Their contents are never shown, so a message that is logged gives none away.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Secret(pub Bytes);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "({} secret bytes)", self.0.len())
    }
}

impl Field for Secret {
    fn read(reader: &mut Reader) -> Result<Self, WireError> {
        Bytes::read(reader).map(Self)
    }

    fn write(&self, writer: &mut Writer) {
        self.0.write(writer);
    }

    #[cfg(test)]
    fn described() -> crate::tests::Described {
        crate::tests::Described::plain("bytes")
    }
}

impl<T: Field> Field for Vec<T> {
    fn read(reader: &mut Reader) -> Result<Self, WireError> {
        Self::read_nullable(reader)?.ok_or(WireError::Null { field: reader.field })
    }

    fn write(&self, writer: &mut Writer) {
        writer.length(Some(self.len()), false);
        self.iter().for_each(|element| element.write(writer));
    }

    #[cfg(test)]
    fn described() -> crate::tests::Described {
        T::described().in_array(size_of::<T>())
    }
}

impl<T: Field> Nullable for Vec<T> {
    fn read_nullable(reader: &mut Reader) -> Result<Option<Self>, WireError> {
        let Some(count) = reader.length(false)? else { return Ok(None) };
        reader.count(count)?;
        (0..count).map(|_| T::read(reader)).collect::<Result<Self, _>>().map(Some)
    }

    fn write_null(writer: &mut Writer) {
        writer.length(None, false);
    }
}

/// The versions that have a field.
pub trait Versions {
    /// Whether this one does.
    fn have(&self, version: i16) -> bool;

    /// The first and the last.
    #[cfg(test)]
    fn bounds(&self) -> (i16, i16);
}

impl Versions for RangeFrom<i16> {
    fn have(&self, version: i16) -> bool {
        self.contains(&version)
    }

    #[cfg(test)]
    fn bounds(&self) -> (i16, i16) {
        (self.start, i16::MAX)
    }
}

impl Versions for RangeInclusive<i16> {
    fn have(&self, version: i16) -> bool {
        self.contains(&version)
    }

    #[cfg(test)]
    fn bounds(&self) -> (i16, i16) {
        (*self.start(), *self.end())
    }
}

/// The value of a field that a version does not have.
#[macro_export]
#[doc(hidden)]
macro_rules! default_value {
    () => {
        Default::default()
    };
    ($default:expr) => {
        $default
    };
}

/// Whether a field may be null in a version. By default it may be null in every version that has the field.
#[macro_export]
#[doc(hidden)]
macro_rules! may_be_null {
    ($version:expr) => {
        true
    };
    ($version:expr, $versions:expr) => {
        $crate::wire::Versions::have(&$versions, $version)
    };
}

/// Sets the field that tells a client for how long it is delayed, and no other.
#[macro_export]
#[doc(hidden)]
macro_rules! throttle_field {
    (throttle_time_ms, $message:expr, $throttle_ms:expr) => {
        $message.throttle_time_ms = $throttle_ms
    };
    ($other:ident, $message:expr, $throttle_ms:expr) => {};
}

/// Defines structures of messages: their fields in order, each with the versions that have it, those in which it may be null, and its
/// value where it is missing. Tagged fields have their tag in front.
#[macro_export]
macro_rules! messages {
    ($(
        $name:ident {
            $($field:ident: $type:ty = $versions:expr $(, null $null:expr)? $(, or $default:expr)?;)*
        }
        $(, tagged {
            $($tag:literal $tagged:ident: $tagged_type:ty = $tagged_versions:expr $(, or $tagged_default:expr)?;)*
        })?
    )*) => {$(
        #[derive(Debug, Clone, PartialEq)]
        pub struct $name {
            $(pub $field: $type,)*
            $($(pub $tagged: $tagged_type,)*)?
        }

        impl Default for $name {
            fn default() -> Self {
                Self {
                    $($field: $crate::default_value!($($default)?),)*
                    $($($tagged: $crate::default_value!($($tagged_default)?),)*)?
                }
            }
        }

        impl $crate::wire::Throttled for $name {
            fn throttle(&mut self, throttle_ms: i32) {
                let _ = throttle_ms;
                $($crate::throttle_field!($field, self, throttle_ms);)*
            }
        }

        impl $crate::wire::Field for $name {
            fn read(reader: &mut $crate::wire::Reader) -> Result<Self, $crate::wire::WireError> {
                #[allow(unused_mut, reason = "some structures have no fields")]
                let mut message = Self::default();
                $(if $crate::wire::Versions::have(&$versions, reader.version()) {
                    reader.at(stringify!($field));
                    message.$field = $crate::wire::Field::read(reader)?;
                })*
                reader.tagged(|tag, reader| {
                    $($(if tag == $tag && $crate::wire::Versions::have(&$tagged_versions, reader.version()) {
                        reader.at(stringify!($tagged));
                        message.$tagged = $crate::wire::Field::read(reader)?;
                        return Ok(true);
                    })*)?
                    let _ = (tag, reader);
                    Ok(false)
                })?;
                Ok(message)
            }

            fn write(&self, writer: &mut $crate::wire::Writer) {
                $(if $crate::wire::Versions::have(&$versions, writer.version()) {
                    writer.nullable($crate::may_be_null!(writer.version() $(, $null)?));
                    $crate::wire::Field::write(&self.$field, writer);
                })*
                #[allow(unused_mut, reason = "most structures have no tagged fields")]
                let mut tagged: Vec<(u32, &dyn $crate::wire::Write)> = Vec::new();
                $($({
                    let default: $tagged_type = $crate::default_value!($($tagged_default)?);
                    if $crate::wire::Versions::have(&$tagged_versions, writer.version()) && self.$tagged != default {
                        tagged.push(($tag, &self.$tagged));
                    }
                })*)?
                writer.tagged(&tagged);
            }

            #[cfg(test)]
            fn described() -> $crate::tests::Described {
                #[allow(unused_mut, reason = "some structures have no fields")]
                let mut fields = Vec::new();
                $({
                    let null: &[(i16, i16)] = &[$($crate::wire::Versions::bounds(&$null))?];
                    let bounds = $crate::wire::Versions::bounds(&$versions);
                    fields.push($crate::tests::DescribedField::new::<$type>(stringify!($field), bounds, null, None));
                })*
                $($({
                    let bounds = $crate::wire::Versions::bounds(&$tagged_versions);
                    let tag = Some($tag);
                    fields.push($crate::tests::DescribedField::new::<$tagged_type>(stringify!($tagged), bounds, &[], tag));
                })*)?
                $crate::tests::Described::structure(fields)
            }
        }

        #[cfg(feature = "testing")]
        impl $crate::value::Valued for $name {
            fn example() -> Self {
                Self {
                    $($field: $crate::value::Valued::example(),)*
                    $($($tagged: $crate::value::Valued::example(),)*)?
                }
            }

            fn to_value(&self) -> $crate::value::Value {
                $crate::value::Value::Fields(vec![
                    $((stringify!($field), $crate::value::Valued::to_value(&self.$field)),)*
                    $($((stringify!($tagged), $crate::value::Valued::to_value(&self.$tagged)),)*)?
                ])
            }

            fn from_value(value: &$crate::value::Value) -> Self {
                Self {
                    $($field: value.field(stringify!($field)),)*
                    $($($tagged: value.field(stringify!($tagged)),)*)?
                }
            }
        }

        impl $crate::wire::Nullable for $name {
            fn read_nullable(reader: &mut $crate::wire::Reader) -> Result<Option<Self>, $crate::wire::WireError> {
                let is_present = <i8 as $crate::wire::Field>::read(reader)? > 0;
                is_present.then(|| $crate::wire::Field::read(reader)).transpose()
            }

            fn write_present(&self, writer: &mut $crate::wire::Writer) {
                $crate::wire::Field::write(&1_i8, writer);
                $crate::wire::Field::write(self, writer);
            }

            fn write_null(writer: &mut $crate::wire::Writer) {
                writer.null_structure();
            }
        }
    )*};
}
