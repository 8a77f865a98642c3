use jiff::Timestamp;
use leasehold_runtime::ConfigError;

use crate::Schedule;

type Constructor = fn(&str) -> Result<Schedule, ConfigError>;

fn ms(minute: &str) -> u64 {
    format!("{minute}Z").parse::<Timestamp>().unwrap().as_millisecond().try_into().unwrap()
}

/// The next times after this minute, as `day hour:minute` in UTC. Each must also be found from every later moment.
fn times(schedule: &Schedule, after: &str, count: usize) -> Vec<String> {
    let mut now = ms(after);
    let next = || {
        now = schedule.around(now).1;
        let following = schedule.around(now).1;
        for moment in (now..following).step_by(600_000).take(300).chain([following - 1]) {
            assert_eq!(schedule.around(moment), (now, following), "{moment}");
        }
        let time = Timestamp::from_millisecond(now.try_into().unwrap()).unwrap();
        time.to_string()[8..16].replace('T', " ")
    };
    std::iter::repeat_with(next).take(count).collect()
}

/// The first of January 2040 is a Sunday.
fn days(schedule: Result<Schedule, ConfigError>, count: usize) -> String {
    let times = times(&schedule.unwrap(), "2039-12-31T23:59", count);
    times.iter().map(|time| &time[..2]).collect::<Vec<_>>().join(" ")
}

#[test]
fn unambiguous_forms_have_their_usual_meaning() {
    for (written, meant) in [
        ("0 0/5 * * * ?", "*/5 * * * *"),
        ("0 0 0/1 * * ?", "0 * * * *"),
        ("0 10/20 9 ? * MON-FRI", "10,30,50 9 * * 1-5"),
        ("0 0/30 9 ? * FRI#2 *", "0,30 9 * * 5#2"),
        ("00 010,07 01 * * ?", "7,10 1 * * *"),
        (" 5/20  6\t* * 7\r\n", "5,25,45 6 * * SUN"),
        ("@every 20m", "*/20 * * * *"),
        ("@every 1h30m", "@every 1.5h"),
        ("TZ=UTC @daily", "0 0 * * *"),
    ] {
        let next = |text| times(&Schedule::cron(text).unwrap(), "2040-01-01T00:00", 12);
        assert_eq!(next(written), next(meant), "{written}");
    }
}

#[test]
fn each_dialect_counts_weekdays_in_its_own_way() {
    assert_eq!(days(Schedule::cron("0 0 9 ? * 2-6 *"), 5), "03 04 05 06 07");
    assert_eq!(days(Schedule::quartz("0 0 9 ? * 2-6 *"), 6), "02 03 04 05 06 09");
    assert_eq!(days(Schedule::quartz("0 0 9 ? * MON-FRI"), 6), "02 03 04 05 06 09");
    assert_eq!(days(Schedule::quartz("0 0 9 ? * 7-1"), 3), "01 07 08");
    assert_eq!(days(Schedule::quartz("0 0 9 ? * 2/2"), 4), "02 04 06 09");
    assert_eq!(days(Schedule::quartz("0 0 9 ? * */2"), 5), "01 03 05 07 08");
    assert_eq!(days(Schedule::quartz("0 0 9 ? * L"), 2), "07 14");
    assert_eq!(days(Schedule::quartz("0 0 9 ? * 6L"), 2), "27 24");
    assert_eq!(days(Schedule::quartz("0 0 9 ? * 6#1"), 2), "06 03");
    assert_eq!(days(Schedule::quartz("0 0 9 1/10 * ?"), 5), "01 11 21 31 01");
    assert_eq!(days(Schedule::crontab("0 9 * * 5-7"), 4), "01 06 07 08");
}

#[test]
fn star_joins_the_day_fields_of_a_crontab() {
    assert_eq!(days(Schedule::cron("0 0 */2 * 1"), 4), "01 02 03 05");
    assert_eq!(days(Schedule::crontab("0 0 */2 * 1"), 3), "09 23 13");
    assert_eq!(days(Schedule::crontab("0 0 1-4 * */2"), 3), "01 03 02");
    assert_eq!(days(Schedule::crontab("0 0 1,15 * 1"), 4), "01 02 09 15");
    assert_eq!(days(Schedule::crontab("@weekly"), 2), "01 08");
}

#[test]
fn refusals_name_their_cause() {
    let cases: [(Constructor, &str, &str); 15] = [
        (Schedule::cron, "0 0/5 9 ? * 2-6", "Schedule::quartz"),
        (Schedule::cron, "0 0 * * 1/2", "needs a range"),
        (Schedule::cron, "0 0 5 ? * MON/2", "needs a range"),
        // These two begin with the minute, as those of AWS do.
        (Schedule::cron, "0/10 * * * ? *", "'?'"),
        (Schedule::cron, "0 3 ? * SUN#1 *", "'?'"),
        (Schedule::cron, "@every 20", "unit"),
        (Schedule::cron, "@every 20M", "months"),
        (Schedule::cron, "@every 10ms", "1 s or longer"),
        (Schedule::cron, "@reboot", "not a time"),
        (Schedule::cron, "CRON_TZ=Berlin 0 9 * * *", "Europe/Berlin, not \"Berlin\""),
        (Schedule::crontab, "0 0 9 * * *", "6 fields"),
        (Schedule::crontab, "", "0 fields"),
        (Schedule::quartz, "0 9 * * *", "six or seven"),
        (Schedule::quartz, "0 0 9 1 * MON", "must be ?"),
        (Schedule::quartz, "0 0 9 ? * 0", "from Sunday as 1"),
    ];
    for (parse, text, cause) in cases {
        let error = parse(text).unwrap_err().to_string();
        assert!(error.contains(cause), "{text}: {error}");
    }
}

