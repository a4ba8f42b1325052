//! Parses a line of `strace -f -yy -xx --absolute-timestamps=unix,ns`, and a whole system call. Pure. An unknown call
//! is an error, because it might matter.

use super::Moment;
use super::proof::FileRange;
use std::path::{Path, PathBuf};

/// A line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Line<'a> {
    /// The thread.
    pub thread: u32,
    /// When `strace` saw it. The thread is stopped at that time.
    pub at: Moment,
    /// The rest of the line.
    pub part: Part<'a>,
}

/// What a line contains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part<'a> {
    /// A whole call with its result.
    Whole(&'a str),
    /// The first part of a call whose line `strace` interrupted to print another thread's.
    Begun(&'a str),
    /// The rest of an interrupted call.
    Resumed(&'a str),
    /// A signal or the end of the process.
    Other,
}

/// The effect of a successful call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Bytes were written to a file.
    Write {
        /// The file.
        path: PathBuf,
        /// Position of the first byte.
        from: u64,
        /// Position after the last byte.
        to: u64,
    },
    /// A group was written to a flush journal.
    Journal {
        /// The journal's file.
        path: PathBuf,
        /// The parts of segments that the group holds.
        copied: Vec<FileRange>,
    },
    /// A file's contents or a directory's names were synced.
    Sync(PathBuf),
    /// A file or directory was created.
    Create(PathBuf),
    /// Bytes were sent to a socket.
    Send {
        /// The sender's port.
        port: u16,
        /// Both addresses.
        connection: String,
        /// The bytes.
        bytes: Vec<u8>,
    },
    /// Nothing that matters, or the call failed.
    Nothing,
}

/// Parses a line.
///
/// # Errors
/// It has another format.
pub fn parse(text: &str) -> Result<Line<'_>, String> {
    let wrong = || format!("not a line of strace: {}", head(text));
    let (thread, rest) = text.trim_start().split_once(' ').ok_or_else(wrong)?;
    let (at, rest) = rest.trim_start().split_once(' ').ok_or_else(wrong)?;
    let (seconds, nanos) = at.split_once('.').filter(|(_, nanos)| nanos.len() == 9).ok_or_else(wrong)?;
    let number = |digits: &str| digits.parse::<u64>().map_err(|_| wrong());
    let at = number(seconds)? * 1_000_000_000 + number(nanos)?;
    let part = if rest.starts_with("+++") || rest.starts_with("---") {
        Part::Other
    } else if let Some(resumed) = rest.strip_prefix("<... ") {
        Part::Resumed(resumed.split_once(" resumed>").ok_or_else(wrong)?.1)
    } else if let Some(begun) = rest.strip_suffix("<unfinished ...>") {
        Part::Begun(begun)
    } else {
        Part::Whole(rest)
    };
    Ok(Line { thread: thread.parse().map_err(|_| wrong())?, at, part })
}

/// The first characters of a text, for messages.
pub fn head(text: &str) -> &str {
    text.get(..200).unwrap_or(text)
}

/// The effect of a call. Bytes from ports other than `ports` are ignored.
///
/// # Errors
/// The call is unknown, or `strace` did not print all of its bytes.
pub fn effect_of(call: &str, ports: &[u16]) -> Result<Effect, String> {
    let wrong = |why: &str| format!("{why}: {}", head(call));
    let (name, rest) = call.split_once('(').ok_or_else(|| wrong("no call"))?;
    let (arguments, result) =
        rest.rsplit_once(") = ").or_else(|| rest.rsplit_once(')').and_then(spaced)).ok_or_else(|| wrong("no end"))?;
    let digits = result.split(|c: char| !c.is_ascii_digit()).next().unwrap_or_default();
    let Ok(result) = digits.parse::<u64>() else { return Ok(Effect::Nothing) };
    match name {
        "pwrite64" | "pwritev" => {
            let path = file_of(arguments).ok_or_else(|| wrong("no file"))?;
            let from = arguments.rsplit_once(", ").and_then(|(_, at)| at.trim().parse::<u64>().ok());
            let from = from.ok_or_else(|| wrong("no position"))?;
            Ok(match copied(&path, arguments, result) {
                Some(copied) => Effect::Journal { path, copied },
                None => Effect::Write { path, from, to: from + result },
            })
        }
        "fdatasync" | "fsync" => Ok(Effect::Sync(file_of(arguments).ok_or_else(|| wrong("no file"))?)),
        "openat" | "open" if !arguments.contains("O_CREAT") => Ok(Effect::Nothing),
        "openat" | "open" | "mkdir" | "mkdirat" => {
            let (text, whole) = quoted(arguments).next().ok_or_else(|| wrong("no path"))?;
            let path = unescape(text).filter(|_| whole).ok_or_else(|| wrong("no whole path"))?;
            Ok(Effect::Create(path_of(path).ok_or_else(|| wrong("not UTF-8"))?))
        }
        "write" | "writev" | "sendto" | "sendmsg" => sent(arguments, result, ports).map_err(|why| wrong(&why)),
        _ => Err(wrong("a call that was not asked for")),
    }
}

