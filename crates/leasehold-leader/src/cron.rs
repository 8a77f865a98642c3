//! Cron expressions: their dialects and time zones.

use std::fmt::Display;
use std::time::Duration;

use croner::Cron;
use croner::parser::{CronParser, FixedTimeRule};
use jiff::tz::{TimeZone, TimeZoneDatabase};
use jiff::{Timestamp, ZonedDateTime};
use leasehold_runtime::ConfigError;
use leasehold_runtime::engine::excerpt;

#[derive(Clone, Copy)]
pub(crate) enum Dialect {
    Usual,
    Crontab,
    Quartz,
}

pub(crate) enum Parsed {
    Every(Duration),
    Cron(Box<Expression>),
}

#[derive(Debug, Clone)]
pub(crate) struct Expression {
    cron: Cron,
    /// `None` is UTC.
    zone: Option<TimeZone>,
}

impl Parsed {
    pub(crate) fn of(text: &str, dialect: Dialect) -> Result<Self, ConfigError> {
        let invalid = |why: &dyn Display| {
            ConfigError::new("schedule", dialect.expects(), format!("{:?} ({why})", excerpt(text)))
        };
        let mut fields: Vec<_> = text.split_whitespace().collect();
        let first = fields.first().copied().unwrap_or_default();
        let zone = first.strip_prefix("CRON_TZ=").or(first.strip_prefix("TZ="));
        fields.drain(..usize::from(zone.is_some()));
        let zone = zone.map(find_zone).transpose()?;
        if let (Dialect::Usual, ["@every", period @ ..]) = (dialect, &*fields) {
            // Go accepts a zone here too, and a period does not depend on it.
            return parse_period(&period.join(" ")).map(Self::Every).map_err(|why| invalid(&why));
        }
        let cron = dialect.parse(fields).map_err(|why| invalid(&why))?;
        let beginning = ZonedDateTime::new(Timestamp::UNIX_EPOCH, TimeZone::UTC);
        cron.find_next_occurrence(&beginning, true).map_err(|why| invalid(&why))?;
        Ok(Self::Cron(Box::new(Expression { cron, zone })))
    }
}

impl Dialect {
    fn expects(self) -> &'static str {
        match self {
            Self::Usual => "a cron expression",
            Self::Crontab => "the five fields of a crontab",
            Self::Quartz => "an expression of Quartz",
        }
    }

    fn parse(self, mut fields: Vec<&str>) -> Result<Cron, String> {
        check_steps(&fields)?;
        // The parser would take `0/1` for a list of fixed times.
        let time = &fields[..fields.len().saturating_sub(3).min(3)];
        let has_step = time.iter().any(|field| field.contains('/'));
        let rule = if has_step { FixedTimeRule::SingleValue } else { FixedTimeRule::NoWildcard };
        let strict = CronParser::builder().fixed_time_rule(rule);
        let lenient = strict.sloppy_ranges(true);
        let is_any = |field: &str| field == "*" || field == "?";
        let parser = match (self, &mut *fields) {
            (Self::Usual, [_, _, _, _, _, weekday, ..]) if has_numbered_day(weekday) => {
                let text = fields.join(" ");
                return strict.build().parse(&text).map_err(|error| {
                    let why = "its weekdays may count from 0 or from 1: write names, or use Schedule::quartz";
                    lenient.build().parse(&text).map_or(error.to_string(), |_| why.to_owned())
                });
            }
            (Self::Usual | Self::Crontab, [_, _, _, _, weekday])
            | (Self::Usual, [_, _, _, _, _, weekday, ..])
                if has_open_step(weekday) =>
            {
                return Err("a step of weekdays needs a range, such as 1-5/2".into());
            }
            (Self::Usual, _) | (Self::Crontab, [_]) => lenient,
            (Self::Crontab, [_, _, day, _, weekday]) => {
                lenient.dom_and_dow(day.starts_with('*') || weekday.starts_with('*'))
            }
            (Self::Crontab, _) => return Err(format!("it has {} fields", fields.len())),
            (Self::Quartz, [_, _, _, _, _, weekday, ..]) if has_day_zero(weekday) => {
                return Err("its weekdays count from Sunday as 1".into());
            }
            (Self::Quartz, [_, _, _, day, _, weekday, ..]) if is_any(day) || is_any(weekday) => {
                if weekday.eq_ignore_ascii_case("L") {
                    *weekday = "SAT";
                }
                lenient.alternative_weekdays(true)
            }
            (Self::Quartz, [_, _, _, _, _, _, ..]) => {
                return Err("one of its two day fields must be ?".into());
            }
            (Self::Quartz, _) => return Err("it needs six or seven fields".into()),
        };
        parser.build().parse(&fields.join(" ")).map_err(|error| error.to_string())
    }
}

