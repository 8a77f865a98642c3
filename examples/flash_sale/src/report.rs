//! The result of the flash sale: a table, an explanation, and a check for faults.

use std::time::Duration;

use crate::scenario::Scenario;
use crate::shop::Book;

/// The result of one scenario.
#[derive(Clone, Debug)]
pub struct Record {
    /// The scenario.
    pub scenario: Scenario,
    /// How many orders the workers reported as sold.
    pub sold: usize,
    /// How many writes the fencing check refused.
    pub stale_writes: usize,
    /// How many locks were lost before their release.
    pub locks_lost: usize,
    /// How long each order took.
    pub latencies: Vec<Duration>,
    /// How long all orders took together.
    pub elapsed: Duration,
    /// What went wrong on purpose, if anything did.
    pub fault: Option<Fault>,
    /// The shop's books at the end, one for each product.
    pub books: Vec<Book>,
}

/// A worker was frozen, or Redis was killed, while that worker held a lock.
#[derive(Clone, Debug)]
pub struct Fault {
    /// The product that the worker had locked.
    pub product: String,
    /// How long the worker was frozen, or Redis granted nothing.
    pub lasted: Duration,
}

impl Record {
    /// An empty record.
    pub fn new(scenario: Scenario) -> Self {
        Self {
            scenario,
            sold: 0,
            stale_writes: 0,
            locks_lost: 0,
            latencies: Vec::new(),
            elapsed: Duration::ZERO,
            fault: None,
            books: Vec::new(),
        }
    }

    /// Adds the result of an order.
    pub fn order(&mut self, sold: bool, took: Duration) {
        self.sold += usize::from(sold);
        self.latencies.push(took);
    }

    /// How many more discs were sold than the shop had.
    fn oversold(&self) -> i64 {
        self.books.iter().map(Book::oversold).sum()
    }

    /// The latency percentile `percent`.
    fn latency(&self, percent: usize) -> Duration {
        let mut latencies = self.latencies.clone();
        latencies.sort_unstable();
        let rank = (latencies.len() * percent).div_ceil(100);
        latencies.get(rank.saturating_sub(1)).copied().unwrap_or_default()
    }

    fn orders_per_second(&self) -> u128 {
        (self.latencies.len() as u128 * 1_000_000) / self.elapsed.as_micros().max(1)
    }

    /// Everything that differs from the expected result of the scenario.
    fn faults(&self) -> Vec<String> {
        let booked: i64 = self.books.iter().map(|book| book.orders).sum();
        let wrong = self.books.iter().find(|book| book.oversold() > 0 || !book.adds_up());
        let is_unprotected = self.scenario == Scenario::Unprotected;
        let is_frozen = self.scenario == Scenario::FrozenWorker;
        let faults = [
            (i64::try_from(self.sold) != Ok(booked))
                .then(|| format!("{} orders sold, {booked} in the books", self.sold)),
            (is_unprotected && self.oversold() == 0)
                .then(|| "nothing was oversold, so the run does not show the problem".to_owned()),
            wrong.filter(|_| !is_unprotected).map(|book| format!("the books are wrong: {book:?}")),
            (is_frozen != (self.stale_writes > 0))
                .then(|| format!("{} stale writes were refused", self.stale_writes)),
            // A lock whose release is on its way when Redis dies counts as lost, although its work is done.
            (!self.scenario.has_fault() && self.locks_lost > 0)
                .then(|| format!("{} locks lost", self.locks_lost)),
        ];
        let title = self.scenario.title();
        faults.into_iter().flatten().map(|fault| format!("{title}: {fault}")).collect()
    }
}

/// Everything that differs from the expected results.
pub fn faults(records: &[Record]) -> Vec<String> {
    records.iter().flat_map(Record::faults).collect()
}

/// A table with one line for each scenario.
pub fn table(records: &[Record]) -> String {
    let mut lines = vec![
        "                       orders/s   p50 ms   p99 ms   orders sold   discs oversold"
            .to_owned(),
    ];
    for record in records {
        let [p50, p99] = [50, 99].map(|percent| record.latency(percent).as_secs_f64() * 1000.0);
        lines.push(format!(
            "{:<21}{:>10}{p50:>9.2}{p99:>9.2}{:>14}{:>17}",
            record.scenario.title(),
            grouped(record.orders_per_second()),
            grouped(record.sold),
            grouped(record.oversold()),
        ));
    }
    lines.join("\n")
}

