//! HTTP/2 frames, valid and invalid (RFC 9113, RFC 7541), and connections that ignore flow control.

use std::io;
use std::net::{IpAddr, SocketAddr};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpSocket, TcpStream};

/// The first bytes of a connection.
pub const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Frame type: carries part of the body of a request or response.
pub const DATA: u8 = 0;
/// Frame type: opens a stream, and carries its header block or the beginning of it.
pub const HEADERS: u8 = 1;
/// Frame type: aborts one stream.
pub const RST_STREAM: u8 = 3;
/// Frame type: sets parameters of the connection. The peer has to acknowledge it.
pub const SETTINGS: u8 = 4;
/// Frame type: asks the peer to echo eight bytes.
pub const PING: u8 = 6;
/// Frame type: announces that the connection is being closed.
pub const GOAWAY: u8 = 7;
/// Frame type: enlarges the flow-control window of a stream or of the connection.
pub const WINDOW_UPDATE: u8 = 8;
/// Frame type: continues a header block that the previous frame did not finish.
pub const CONTINUATION: u8 = 9;

/// Flag: the headers end with this frame.
pub const END_HEADERS: u8 = 4;
/// Flag: the stream ends with this frame. In SETTINGS and PING frames, the same bit marks an acknowledgement.
pub const END_STREAM: u8 = 1;

/// Length of a frame's header.
const HEAD: usize = 9;

/// Encodes a frame. Nothing is validated, so that attacks can build invalid frames.
#[must_use]
pub fn frame(kind: u8, flags: u8, stream: u32, body: &[u8]) -> Vec<u8> {
    let length = u32::try_from(body.len()).unwrap_or(u32::MAX).to_be_bytes();
    let mut bytes = vec![length[1], length[2], length[3], kind, flags];
    bytes.extend_from_slice(&stream.to_be_bytes());
    bytes.extend_from_slice(body);
    bytes
}

/// A SETTINGS frame that sets the initial flow-control window of each stream to `window` bytes.
#[must_use]
pub fn settings(window: u32) -> Vec<u8> {
    let mut body = vec![0, 4];
    body.extend_from_slice(&window.to_be_bytes());
    frame(SETTINGS, 0, 0, &body)
}

fn string(text: &[u8], out: &mut Vec<u8>) {
    integer(text.len(), 0x7f, 0, out);
    out.extend_from_slice(text);
}

/// Appends an HPACK integer (RFC 7541, 5.1). `prefix` is the mask of the bits that the integer may use in its first
/// byte, and `first` supplies the bits above them.
pub fn integer(value: usize, prefix: u8, first: u8, out: &mut Vec<u8>) {
    let most = usize::from(prefix);
    if value < most {
        out.push(first | u8::try_from(value).unwrap_or(prefix));
        return;
    }
    out.push(first | prefix);
    let mut rest = value - most;
    while rest >= 128 {
        out.push(u8::try_from(rest % 128).unwrap_or(0) | 0x80);
        rest /= 128;
    }
    out.push(u8::try_from(rest).unwrap_or(0));
}

/// Appends a literal header field. With `remembered`, the receiver adds it to its dynamic table, so that it can be
/// repeated by index.
pub fn header(name: &str, value: &[u8], remembered: bool, out: &mut Vec<u8>) {
    out.push(if remembered { 0x40 } else { 0 });
    string(name.as_bytes(), out);
    string(value, out);
}

/// The headers of a gRPC call.
#[must_use]
pub fn call(path: &str) -> Vec<u8> {
    let mut block = Vec::new();
    let list = [
        (":method", "POST"),
        (":scheme", "http"),
        (":path", path),
        (":authority", "hostile"),
        ("content-type", "application/grpc"),
        ("te", "trailers"),
    ];
    for (name, value) in list {
        header(name, value.as_bytes(), false, &mut block);
    }
    block
}

/// The header of a gRPC message that claims to have `length` bytes.
#[must_use]
pub fn announce(length: u32) -> Vec<u8> {
    let mut bytes = vec![0];
    bytes.extend_from_slice(&length.to_be_bytes());
    bytes
}

/// A gRPC message: `body` with its length prefix.
#[must_use]
pub fn message(body: &[u8]) -> Vec<u8> {
    let mut bytes = announce(u32::try_from(body.len()).unwrap_or(u32::MAX));
    bytes.extend_from_slice(body);
    bytes
}

/// Connects from the address `from`.
///
/// # Errors
/// The connection fails.
pub async fn connect(to: SocketAddr, from: IpAddr) -> io::Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    socket.bind(SocketAddr::new(from, 0))?;
    socket.connect(to).await
}

/// Connects and sends preface and settings.
///
/// # Errors
/// The connection fails.
pub async fn greeted(to: SocketAddr, from: IpAddr, window: u32) -> io::Result<(OwnedReadHalf, OwnedWriteHalf)> {
    let (reading, mut writing) = connect(to, from).await?.into_split();
    writing.write_all(PREFACE).await?;
    writing.write_all(&settings(window)).await?;
    Ok((reading, writing))
}

/// Keeps a connection alive until the peer ends it: reads all frames and acknowledges SETTINGS and PING, but never
/// enlarges a window. Returns how many bytes of DATA it received.
pub async fn linger(mut reading: OwnedReadHalf, mut writing: OwnedWriteHalf) -> usize {
    let mut came = 0;
    let mut head = [0; HEAD];
    while reading.read_exact(&mut head).await.is_ok() {
        let length = u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize;
        let mut body = vec![0; length];
        if reading.read_exact(&mut body).await.is_err() {
            break;
        }
        let answered = match (head[3], head[4] & END_STREAM) {
            (SETTINGS, 0) => writing.write_all(&frame(SETTINGS, END_STREAM, 0, &[])).await,
            (PING, 0) => writing.write_all(&frame(PING, END_STREAM, 0, &body)).await,
            (DATA, _) => {
                came += length;
                Ok(())
            }
            _ => Ok(()),
        };
        if answered.is_err() {
            break;
        }
    }
    came
}

/// Writes `bytes` repeatedly until the connection ends or `until` is reached. Returns the number of writes.
pub async fn repeat(writing: &mut OwnedWriteHalf, bytes: &[u8], until: tokio::time::Instant) -> u64 {
    let mut times = 0;
    while let Ok(Ok(())) = tokio::time::timeout_at(until, writing.write_all(bytes)).await {
        times += 1;
    }
    times
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_are_those_of_the_standard() {
        // RFC 7541, C.1.
        let mut bytes = Vec::new();
        integer(10, 31, 0, &mut bytes);
        integer(1_337, 31, 0, &mut bytes);
        integer(42, 255, 0, &mut bytes);
        assert_eq!(bytes, [10, 31, 154, 10, 42]);
    }

    #[test]
    fn a_frame_begins_with_its_length_and_stream() {
        assert_eq!(frame(DATA, END_STREAM, 5, b"ab"), [0, 0, 2, 0, 1, 0, 0, 0, 5, b'a', b'b']);
        assert_eq!(message(b"x"), [0, 0, 0, 0, 1, b'x']);
    }
}
