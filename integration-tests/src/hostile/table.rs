//! The results of attacks as a table, and whether the victim became too slow.

use std::time::Duration;

/// Under attack, the victim's p99 latency must stay below this multiple of its p99 on a busy machine, or on an idle one if
/// that is higher. Some attacks leave the cores idle, and a virtual machine can be slower then.
const SLOWER: u32 = 2;

/// The result of one attack.
#[derive(Debug, Clone)]
pub struct Row {
    /// The attack's name.
    pub name: &'static str,
    /// Records that the victim wrote during the attack.
    pub acknowledged: usize,
    /// The victim's p99 on a machine that does nothing else.
    pub calm: Duration,
    /// The victim's p99 while the attackers' threads only spin.
    pub busy: Duration,
    /// The victim's p99 under attack.
    pub attacked: Duration,
    /// Highest resident memory of a broker and a controller, KiB.
    pub resident: [u64; 2],
    /// What the attackers did.
    pub done: String,
}

impl Row {
    /// Combines several runs of an attack: median times, highest memory, all records.
    #[must_use]
    pub fn of_turns(turns: Vec<Row>) -> Option<Self> {
        let median = |time: fn(&Row) -> Duration| {
            let mut times: Vec<Duration> = turns.iter().map(time).collect();
            times.sort();
            times.get(times.len() / 2).copied().unwrap_or_default()
        };
        let most = |role: usize| turns.iter().map(|turn| turn.resident[role]).max().unwrap_or(0);
        Some(Self {
            acknowledged: turns.iter().map(|turn| turn.acknowledged).sum(),
            calm: median(|turn| turn.calm),
            busy: median(|turn| turn.busy),
            attacked: median(|turn| turn.attacked),
            resident: [most(0), most(1)],
            ..turns.last()?.clone()
        })
    }

    /// The victim's three p99 latencies, as text.
    #[must_use]
    pub fn times(&self) -> String {
        let Self { calm, busy, attacked, .. } = self;
        format!("p99 {calm:?} alone, {busy:?} on a busy machine, {attacked:?} attacked")
    }

    /// An error if the victim became too slow.
    #[must_use]
    pub fn slower(&self) -> Option<String> {
        let usual = self.busy.max(self.calm);
        (self.attacked >= usual * SLOWER).then(|| {
            format!(
                "{}: a victim's p99 went from {:?} to {:?}, {SLOWER} times that or more",
                self.name, usual, self.attacked
            )
        })
    }
}

fn ms(time: Duration) -> String {
    format!("{:.1}", time.as_secs_f64() * 1_000.0)
}

/// All results as a Markdown table.
#[must_use]
pub fn table(rows: &[Row]) -> String {
    let mut text = "| attack | acknowledged | p99 alone, ms | busy machine, ms | attacked, ms | broker, MiB | controller, MiB | what was done |\n\
                    |---|---|---|---|---|---|---|---|\n"
        .to_owned();
    for row in rows {
        let [broker, controller] = row.resident.map(|kib| kib / 1_024);
        let (calm, busy, attacked) = (ms(row.calm), ms(row.busy), ms(row.attacked));
        text += &format!(
            "| {} | {} | {calm} | {busy} | {attacked} | {broker} | {controller} | {} |\n",
            row.name, row.acknowledged, row.done
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_p99_that_doubles_is_too_slow() {
        let row = |attacked| Row {
            name: "garbage",
            acknowledged: 10,
            calm: Duration::from_millis(1),
            busy: Duration::from_millis(3),
            attacked: Duration::from_micros(attacked),
            resident: [2_048, 1_024],
            done: "noise".to_owned(),
        };
        assert_eq!(row(5_999).slower(), None);
        let turns = Row::of_turns([5_000, 90_000, 5_999].map(row).to_vec()).expect("there are some");
        assert_eq!((turns.attacked, turns.acknowledged), (Duration::from_micros(5_999), 30));
        assert!(row(6_000).slower().is_some_and(|why| why.contains("garbage")));
        let slow_when_idle = |attacked| Row { calm: Duration::from_millis(4), ..row(attacked) }.slower().is_some();
        assert_eq!([7_999, 8_000].map(slow_when_idle), [false, true]);
        assert!(table(&[row(5_900)]).ends_with("| garbage | 10 | 1.0 | 3.0 | 5.9 | 2 | 1 | noise |\n"));
    }
}