/// The parts of segments in the first `count` bytes of a write. None unless that is a write to a journal, and not of its zeros.
fn copied(path: &Path, arguments: &str, count: u64) -> Option<Vec<FileRange>> {
    let data_dir = path.parent().filter(|dir| dir.ends_with("journal"))?.parent()?;
    if arguments.contains(", \"\\x00") {
        return None;
    }
    let mut group = unescape(quoted(arguments).next()?.0)?;
    group.truncate(usize::try_from(count).ok()?);
    let ranges = log::journaled_ranges(&group).into_iter();
    Some(
        ranges.map(|(file, bytes)| FileRange { path: data_dir.join(file), from: bytes.start, to: bytes.end }).collect(),
    )
}

/// `strace` may leave several spaces between `)` and `=`.
fn spaced<'a>((arguments, rest): (&'a str, &'a str)) -> Option<(&'a str, &'a str)> {
    Some((arguments, rest.trim_start().strip_prefix("= ")?))
}

fn sent(arguments: &str, count: u64, ports: &[u16]) -> Result<Effect, String> {
    let Some((_, rest)) = arguments.split_once("<TCP:[") else { return Ok(Effect::Nothing) };
    let (connection, rest) = rest.split_once("]>").ok_or("no end of a connection")?;
    let Some((own, _)) = connection.split_once("->") else { return Ok(Effect::Nothing) };
    let port = own.rsplit_once(':').and_then(|(_, port)| port.parse().ok()).ok_or("no port")?;
    if !ports.contains(&port) {
        return Ok(Effect::Nothing);
    }
    let count = usize::try_from(count).map_err(|_| "too many bytes")?;
    let mut bytes = Vec::new();
    for (text, whole) in quoted(rest) {
        bytes.extend(unescape(text).ok_or("bytes that are not in hexadecimal")?);
        if bytes.len() >= count {
            break;
        }
        if !whole {
            return Err("bytes were left out".to_owned());
        }
    }
    if bytes.len() < count {
        return Err("bytes are missing".to_owned());
    }
    bytes.truncate(count);
    Ok(Effect::Send { port, connection: connection.to_owned(), bytes })
}

/// The file of the first descriptor.
fn file_of(arguments: &str) -> Option<PathBuf> {
    let (_, rest) = arguments.split_once('<')?;
    path_of(unescape(rest.split_once('>')?.0)?)
}

fn path_of(bytes: Vec<u8>) -> Option<PathBuf> {
    String::from_utf8(bytes).ok().map(PathBuf::from)
}

/// The quoted strings, and whether each was printed completely.
fn quoted(text: &str) -> impl Iterator<Item = (&str, bool)> {
    let mut rest = text;
    std::iter::from_fn(move || {
        let (_, begun) = rest.split_once('"')?;
        let (inner, after) = begun.split_once('"')?;
        rest = after;
        Some((inner, !after.starts_with("...")))
    })
}