/// One or more sentences about each scenario.
pub fn explanation(records: &[Record]) -> String {
    let lines = records.iter().map(|record| match (record.scenario, &record.fault) {
        (Scenario::Unprotected, _) => {
            "Two workers read the same stock, and both sell it.".to_owned()
        }
        (Scenario::Lock, _) => "One worker at a time sells a product.".to_owned(),
        (Scenario::Transaction, _) => {
            "The database checks the order and takes it from the stock in one step.".to_owned()
        }
        (Scenario::Script, _) => {
            "Redis runs the whole order as one step. No worker waits for a lock.".to_owned()
        }
        (Scenario::FrozenWorker | Scenario::KilledRedis, None) => "Nothing went wrong.".to_owned(),
        (Scenario::KilledRedis, Some(Fault { product, lasted })) => format!(
            "Redis was killed while a worker held the lock on {product}, and restarted empty.\n{:21}\
             It granted nothing for {:.1} s, and the worker put its lock back meanwhile.\n{:21}\
             The lock kept its one holder, so the database had no write to refuse.",
            "",
            lasted.as_secs_f64(),
            "",
        ),
        (Scenario::FrozenWorker, Some(Fault { product, lasted })) => format!(
            "A worker was frozen for {:.1} s while it held the lock on {product}.\n{:21}\
             Its lease, short in this demo, ended and another took over. When it continued,\n{:21}\
             the database refused its late write, because its fencing token was too old.",
            lasted.as_secs_f64(),
            "",
            "",
        ),
    });
    let titles = records.iter().map(|record| record.scenario.title());
    titles.zip(lines).map(|(title, line)| format!("{title:<21}{line}\n")).collect()
}

/// Separates thousands: 12345 becomes `12,345`.
pub fn grouped(number: impl ToString) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A record with one sold order of six discs, from a stock of `initial`.
    fn record(scenario: Scenario, initial: i64, left: i64) -> Record {
        let mut record = Record::new(scenario);
        record.order(true, Duration::from_millis(1));
        record.order(false, Duration::from_millis(2));
        record.books = vec![Book { product: "a", initial, left, orders: 1, sold: 6 }];
        record.stale_writes = usize::from(scenario == Scenario::FrozenWorker);
        record
    }

    #[test]
    fn expected_results_have_no_faults() {
        assert_eq!(record(Scenario::Unprotected, 5, 2).faults(), [""; 0]);
        for scenario in &Scenario::ALL[1..] {
            assert_eq!(record(*scenario, 10, 4).faults(), [""; 0]);
        }
    }

    #[test]
    fn each_wrong_result_is_a_fault() {
        let faults = |scenario, initial, left, change: fn(&mut Record)| {
            let mut record = record(scenario, initial, left);
            change(&mut record);
            record.faults().len()
        };
        assert_eq!(faults(Scenario::Unprotected, 10, 4, |_| ()), 1, "nothing oversold");
        assert_eq!(faults(Scenario::Lock, 5, -1, |_| ()), 1, "oversold");
        assert_eq!(faults(Scenario::Script, 10, 5, |_| ()), 1, "wrong stock");
        assert_eq!(faults(Scenario::Lock, 10, 4, |record| record.sold = 2), 1, "not in the books");
        assert_eq!(faults(Scenario::Lock, 10, 4, |record| record.locks_lost = 1), 1);
        assert_eq!(faults(Scenario::Lock, 10, 4, |record| record.stale_writes = 1), 1);
        assert_eq!(faults(Scenario::KilledRedis, 10, 4, |record| record.stale_writes = 1), 1);
        assert_eq!(faults(Scenario::FrozenWorker, 10, 4, |record| record.stale_writes = 0), 1);
    }

    #[test]
    fn percentiles_are_taken_from_sorted_latencies() {
        let mut record = Record::new(Scenario::Lock);
        assert_eq!(record.latency(99), Duration::ZERO);
        record.latencies = (1..=200).rev().map(Duration::from_millis).collect();
        let percentiles = [50, 99].map(|percent| record.latency(percent).as_millis());
        assert_eq!(percentiles, [100, 198]);
    }

    #[test]
    fn thousands_are_separated() {
        assert_eq!([7, 999, 6000, 1_234_567].map(grouped), ["7", "999", "6,000", "1,234,567"]);
    }
}
