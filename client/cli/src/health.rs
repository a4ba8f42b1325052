//! `seawall cluster health`: prints what is wrong, what it costs, and what to do.

use super::context::Context;
use super::exit::{Exit, Failure};
use super::output::counted;
use crate::views::health::{Finding, Health};

pub(super) async fn run(context: &Context) -> Result<Exit, Failure> {
    let view = Health::gather(&context.admin()?).await?;
    context.out.show(&view, || {
        let (brokers, partitions) = (counted(view.brokers, "broker"), counted(view.partitions, "partition"));
        let size = if view.brokers == 0 { String::new() } else { format!("; {brokers}, {partitions}") };
        format!("{}{size}\n{}", view.summary(), text(&view.findings))
    })?;
    Ok(if view.healthy { Exit::Ok } else { Exit::ConditionFalse })
}

/// A paragraph for each finding.
pub(super) fn text(findings: &[Finding]) -> String {
    let paragraph = |finding: &Finding| {
        let lines = [
            ("why", &finding.why),
            ("cost", &finding.cost),
            ("next loss", &finding.next_loss),
            ("to do", &finding.next),
        ];
        let lines = lines.iter().filter(|(_, text)| !text.is_empty());
        let lines: String = lines.map(|(name, text)| format!("  {:11}{text}\n", format!("{name}:"))).collect();
        format!("\n{}: {}\n{lines}", finding.level, finding.what)
    };
    findings.iter().map(paragraph).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_finding_is_a_paragraph_without_empty_fields() {
        let finding = Finding { level: "weak".into(), what: "w".into(), next: "n".into(), ..Default::default() };
        assert_eq!(text(&[finding]), "\nweak: w\n  to do:     n\n");
    }
}
