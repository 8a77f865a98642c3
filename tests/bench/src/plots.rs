//! Draws the plots of the documentation.

use std::fmt::Write;

use crate::build::TREE;
use crate::locks::{
    BARE, DISTRIBUTED_LOCK, EAGER_RSLOCK, MUTEX, OTHERS, PYTHON, REDIS_LOCK, REDLOCK, RSLOCK,
};
use crate::overload::load::{Limiter, Setting};
use crate::overload::{RATES, Row, SERVED};
use crate::plan::{COMMANDS, FREE, HAND_OVER, count};
use crate::saturation::load::Kind;
use crate::table::{Table, readable};
use crate::{COMPARE, DISTANT, OVERLOAD, SATURATION, saturation};

/// The background is transparent. The texts are readable on both white and black, in case a browser picks the wrong
/// scheme.
const BEGIN: &str = r#"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 790 300" width="790" height="300">
<style>
text { font: 14px system-ui, sans-serif; fill: #59636e; dominant-baseline: central }
path { fill: none; stroke: #8b949e; stroke-width: 2; stroke-linejoin: round; stroke-linecap: round }
circle { fill: #8b949e }
@media (prefers-color-scheme: dark) { text { fill: #9da5ae } path { stroke: #6e7681 } circle { fill: #6e7681 } }
.title { font-weight: 600; font-size: 15px }
.middle { text-anchor: middle }
.end { text-anchor: end }
.grid { stroke-width: 1; opacity: .35 }
.spread { stroke-width: 3; opacity: .45 }
.limit { stroke-dasharray: 1 5 }
text.ours { fill: #e8590c; font-weight: 600 }
path.ours { stroke: #e8590c; stroke-width: 3 }
circle.ours { fill: #e8590c }
text.a, circle.a { fill: #2f81f7 } path.a { stroke: #2f81f7; stroke-dasharray: 10 6 }
text.b, circle.b { fill: #2da44e } path.b { stroke: #2da44e; stroke-dasharray: 4 5 }
text.c, circle.c { fill: #a371f7 } path.c { stroke: #a371f7; stroke-dasharray: 12 5 1 5 }
text.d, circle.d { fill: #1b9aaa } path.d { stroke: #1b9aaa }
</style>
"#;

/// The plots, in the order of the guide.
pub const NAMES: [&str; 5] = ["hand_over", "commands", "free_locks", "overload", SATURATION];

/// The rows of the plot of commands begin with this.
const PER_LOCK: &str = "per acquired lock, ";

/// The class, the name and the source of each curve.
const OVERLOAD_CURVES: [(&str, &str, Limiter, Setting); 4] = [
    ("limit", "tokio, in one process", Limiter::Tokio, Setting::Near),
    ("a", "leasehold, far", Limiter::MaxWait, Setting::Distant),
    ("b", "with passing, far", Limiter::Passing, Setting::Distant),
    ("ours", "leasehold, near", Limiter::MaxWait, Setting::Near),
];

/// Whether the plot of commands or of overload shows this cell. The other plots only repeat published tables.
pub fn shows([section, row, column]: [&str; 3]) -> bool {
    match section {
        COMMANDS => row.starts_with(PER_LOCK),
        SERVED => OVERLOAD_CURVES.iter().any(|&(_, _, limiter, setting)| {
            limiter.name() == column
                && RATES.iter().any(|rate| Row::semaphore(*rate, setting).name() == row)
        }),
        _ => false,
    }
}

/// The name and the SVG of each plot of a part.
pub fn draw(part: &str, table: &Table) -> Vec<(&'static str, String)> {
    let commands = LineChart {
        title: "Commands sent to Redis for each acquired lock",
        subtitle: "Each task holds the lock for 5 ms. No network delay. Both axes are logarithmic.",
        section: COMMANDS,
        rows: PER_LOCK,
        sizes: &[1, 10, 100, 1000],
        unit: "waiter",
    };
    let free_locks = LineChart {
        title: "Uncontended locks acquired and released per second",
        subtitle: "No network delay. Both axes are logarithmic.",
        section: FREE,
        rows: "",
        sizes: &[1, 8, 64],
        unit: "task",
    };
    match part {
        DISTANT => vec![(NAMES[0], hand_over(table))],
        COMPARE => vec![(NAMES[1], commands.draw(table)), (NAMES[2], free_locks.draw(table))],
        OVERLOAD => vec![(NAMES[3], overload(table))],
        SATURATION => vec![(SATURATION, saturated_server(table))],
        _ => Vec::new(),
    }
}

/// A logarithmic axis: two values and their places in the picture.
struct Axis {
    from: (f64, f64),
    to: (f64, f64),
}

impl Axis {
    fn place(&self, value: f64) -> f64 {
        let share = (value / self.from.0).ln() / (self.to.0 / self.from.0).ln();
        self.from.1 + share * (self.to.1 - self.from.1)
    }

    /// The powers of ten on this axis, and three times each.
    fn ticks(&self) -> impl Iterator<Item = f64> {
        let (from, to) = (self.from.0, self.to.0);
        let ticks = (0..9).flat_map(|power| [1.0, 3.0].map(|factor| factor * 10_f64.powi(power)));
        ticks.filter(move |tick| (from..=to).contains(tick))
    }
}

fn name(lock: &'static str) -> &'static str {
    if lock == MUTEX { "leasehold" } else { lock }
}

/// A lock that polls mostly shows its pause between attempts.
fn name_with_pause(lock: &'static str) -> &'static str {
    match lock {
        EAGER_RSLOCK => "rslock, pauses up to 10 ms",
        RSLOCK => "rslock, default pauses",
        REDLOCK => "redlock, default pauses",
        REDIS_LOCK => "redis-lock, default pauses",
        DISTRIBUTED_LOCK => "distributed-lock-redis, 50 ms",
        _ => name(lock),
    }
}

/// Each lock has the same colour and the same dashes in all line charts.
fn class(lock: &str) -> &'static str {
    match OTHERS.iter().position(|other| *other == lock) {
        Some(number) => ["a", "b", "c", "d"][number % 4],
        None if lock == MUTEX => "ours",
        None => "limit",
    }
}

/// How long the next waiter needs, compared with the fastest way to wake another client.
fn hand_over(table: &Table) -> String {
    let value = |row: &str, lock| {
        table.value(HAND_OVER, &format!("{row}, 1 ms away"), lock).unwrap_or(f64::NAN)
    };
    let slowest = OTHERS.iter().map(|lock| value("99th percentile", lock)).fold(100.0, f64::max);
    let x = Axis { from: (1.0, 310.0), to: (slowest, 760.0) };
    let mut svg = begin(
        "Time from a release until the next waiter has the lock",
        "Dot: median. Bar: up to the 99th percentile. Redis is 1 ms away. The axis is logarithmic.",
    );
    for tick in x.ticks() {
        line(&mut svg, "grid", &[(x.place(tick), 84.0), (x.place(tick), 268.0)]);
        text(&mut svg, "middle", (x.place(tick), 285.0), &format!("{} ms", readable(tick)));
    }
    let limit = value("median", BARE);
    line(&mut svg, "limit", &[(x.place(limit), 80.0), (x.place(limit), 268.0)]);
    let label = format!("a bare PUBLISH: {} ms", readable(limit));
    text(&mut svg, "", (x.place(limit) - 4.0, 68.0), &label);
    text(&mut svg, "end", (290.0, 68.0), "median");
    let mut locks = [&[MUTEX, EAGER_RSLOCK, PYTHON], OTHERS].concat();
    locks.retain(|lock| !value("median", lock).is_nan()); // Python may be missing.
    locks.sort_by(|a, b| value("median", a).total_cmp(&value("median", b)));
    for (lock, y) in locks.into_iter().zip((96..).step_by(27)) {
        let (y, median, slow) =
            (f64::from(y), value("median", lock), value("99th percentile", lock));
        let class = if lock == MUTEX { "ours" } else { "" };
        text(&mut svg, class, (0.0, y), name_with_pause(lock));
        text(&mut svg, &format!("end {class}"), (290.0, y), &format!("{} ms", readable(median)));
        line(&mut svg, &format!("spread {class}"), &[(x.place(median), y), (x.place(slow), y)]);
        dot(&mut svg, class, (x.place(median), y));
    }
    svg + "</svg>\n"
}

/// Served against offered requests.
fn overload(table: &Table) -> String {
    let x = Axis { from: (RATES[0].into(), 80.0), to: (RATES[RATES.len() - 1].into(), 520.0) };
    // 20 requests of 20 ms cannot be more than 1,000 a second. A limit that is exceeded leaves the picture.
    let y = |served: f64| 262.0 - 186.0 * served / 1000.0;
    let mut svg = begin(
        "Requests served per second, by a limit of 20 requests of 20 ms",
        "Near: one session, no delay. Far: four sessions, 1 ms away. The horizontal axis is logarithmic.",
    );
    for tick in [0.0, 250.0, 500.0, 750.0, 1000.0] {
        grid_line(&mut svg, y(tick), tick);
    }
    for rate in RATES.map(f64::from) {
        text(&mut svg, "middle", (x.place(rate), 285.0), &format!("{} offered", readable(rate)));
    }
    let curve = |(class, name, limiter, setting): (_, _, Limiter, _)| {
        let point = |rate| {
            let row = Row::semaphore(rate, setting).name();
            Some((f64::from(rate), table.value(SERVED, &row, limiter.name())?))
        };
        Curve { class, name, points: RATES.into_iter().filter_map(point).collect() }
    };
    curves(&mut svg, &OVERLOAD_CURVES.map(curve), |(rate, served)| (x.place(rate), y(served)));
    svg + "</svg>\n"
}

/// The same where Redis is the limit.
fn saturated_server(table: &Table) -> String {
    let curve = |class, name, sessions, who| {
        let point = |(column, _): (&str, f64)| {
            let value = |section, who| {
                table.value(section, &saturation::row(Kind::Mutex, sessions, who), column)
            };
            value(saturation::OFFERED, TREE).zip(value(saturation::SERVED, who))
        };
        Curve { class, name, points: saturation::LOADS.into_iter().filter_map(point).collect() }
    };
    let lines = [
        curve("a", "rslock, 4 clients", 4, Kind::Rslock.name()),
        curve("b", "rslock, 64 clients", 64, Kind::Rslock.name()),
        curve("d", "leasehold, 64 sessions", 64, TREE),
        curve("ours", "leasehold, 4 sessions", 4, TREE),
    ];
    let points = || lines.iter().flat_map(|it| it.points.iter().copied());
    let (offered, served) = (|| points().map(|it| it.0), points().map(|it| it.1));
    let x = Axis {
        from: (offered().fold(f64::MAX, f64::min), 80.0),
        to: (offered().fold(1.0, f64::max), 520.0),
    };
    let top = (served.fold(1.0, f64::max) / 1000.0).ceil() * 1000.0;
    let y = |served: f64| 262.0 - 186.0 * served / top;
    let mut svg = begin(
        "Requests for mutexes that a saturated Redis serves per second",
        "The horizontal axis has the requests that are offered, and is logarithmic.",
    );
    for tick in (0..=4).map(|quarter| top * f64::from(quarter) / 4.0) {
        grid_line(&mut svg, y(tick), tick);
    }
    for (rate, _) in &lines[lines.len() - 1].points {
        text(&mut svg, "middle", (x.place(*rate), 285.0), &readable(*rate));
    }
    curves(&mut svg, &lines, |(rate, served)| (x.place(rate), y(served)));
    svg + "</svg>\n"
}

/// A chart with a line for each lock. The names of the table's rows begin with `rows` and end with a size.
struct LineChart {
    title: &'static str,
    subtitle: &'static str,
    section: &'static str,
    rows: &'static str,
    sizes: &'static [usize],
    unit: &'static str,
}

impl LineChart {
    fn draw(&self, table: &Table) -> String {
        let value = |lock, size| {
            let row = format!("{}{}", self.rows, count(size, self.unit));
            Some((size as f64, table.value(self.section, &row, lock)?))
        };
        let curve = |lock| {
            let points = self.sizes.iter().filter_map(|size| value(lock, *size)).collect();
            Curve { class: class(lock), name: name(lock), points }
        };
        let lines: Vec<_> = [&[BARE], OTHERS, &[MUTEX]].concat().into_iter().map(curve).collect();
        let powers = || lines.iter().flat_map(|it| &it.points).map(|(_, value)| value.log10());
        let lowest = 10_f64.powf(powers().fold(f64::MAX, f64::min).floor());
        let highest = 10_f64.powf(powers().fold(0.0, f64::max).ceil());
        let largest = self.sizes[self.sizes.len() - 1] as f64;
        let x = Axis { from: (1.0, 80.0), to: (largest, 520.0) };
        let y = Axis { from: (lowest, 262.0), to: (highest, 66.0) };

        let mut svg = begin(self.title, self.subtitle);
        y.ticks().for_each(|tick| grid_line(&mut svg, y.place(tick), tick));
        for size in self.sizes {
            text(&mut svg, "middle", (x.place(*size as f64), 285.0), &count(*size, self.unit));
        }
        curves(&mut svg, &lines, |(size, value)| (x.place(size), y.place(value)));
        svg + "</svg>\n"
    }
}

struct Curve {
    class: &'static str,
    name: &'static str,
    points: Vec<(f64, f64)>,
}

/// Draws each curve. Its label has a piece of its line, its last value and its name.
fn curves(svg: &mut String, curves: &[Curve], place: impl Fn((f64, f64)) -> (f64, f64)) {
    let mut labels = Vec::new();
    for Curve { class, name, points } in curves {
        let Some(&last) = points.last() else { continue };
        let places: Vec<_> = points.iter().copied().map(&place).collect();
        line(svg, class, &places);
        places.iter().for_each(|place| dot(svg, class, *place));
        labels.push((place(last).1, *class, format!("{} {name}", readable(last.1))));
    }
    spread(&mut labels);
    for (y, class, label) in labels {
        line(svg, class, &[(534.0, y), (558.0, y)]);
        text(svg, class, (565.0, y), &label);
    }
}

fn grid_line(svg: &mut String, y: f64, value: f64) {
    line(svg, "grid", &[(80.0, y), (520.0, y)]);
    text(svg, "end", (66.0, y), &readable(value));
}

/// Moves labels apart that would overlap.
fn spread(labels: &mut [(f64, &str, String)]) {
    labels.sort_by(|a, b| a.0.total_cmp(&b.0));
    for _ in 0..100 {
        for next in 1..labels.len() {
            let overlap = (18.0 - (labels[next].0 - labels[next - 1].0)).max(0.0);
            labels[next - 1].0 -= overlap / 2.0;
            labels[next].0 += overlap / 2.0;
        }
    }
}

fn begin(title: &str, subtitle: &str) -> String {
    let mut svg = BEGIN.to_owned();
    text(&mut svg, "title", (0.0, 12.0), title);
    text(&mut svg, "", (0.0, 34.0), subtitle);
    svg
}

fn text(svg: &mut String, class: &str, (x, y): (f64, f64), text: &str) {
    writeln!(svg, r#"<text class="{class}" x="{x:.1}" y="{y:.1}">{text}</text>"#)
        .expect("a string");
}

fn line(svg: &mut String, class: &str, points: &[(f64, f64)]) {
    let points: Vec<_> = points.iter().map(|(x, y)| format!("{x:.1} {y:.1}")).collect();
    writeln!(svg, r#"<path class="{class}" d="M{}"/>"#, points.join("L")).expect("a string");
}

fn dot(svg: &mut String, class: &str, (x, y): (f64, f64)) {
    writeln!(svg, r#"<circle class="{class}" cx="{x:.1}" cy="{y:.1}" r="4.5"/>"#)
        .expect("a string");
}