/// Decodes `\x61\x62` to `ab`.
fn unescape(text: &str) -> Option<Vec<u8>> {
    let bytes = text.as_bytes().chunks(4);
    let digit = |byte: u8| char::from(byte).to_digit(16).and_then(|digit| u8::try_from(digit).ok());
    bytes
        .map(|chunk| match chunk {
            [b'\\', b'x', high, low] => Some(digit(*high)? * 16 + digit(*low)?),
            _ => None,
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hex(text: &str) -> String {
        text.bytes().map(|byte| format!("\\x{byte:02x}")).collect()
    }

    #[test]
    fn lines_are_told_apart() {
        let line = |text| parse(text).expect("a line");
        let whole = line("12  1795284592.000000005 fsync(3<\\x2f>) = 0");
        assert_eq!((whole.thread, whole.at), (12, 1_795_284_592_000_000_005));
        assert_eq!(whole.part, Part::Whole("fsync(3<\\x2f>) = 0"));
        assert_eq!(line("1 2.000000000 fsync(3<\\x2f> <unfinished ...>").part, Part::Begun("fsync(3<\\x2f> "));
        assert_eq!(line("1 2.000000000 <... fsync resumed>) = 0").part, Part::Resumed(") = 0"));
        assert_eq!(line("1 2.000000000 +++ killed by SIGKILL +++").part, Part::Other);
        assert_eq!(line("1 2.000000000 --- SIGTERM {si_signo=SIGTERM} ---").part, Part::Other);
        for bad in ["", "fsync(3) = 0", "1 2.000 fsync(3) = 0", "x 2.000000000 fsync(3) = 0"] {
            assert!(parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn files_are_written_synced_and_created() {
        let file = hex("/d/a b");
        let path = PathBuf::from("/d/a b");
        let done = |call: String| effect_of(&call, &[]).expect("a call");
        let bytes = hex("some bytes, = )");
        let write = Effect::Write { path: path.clone(), from: 4096, to: 4106 };
        assert_eq!(done(format!("pwrite64(7<{file}>, \"{bytes}\", 15, 4096) = 10")), write);
        assert_eq!(done(format!("pwrite64(7<{file}>, \"{bytes}\"..., 15, 4096 ) = 10")), write);
        let parts = format!("[{{iov_base=\"{bytes}\", iov_len=15}}, {{iov_base=\"{bytes}\"..., iov_len=15}}]");
        assert_eq!(done(format!("pwritev(7<{file}>, {parts}, 2, 4096) = 10")), write);
        assert_eq!(done(format!("fdatasync(7<{file}>)             = 0")), Effect::Sync(path.clone()));
        assert_eq!(done(format!("fsync(7<{file}>) = -1 EIO (Input/output error)")), Effect::Nothing);
        assert_eq!(done(format!("fsync(7<{file}>) = ?")), Effect::Nothing);
        let flags = "O_RDWR|O_CREAT|O_EXCL|O_CLOEXEC, 0600";
        let open = format!("openat(AT_FDCWD<{}>, \"{file}\", {flags}) = 9<{file}>", hex("/"));
        assert_eq!(done(open), Effect::Create(path.clone()));
        assert_eq!(done(format!("openat(AT_FDCWD, \"{file}\", O_RDONLY) = 9<{file}>")), Effect::Nothing);
        assert_eq!(done(format!("mkdir(\"{file}\", 0700) = 0")), Effect::Create(path));
        assert!(effect_of("fsync(7) = 0", &[]).is_err() && effect_of("ftruncate(7<\\x2f>, 3) = 0", &[]).is_err());
    }

    #[test]
    fn what_a_socket_took_is_what_was_sent() {
        let bytes = hex("abcdef");
        let ends = "TCP:[127.0.0.1:20000->127.0.0.1:40000]";
        let sent = |call: String| effect_of(&call, &[20_000]);
        let send = |bytes: &[u8]| Effect::Send {
            port: 20_000,
            connection: "127.0.0.1:20000->127.0.0.1:40000".to_owned(),
            bytes: bytes.to_vec(),
        };
        assert_eq!(sent(format!("sendto(5<{ends}>, \"{bytes}\", 6, MSG_NOSIGNAL, NULL, 0) = 4")), Ok(send(b"abcd")));
        let parts = format!("[{{iov_base=\"{bytes}\", iov_len=6}}, {{iov_base=\"{bytes}\", iov_len=6}}]");
        assert_eq!(sent(format!("writev(5<{ends}>, {parts}, 2) = 8")), Ok(send(b"abcdefab")));
        assert_eq!(sent(format!("sendto(5<{ends}>, \"{bytes}\"..., 9, MSG_NOSIGNAL, NULL, 0) = 4")), Ok(send(b"abcd")));
        assert!(sent(format!("sendto(5<{ends}>, \"{bytes}\"..., 9, MSG_NOSIGNAL, NULL, 0) = 9")).is_err());
        assert!(sent(format!("writev(5<{ends}>, [], 0) = 3")).is_err());
        let other = ends.replace("20000->", "20001->");
        assert_eq!(sent(format!("sendto(5<{other}>, \"{bytes}\", 6, 0, NULL, 0) = 6")), Ok(Effect::Nothing));
        assert_eq!(sent(format!("write(5<{}>, \"{bytes}\", 6) = 6", hex("pipe:[1]"))), Ok(Effect::Nothing));
    }
}
