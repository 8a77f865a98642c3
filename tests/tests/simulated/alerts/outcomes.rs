//! Every `outcome` in the source code has an alert rule, or a reason at the top of `alerts.yml`.

use std::collections::BTreeSet;

use super::{between, read};

#[test]
fn every_outcome_has_a_rule_or_reason() {
    let locks = read("crates/leasehold-runtime/src/telemetry/mod.rs");
    let queues = read("crates/leasehold-queue/src/metrics.rs");
    let rules = read("examples/metrics/alerts.yml");
    let sources = [
        ("acquires", between(&locks, "impl Acquiring", "struct GaugeGuard")),
        ("pushes", between(&queues, "fn pushed", "shielded")),
        ("runs", between(&queues, "fn ran", "shielded")),
    ];
    for (counter, code) in sources {
        let emitted = string_literals(code);
        let selected = with_rule(&rules, counter);
        let excused = with_reason(&rules, counter);
        assert!(!emitted.is_empty() && selected.is_disjoint(&excused), "{counter}");
        assert_eq!(emitted, &selected | &excused, "the outcomes of {counter}");
    }
}

fn string_literals(code: &str) -> BTreeSet<&str> {
    let lines = code.lines().filter(|it| !it.trim().starts_with("//") && !it.contains("cfg!"));
    lines.flat_map(|line| line.split('"').skip(1).step_by(2)).collect()
}

/// The outcomes that a rule selects by name, from the counter or from its recorded increase.
fn with_rule<'a>(rules: &'a str, counter: &str) -> BTreeSet<&'a str> {
    let lines = rules.lines().filter(|line| !line.trim().starts_with('#'));
    let selectors = lines.filter_map(|line| line.split_once("{outcome="));
    let own = selectors.filter(|(metric, _)| metric.contains(counter));
    own.flat_map(|(_, matcher)| between(matcher, "\"", "\"").split('|')).collect()
}

fn with_reason<'a>(rules: &'a str, counter: &str) -> BTreeSet<&'a str> {
    let outcome = |line: &'a str| match Vec::from_iter(line.split_whitespace())[..] {
        ["#", name, outcome, _reason, ..] if name == counter => Some(outcome),
        _ => None,
    };
    rules.lines().take_while(|line| line.starts_with('#')).filter_map(outcome).collect()
}