#[test]
fn schedule_has_one_time_zone() {
    let berlin = || Schedule::crontab("CRON_TZ=Europe/Berlin 0 9 * * *").unwrap();
    assert_eq!(times(&berlin(), "2040-01-10T00:00", 1), ["10 08:00"]);
    assert_eq!(times(&berlin(), "2040-07-10T00:00", 1), ["10 07:00"]);
    assert!(berlin().in_zone("europe/berlin").is_ok());
    assert!(berlin().in_zone("Asia/Tokyo").is_err());
    assert!(Schedule::cron("@every 1h").unwrap().in_zone("Asia/Tokyo").is_err());
}

/// In 2040, Berlin goes from 2:00 to 3:00 on 25 March, and from 3:00 to 2:00 on 28 October. Both are 1:00 UTC.
#[test]
fn fixed_times_are_due_once_when_the_clocks_change() {
    let next = |text, after| {
        times(&Schedule::cron(text).unwrap().in_zone("Europe/Berlin").unwrap(), after, 3)
    };
    assert_eq!(next("30 2 * * *", "2040-03-24T00:00"), ["24 01:30", "25 01:00", "26 00:30"]);
    assert_eq!(next("30 2 * * *", "2040-10-27T00:00"), ["27 00:30", "28 00:30", "29 01:30"]);
    assert_eq!(next("0,30 2,14 * * *", "2040-03-25T00:00"), ["25 01:00", "25 12:00", "25 12:30"]);
    assert_eq!(next("0 2,14 * * *", "2040-10-27T13:00"), ["28 00:00", "28 13:00", "29 01:00"]);
}

#[test]
fn intervals_follow_the_wall_clock() {
    let next = |text, after| {
        times(&Schedule::cron(text).unwrap().in_zone("Europe/Berlin").unwrap(), after, 3)
    };
    assert_eq!(next("30 * * * *", "2040-03-24T23:00"), ["24 23:30", "25 00:30", "25 01:30"]);
    assert_eq!(next("30 * * * *", "2040-10-28T00:00"), ["28 00:30", "28 01:30", "28 02:30"]);
    for hourly in ["0 30 0/1 * * ?", "30 0-23/1 * * *"] {
        assert_eq!(next(hourly, "2040-10-28T00:00"), ["28 00:30", "28 01:30", "28 02:30"]);
    }
    assert_eq!(next("*/30 2 * * *", "2040-03-24T01:00"), ["24 01:30", "26 00:00", "26 00:30"]);
    assert_eq!(next("*/30 2 * * *", "2040-10-28T00:00"), ["28 00:30", "28 01:00", "28 01:30"]);
}

/// The parser of robfig/cron takes a step of 1 after a star for no restriction, and Spring's star begins on Monday.
#[test]
fn days_differ_from_go_and_spring_as_documented() {
    assert_eq!(days(Schedule::cron("0 9 */1 * MON"), 3), "01 02 03");
    assert_eq!(days(Schedule::cron("0 9 * * MON"), 3), "02 09 16");
    assert_eq!(days(Schedule::cron("0 9 15 * */1"), 3), "01 02 03");
    assert_eq!(days(Schedule::cron("0 9 15 * *"), 2), "15 15");
    assert_eq!(days(Schedule::cron("0 0 9 * * */2"), 5), "01 03 05 07 08");
    assert_eq!(days(Schedule::cron("0 0 9 * * MON,WED,FRI,SUN"), 5), "01 02 04 06 08");
    assert_eq!(times(&Schedule::cron("@every 1h").unwrap(), "2040-01-01T00:20", 1), ["01 01:00"]);
}

/// For Vixie's cron, times are fixed unless the minute or the hour begins with a star. It runs each that was skipped.
#[test]
fn clock_changes_differ_from_unix_as_documented() {
    let next = |text, after| {
        times(&Schedule::crontab(text).unwrap().in_zone("Europe/Berlin").unwrap(), after, 3)
    };
    let (spring, autumn) = ("2040-03-24T23:00", "2040-10-28T00:00");
    let (step, list) = ("30 0-23/2 * * *", "30 0,2,4,6,8,10,12,14,16,18,20,22 * * *");
    assert_eq!(next(step, spring), ["24 23:30", "25 02:30", "25 04:30"]);
    assert_eq!(next(list, spring), ["24 23:30", "25 01:00", "25 02:30"]);
    assert_eq!(next(step, autumn), ["28 00:30", "28 01:30", "28 03:30"]);
    assert_eq!(next(list, autumn), ["28 00:30", "28 03:30", "28 05:30"]);
    assert_eq!(next("0,30 2 * * *", spring), ["25 01:00", "26 00:00", "26 00:30"]);
}

#[test]
fn error_repeats_no_control_character() {
    let error = Schedule::cron("0 9 * * *\x1b[2J").unwrap_err();
    assert!(!error.to_string().contains('\x1b'), "{error:?}");
}

#[test]
fn step_beyond_its_field_is_refused() {
    for text in ["*/90 * * * *", "0 */36 * * *", "0 0 1,*/45 * *"] {
        assert!(
            Schedule::cron(text).unwrap_err().to_string().contains("Schedule::every"),
            "{text}"
        );
    }
    let hourly = Schedule::cron("*/60 * * * *").unwrap();
    assert_eq!(times(&hourly, "2027-01-01T00:30", 2), ["01 01:00", "01 02:00"]);
}
