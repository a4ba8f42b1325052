//! The program on the router between the data centres. The kernel gives it every packet, and it forwards, delays or
//! drops it.
//!
//! It reads commands from stdin and answers each with a line. If it dies, the kernel drops every packet between data
//! centres.

use super::Failure;
use super::net::{DCS, Net, ROUTER};
use crate::kit::hold_fault;
use crate::random::Random;
use nfq::{Message, Queue, Verdict};
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, ChildStdout, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

/// Pause after the queue was empty: much less than the shortest planned delay.
const POLL: Duration = Duration::from_micros(300);

/// Most packets that the kernel keeps for the program.
const QUEUE_MAX: u32 = 65_536;

/// Bytes of each packet that are read. They include the IP header.
const HEADER: u16 = 64;

/// How the network behaves from one data centre to another.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Link {
    /// Every packet is lost.
    pub blocked: bool,
    /// Delay of each packet, ms.
    pub delay_ms: u64,
    /// How many of a thousand packets are lost.
    pub loss: u64,
    /// Bytes per millisecond; 0 for no limit.
    pub rate: u64,
}

/// Packets from one data centre to another.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Count {
    /// Forwarded at once.
    pub passed: u64,
    /// Forwarded later.
    pub delayed: u64,
    /// Dropped.
    pub dropped: u64,
}

/// What happens to a packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// It is forwarded.
    Now,
    /// It is forwarded at this time, µs.
    At(u64),
    /// It is dropped.
    Lost,
}

#[derive(Debug, Default)]
struct Direction {
    link: Link,
    count: Count,
    /// When the last packet will have left. No packet overtakes another.
    busy_until_us: u64,
}

/// The links between all data centres.
#[derive(Debug)]
pub struct Wan {
    directions: BTreeMap<(u32, u32), Direction>,
    random: Random,
}

impl Wan {
    /// No link delays or drops anything.
    pub fn new(seed: u64) -> Self {
        Self { directions: BTreeMap::new(), random: Random::new(seed) }
    }

    /// Changes one direction of a link.
    pub fn set(&mut self, from: u32, to: u32, link: Link) {
        self.directions.entry((from, to)).or_default().link = link;
    }

    /// Decides about a packet of `len` bytes at `now_us`.
    pub fn fate(&mut self, from: u32, to: u32, len: u64, now_us: u64) -> Fate {
        let direction = self.directions.entry((from, to)).or_default();
        let link = direction.link;
        if link.blocked || self.random.below(1_000) < link.loss {
            direction.count.dropped += 1;
            return Fate::Lost;
        }
        let sending_us = (len * 1_000).checked_div(link.rate).unwrap_or(0);
        let at = (now_us + link.delay_ms * 1_000).max(direction.busy_until_us) + sending_us;
        if at <= now_us {
            direction.count.passed += 1;
            return Fate::Now;
        }
        direction.busy_until_us = at;
        direction.count.delayed += 1;
        Fate::At(at)
    }

    fn counts(&self) -> String {
        let of = |((from, to), direction): (&(u32, u32), &Direction)| {
            let Count { passed, delayed, dropped } = direction.count;
            format!("{from} {to} {passed} {delayed} {dropped}")
        };
        self.directions.iter().map(of).collect::<Vec<_>>().join(";")
    }

    /// Executes a command and returns the answer.
    fn execute(&mut self, line: &str) -> String {
        let numbers: Vec<u64> = line.split_whitespace().filter_map(|word| word.parse().ok()).collect();
        match (line.split_whitespace().next(), &numbers[..]) {
            (Some("counts"), _) => self.counts(),
            (Some("set"), [from, to, blocked, delay_ms, loss, rate]) => {
                let (from, to) = (u32::try_from(*from).unwrap_or(0), u32::try_from(*to).unwrap_or(0));
                self.set(from, to, Link { blocked: *blocked == 1, delay_ms: *delay_ms, loss: *loss, rate: *rate });
                "done".to_owned()
            }
            _ => format!("not understood: {line}"),
        }
    }
}

