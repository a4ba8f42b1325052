//! Processor time, memory and written bytes of processes and of the machine, as counted by the kernel in `/proc`. Processor time that neither
//! the measured processes nor the kernel have used counts as used by others, so that a disturbed measurement is noticed.

use super::error::BenchError;
use rustix::time::{ClockId, clock_gettime};
use serde::Serialize;
use std::time::{Duration, Instant};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Process {
    /// Its name in tables.
    pub(super) name: String,
    pub(super) pid: u32,
}

impl Process {
    pub(super) fn this(name: &str) -> Self {
        Self { name: name.to_owned(), pid: std::process::id() }
    }
}

/// What a process has used.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(super) struct Cost {
    pub(super) name: String,
    /// Processor time, user and system.
    pub(super) cpu_seconds: f64,
    /// Bytes written to disk because of it.
    pub(super) written_bytes: u64,
}

/// What processes and the machine have used since they were started.
#[derive(Debug, Clone)]
pub(super) struct Reading {
    at: Instant,
    processes: Vec<Cost>,
    machine: Machine,
    kernel_ticks: u64,
}

/// Clock ticks of all processors since boot.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Machine {
    busy: u64,
    total: u64,
}

/// What was used between two readings.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Usage {
    pub(super) seconds: f64,
    pub(super) processes: Vec<Cost>,
    /// Share of the machine's processor time that others used, from 0 to 1.
    pub(super) others: f64,
}

/// Reads the usage of processes and of the machine. Fails if a process has ended.
pub(super) fn read(processes: &[Process]) -> Result<Reading, BenchError> {
    let processes = processes.iter().map(read_process).collect::<Result<Vec<_>, _>>()?;
    let at = Instant::now();
    let machine = read_file("/proc/stat")?;
    let machine = parse_machine(&machine).ok_or_else(|| unexpected("/proc/stat"))?;
    Ok(Reading { at, processes, machine, kernel_ticks: kernel_ticks()? })
}

impl Reading {
    /// What was used until a later reading of the same processes.
    pub(super) fn until(&self, later: &Reading) -> Usage {
        let pairs = self.processes.iter().zip(&later.processes);
        let processes: Vec<Cost> = pairs
            .map(|(before, after)| Cost {
                name: after.name.clone(),
                cpu_seconds: after.cpu_seconds - before.cpu_seconds,
                written_bytes: after.written_bytes.saturating_sub(before.written_bytes),
            })
            .collect();
        let ticks = |ticks: u64| ticks as f64 / rustix::param::clock_ticks_per_second() as f64;
        let ours: f64 = processes.iter().map(|cost| cost.cpu_seconds).sum();
        let kernel = ticks(later.kernel_ticks.saturating_sub(self.kernel_ticks));
        let busy = ticks(later.machine.busy.saturating_sub(self.machine.busy));
        let total = ticks(later.machine.total.saturating_sub(self.machine.total));
        let others = if total > 0.0 { ((busy - ours - kernel) / total).max(0.0) } else { 0.0 };
        Usage { seconds: (later.at - self.at).as_secs_f64(), processes, others }
    }
}

/// Runs `work`, and also returns the processor time that this thread used for it.
pub(super) fn cpu_time<T>(work: impl FnOnce() -> T) -> (T, Duration) {
    let used = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).expect("processor time is not negative");
    let before = used();
    let result = work();
    (result, used().saturating_sub(before))
}

pub(super) fn resident_bytes(pid: u32) -> Result<u64, BenchError> {
    let path = format!("/proc/{pid}/status");
    let kib = field(&read_file(&path)?, "VmRSS:").ok_or_else(|| unexpected(&path))?;
    Ok(kib * 1024)
}

/// Unused memory of the machine, without caches.
pub(super) fn free_bytes() -> Result<u64, BenchError> {
    let path = "/proc/meminfo";
    let kib = field(&read_file(path)?, "MemFree:").ok_or_else(|| unexpected(path))?;
    Ok(kib * 1024)
}

