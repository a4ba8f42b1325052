//! Requests and responses as they are sent: a length, a header, and the message.

use crate::messages::ApiVersionsRequest;
use crate::wire::{ELEMENTS_MAX, Field, Nullable, Reader, Throttled, WireError, Writer};
use bytes::Bytes;

/// A request and the response that belongs to it.
pub trait Request: Field + Default {
    /// What it is answered with.
    type Response: Field + Throttled + Default;
    /// The number of the API.
    const KEY: i16;
    /// The name of the API.
    const NAME: &'static str;
    /// The first version whose lengths are varints, and which has tagged fields.
    const FLEXIBLE_SINCE: i16;
}

/// What stands before every request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequestHeader {
    /// The API.
    pub key: i16,
    /// The version of the message.
    pub version: i16,
    /// The id by which the client matches the response to the request.
    pub correlation_id: i32,
    /// What the client calls itself.
    pub client_id: Option<String>,
}

impl RequestHeader {
    /// Bytes of the fields that every header has.
    pub const LEN_MIN: usize = 8;

    /// Reads the fields that do not depend on the API: its number, the version, the correlation id.
    pub fn read_fixed(frame: &Bytes) -> Result<(i16, i16, i32), WireError> {
        let mut reader = Reader::new(frame.clone(), 0, false);
        Ok((i16::read(&mut reader)?, i16::read(&mut reader)?, i32::read(&mut reader)?))
    }

    /// Reads the header of a frame (without its length) and returns what follows.
    pub fn read<R: Request>(frame: Bytes) -> Result<(Self, Reader), WireError> {
        let (key, version, correlation_id) = Self::read_fixed(&frame)?;
        let flexible = version >= R::FLEXIBLE_SINCE;
        let mut reader = Reader::new(frame.slice(Self::LEN_MIN..), version, false);
        reader.at("client_id");
        let client_id = String::read_nullable(&mut reader)?;
        let mut reader = reader.into_body(flexible);
        reader.tagged(|_, _| Ok(false))?;
        Ok((Self { key, version, correlation_id, client_id }, reader))
    }
}

/// A request as it is sent.
pub fn request<R: Request>(header: &RequestHeader, request: &R) -> Vec<Bytes> {
    let flexible = header.version >= R::FLEXIBLE_SINCE;
    let mut writer = Writer::new(header.version, false);
    0_i32.write(&mut writer);
    R::KEY.write(&mut writer);
    header.version.write(&mut writer);
    header.correlation_id.write(&mut writer);
    header.client_id.write(&mut writer);
    let mut writer = writer.into_body(flexible);
    writer.tagged(&[]);
    request.write(&mut writer);
    writer.finish_frame(0)
}

/// The response to a request of this version, as it is sent.
pub fn response<R: Request>(version: i16, correlation_id: i32, response: &R::Response) -> Vec<Bytes> {
    let flexible = version >= R::FLEXIBLE_SINCE;
    let mut writer = Writer::new(version, flexible);
    0_i32.write(&mut writer);
    correlation_id.write(&mut writer);
    // An ApiVersions response never has a flexible header, because the client cannot know yet which versions the server
    // supports.
    if R::KEY != ApiVersionsRequest::KEY {
        writer.tagged(&[]);
    }
    response.write(&mut writer);
    writer.finish_frame(0)
}

/// Reads a response (without its length): the correlation id, and the message.
pub fn read_response<R: Request>(version: i16, frame: Bytes) -> Result<(i32, R::Response), WireError> {
    read_large_response::<R>(version, frame, ELEMENTS_MAX)
}

/// Like [`read_response`], with another limit for array elements. Metadata has seven of them for a partition with three replicas.
pub fn read_large_response<R: Request>(
    version: i16,
    frame: Bytes,
    elements_max: usize,
) -> Result<(i32, R::Response), WireError> {
    let mut reader = Reader::new(frame, version, version >= R::FLEXIBLE_SINCE).with_elements_max(elements_max);
    let correlation_id = i32::read(&mut reader)?;
    if R::KEY != ApiVersionsRequest::KEY {
        reader.tagged(|_, _| Ok(false))?;
    }
    Ok((correlation_id, R::Response::read(&mut reader)?))
}