/// The data centres of a packet, from its IPv4 header.
fn ends(packet: &[u8]) -> Option<(u32, u32)> {
    let dc = |at: usize| match packet.get(at..at + 4)? {
        [198, 18, dc, _] => Some(u32::from(*dc)),
        _ => None,
    };
    Some((dc(12)?, dc(16)?))
}

/// Handles packets until stdin ends.
///
/// # Errors
/// The kernel's queue fails.
pub fn serve(seed: u64) -> Result<(), Failure> {
    let text = |error: std::io::Error| format!("the packet queue: {error}");
    let mut queue = Queue::open().map_err(text)?;
    queue.bind(0).map_err(text)?;
    queue.set_copy_range(0, HEADER).map_err(text)?;
    queue.set_recv_gso(0, true).map_err(text)?;
    queue.set_queue_max_len(0, QUEUE_MAX).map_err(text)?;
    queue.set_nonblocking(true);
    let (sender, commands) = mpsc::channel();
    std::thread::spawn(move || {
        for line in std::io::stdin().lock().lines().map_while(Result::ok) {
            if sender.send(line).is_err() {
                return;
            }
        }
    });
    println!("ready");
    let began = Instant::now();
    let mut wan = Wan::new(seed);
    let mut waiting: BTreeMap<(u64, u64), Message> = BTreeMap::new();
    let mut number = 0;
    loop {
        match commands.try_recv() {
            Ok(line) => println!("{}", wan.execute(&line)),
            Err(mpsc::TryRecvError::Empty) => {}
            Err(mpsc::TryRecvError::Disconnected) => return Ok(()),
        }
        let now_us = u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX);
        while let Some(entry) = waiting.first_entry().filter(|entry| entry.key().0 <= now_us) {
            pass(&mut queue, entry.remove(), Verdict::Accept)?;
        }
        match queue.recv() {
            Ok(message) => {
                number += 1;
                let len = message.get_original_len() as u64;
                let fate = ends(message.get_payload()).map_or(Fate::Now, |(from, to)| wan.fate(from, to, len, now_us));
                match fate {
                    Fate::Now => pass(&mut queue, message, Verdict::Accept)?,
                    Fate::Lost => pass(&mut queue, message, Verdict::Drop)?,
                    Fate::At(at) => drop(waiting.insert((at, number), message)),
                }
            }
            Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => hold_fault(POLL),
            Err(error) => return Err(text(error)),
        }
    }
}

fn pass(queue: &mut Queue, mut message: Message, verdict: Verdict) -> Result<(), Failure> {
    message.set_verdict(verdict);
    queue.verdict(message).map_err(|error| format!("the packet queue: {error}"))
}

/// The running program.
#[derive(Debug)]
pub struct WanHandle {
    child: Child,
    commands: ChildStdin,
    answers: BufReader<ChildStdout>,
}

impl WanHandle {
    /// Starts it.
    ///
    /// # Errors
    /// It does not start.
    pub fn start(net: &Net, seed: u64) -> Result<Self, Failure> {
        let program = std::env::current_exe().map_err(|error| error.to_string())?.display().to_string();
        let mut child = net
            .command(ROUTER, &program)
            .args(["wan", &seed.to_string()])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .map_err(|error| format!("{program} wan: {error}"))?;
        let (commands, answers) = (child.stdin.take(), child.stdout.take());
        let (Some(commands), Some(answers)) = (commands, answers) else {
            return Err("no pipes to the router's program".to_owned());
        };
        let mut handle = Self { child, commands, answers: BufReader::new(answers) };
        match handle.answer()?.as_str() {
            "ready" => Ok(handle),
            other => Err(format!("the router answers {other:?}")),
        }
    }

    fn answer(&mut self) -> Result<String, Failure> {
        let mut line = String::new();
        match self.answers.read_line(&mut line) {
            Ok(0) => Err("the router's program has ended".to_owned()),
            Ok(_) => Ok(line.trim().to_owned()),
            Err(error) => Err(format!("the router's program: {error}")),
        }
    }