fn read_process(process: &Process) -> Result<Cost, BenchError> {
    let stat = format!("/proc/{}/stat", process.pid);
    let (_, ticks) = parse_process(&read_file(&stat)?).ok_or_else(|| unexpected(&stat))?;
    let io = format!("/proc/{}/io", process.pid);
    let written_bytes = field(&read_file(&io)?, "write_bytes:").ok_or_else(|| unexpected(&io))?;
    let cpu_seconds = ticks as f64 / rustix::param::clock_ticks_per_second() as f64;
    Ok(Cost { name: process.name.clone(), cpu_seconds, written_bytes })
}

/// Clock ticks of the kernel's threads, which write dirty pages and file system journals to disk.
fn kernel_ticks() -> Result<u64, BenchError> {
    const KTHREADD: u32 = 2;
    let entries = std::fs::read_dir("/proc").map_err(BenchError::io("/proc"))?;
    let pids = entries.flatten().filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
    // Threads that have ended in the meantime are skipped.
    let stats = pids.filter_map(|pid| parse_process(&std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?));
    Ok(stats.filter(|(parent, _)| *parent == KTHREADD).map(|(_, ticks)| ticks).sum())
}

fn read_file(path: &str) -> Result<String, BenchError> {
    std::fs::read_to_string(path).map_err(BenchError::io(path))
}

fn unexpected(path: &str) -> BenchError {
    BenchError::Other(format!("{path}: unexpected content"))
}

/// The parent of a process, and its clock ticks. The name of the command may contain spaces and parentheses (proc(5)).
fn parse_process(stat: &str) -> Option<(u32, u64)> {
    let (_, rest) = stat.rsplit_once(')')?;
    let fields: Vec<&str> = rest.split_whitespace().collect();
    // Fields 4, 14 and 15 of the line; the first one here is field 3.
    let number = |at: usize| fields.get(at - 3)?.parse::<u64>().ok();
    Some((u32::try_from(number(4)?).ok()?, number(14)? + number(15)?))
}

fn parse_machine(stat: &str) -> Option<Machine> {
    let line = stat.lines().next()?.strip_prefix("cpu ")?;
    let ticks = line.split_whitespace().map(|field| field.parse().ok()).collect::<Option<Vec<u64>>>()?;
    // The time of guests is included in user and nice.
    let [user, nice, system, idle, iowait, irq, softirq, steal] = ticks.get(..8)?.try_into().ok()?;
    let busy: u64 = [user, nice, system, irq, softirq, steal].iter().sum();
    Some(Machine { busy, total: busy + idle + iowait })
}

fn field(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    line.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_processor_time_of_a_process_is_measured() {
        let processes = [Process::this("test")];
        let before = read(&processes).expect("readable");
        let deadline = Instant::now() + Duration::from_secs(20);
        loop {
            let used = before.until(&read(&processes).expect("readable"));
            if used.processes[0].cpu_seconds > 0.0 {
                assert!(used.seconds > 0.0 && (0.0..=1.0).contains(&used.others), "{used:?}");
                return;
            }
            assert!(Instant::now() < deadline, "no processor time in 20 s");
        }
    }

    #[test]
    fn files_in_proc_are_parsed() {
        let stat = "7 (a) R (b) S 2 3 4 5 6 7 8 9 10 11 120 30 14";
        assert_eq!(parse_process(stat), Some((2, 150)));
        assert_eq!(parse_process("7 (a"), None);
        let machine = parse_machine("cpu  1 2 3 40 50 6 7 8 1 0\ncpu0 1\n");
        assert_eq!(machine, Some(Machine { busy: 27, total: 117 }));
        assert_eq!(field("read_bytes: 4\nwrite_bytes: 4096\n", "write_bytes:"), Some(4096));
    }

    #[test]
    fn the_processor_time_of_others_is_measured() {
        let reading = |ours: f64, busy: u64, total: u64| Reading {
            at: Instant::now(),
            processes: vec![Cost { name: "x".to_owned(), cpu_seconds: ours, written_bytes: 0 }],
            machine: Machine { busy, total },
            kernel_ticks: 0,
        };
        let second = rustix::param::clock_ticks_per_second();
        let used = reading(1.0, 0, 0).until(&reading(2.0, 3 * second, 4 * second));
        assert!((used.others - 0.5).abs() < 1e-9, "3 s busy, 1 s ours, of 4 s: {}", used.others);
    }
}