/// A step begins anew with each round of its field, so one that is larger would silently mean once a round.
fn check_steps(fields: &[&str]) -> Result<(), String> {
    let sizes = [
        (60, "seconds"),
        (60, "minutes"),
        (24, "hours"),
        (31, "days"),
        (12, "months"),
        (7, "weekdays"),
    ];
    for (field, (size, unit)) in fields.iter().zip(&sizes[usize::from(fields.len() == 5)..]) {
        let mut steps =
            field.split(',').filter_map(|part| part.split_once('/')?.1.parse::<u64>().ok());
        if let Some(step) = steps.find(|step| step > size) {
            return Err(format!(
                "its field has only {size} {unit}, so it has no step of {step}: use Schedule::every"
            ));
        }
    }
    Ok(())
}

/// Whether a field of weekdays has a number that is neither a step nor the week after `#`.
fn has_numbered_day(field: &str) -> bool {
    let mut days = field.split(',').filter_map(|part| part.split(['/', '#']).next());
    days.any(|day| day.contains(|it: char| it.is_ascii_digit()))
}

fn has_day_zero(field: &str) -> bool {
    field.split([',', '-']).any(|day| day.split(['/', '#']).next() == Some("0"))
}

/// Programs differ in whether `1/2` ends on Saturday or on Sunday.
fn has_open_step(field: &str) -> bool {
    let mut starts = field.split(',').filter_map(|part| Some(part.split_once('/')?.0));
    starts.any(|start| !start.contains(['*', '?', '-']))
}

fn parse_period(text: &str) -> Result<Duration, String> {
    if text.contains('M') {
        return Err("M would be months; minutes are m".into());
    }
    humantime::parse_duration(text).map_err(|error| error.to_string())
}

fn find_zone(name: &str) -> Result<TimeZone, ConfigError> {
    let unknown = |_| {
        ConfigError::new(
            "time zone",
            "a name such as Europe/Berlin",
            format!("{:?}", excerpt(name)),
        )
    };
    TimeZoneDatabase::bundled().get(name).map_err(unknown)
}

impl Expression {
    pub(crate) fn in_zone(self, name: &str) -> Result<Self, ConfigError> {
        let zone = find_zone(name)?;
        if self.zone.is_some_and(|own| own.iana_name() != zone.iana_name()) {
            let expected = "the one that the schedule has already";
            return Err(ConfigError::new("time zone", expected, format!("{name:?}")));
        }
        Ok(Self { cron: self.cron, zone: Some(zone) })
    }

    /// If there is no earlier time, the last one was in 1970. If there is no later one, the next one never comes.
    pub(crate) fn around(&self, now_ms: u64) -> (u64, u64) {
        let now =
            i64::try_from(now_ms / 1000).ok().and_then(|now| Timestamp::from_second(now).ok());
        let zone = self.zone.clone().unwrap_or(TimeZone::UTC);
        let now = ZonedDateTime::new(now.unwrap_or(Timestamp::MAX), zone);
        let ms = |time: ZonedDateTime| u64::try_from(time.timestamp().as_millisecond()).ok();
        let last = self.cron.find_previous_occurrence(&now, true).ok().and_then(ms);
        let next = self.cron.find_next_occurrence(&now, false).ok().and_then(ms);
        (last.unwrap_or(0), next.unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests;