    /// Changes one direction of a link.
    ///
    /// # Errors
    /// The program has ended.
    pub fn set(&mut self, from: u32, to: u32, link: Link) -> Result<(), Failure> {
        let Link { blocked, delay_ms, loss, rate } = link;
        let command = format!("set {from} {to} {} {delay_ms} {loss} {rate}\n", u8::from(blocked));
        self.commands.write_all(command.as_bytes()).map_err(|error| format!("the router's program: {error}"))?;
        match self.answer()?.as_str() {
            "done" => Ok(()),
            other => Err(format!("the router answers {other:?}")),
        }
    }

    /// Changes all links.
    ///
    /// # Errors
    /// The program has ended.
    pub fn set_all(&mut self, link: Link) -> Result<(), Failure> {
        for (from, to) in pairs() {
            self.set(from, to, link)?;
        }
        Ok(())
    }

    /// The packets so far, by direction.
    ///
    /// # Errors
    /// The program has ended.
    pub fn counts(&mut self) -> Result<BTreeMap<(u32, u32), Count>, Failure> {
        self.commands.write_all(b"counts\n").map_err(|error| format!("the router's program: {error}"))?;
        let line = self.answer()?;
        let mut counts = BTreeMap::new();
        for part in line.split(';') {
            let numbers: Vec<u64> = part.split(' ').filter_map(|word| word.parse().ok()).collect();
            if let [from, to, passed, delayed, dropped] = numbers[..] {
                let ends = (u32::try_from(from).unwrap_or(0), u32::try_from(to).unwrap_or(0));
                counts.insert(ends, Count { passed, delayed, dropped });
            }
        }
        Ok(counts)
    }
}

impl Drop for WanHandle {
    fn drop(&mut self) {
        // It may have ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// All pairs of data centres, in both directions.
pub fn pairs() -> impl Iterator<Item = (u32, u32)> {
    (1..=DCS).flat_map(|from| (1..=DCS).filter(move |to| *to != from).map(move |to| (from, to)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_cuts_delays_and_loses_but_never_reorders() {
        let mut wan = Wan::new(1);
        assert_eq!(wan.fate(1, 2, 100, 5), Fate::Now);
        assert_eq!(wan.execute("set 1 2 1 0 0 0"), "done");
        assert_eq!((wan.fate(1, 2, 100, 5), wan.fate(2, 1, 100, 5)), (Fate::Lost, Fate::Now));
        wan.set(1, 2, Link { delay_ms: 50, ..Link::default() });
        assert_eq!(wan.fate(1, 2, 100, 1_000), Fate::At(51_000));
        // Waiting packets are not overtaken when the delay ends.
        wan.set(1, 2, Link::default());
        assert_eq!(wan.fate(1, 2, 100, 2_000), Fate::At(51_000));
        assert_eq!(wan.fate(1, 2, 100, 51_000), Fate::Now);
        // 100 bytes at 10 bytes a millisecond take 10 ms each.
        wan.set(2, 3, Link { rate: 10, ..Link::default() });
        assert_eq!((wan.fate(2, 3, 100, 0), wan.fate(2, 3, 100, 0)), (Fate::At(10_000), Fate::At(20_000)));
        wan.set(3, 1, Link { loss: 300, ..Link::default() });
        let lost = (0..10_000).filter(|_| wan.fate(3, 1, 1, 0) == Fate::Lost).count();
        assert!((2_700..3_300).contains(&lost), "{lost}");
        assert!(wan.execute("counts").contains("1 2 2 2 1"), "{}", wan.execute("counts"));
        assert!(wan.execute("dance").starts_with("not understood"));
    }

    #[test]
    fn the_data_centres_are_read_from_the_header() {
        let mut packet = [0_u8; 20];
        packet[12..16].copy_from_slice(&[198, 18, 1, 2]);
        packet[16..20].copy_from_slice(&[198, 18, 3, 1]);
        assert_eq!(ends(&packet), Some((1, 3)));
        assert_eq!(ends(&packet[..15]), None);
        packet[12] = 10;
        assert_eq!(ends(&packet), None);
    }
}
