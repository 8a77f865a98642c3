//! `--map-address`: rewrites the addresses that a cluster or a sentinel announces, for clients behind NAT or a tunnel.

use std::net::Ipv6Addr;
use std::str::FromStr;

use leasehold_runtime::engine::unquoted;

use crate::variables;

/// The rules in one value of the flag.
pub(super) type Rules = Vec<Rule>;

/// `FROM=TO`
#[derive(Clone)]
pub(super) struct Rule {
    from: Endpoint,
    to: Endpoint,
}

/// One side of a rule. Without a port, `from` matches any port, and `to` keeps the announced port.
#[derive(Clone)]
struct Endpoint {
    host: String,
    port: Option<u16>,
}

/// Maps an announced address by the first matching rule. Returns the address unchanged if no rule matches.
pub(super) fn apply(rules: &[Rule], host: &str, port: u16) -> (String, u16) {
    let fits = |Rule { from, .. }: &&Rule| {
        let fits_host = from.host == "*" || from.host.eq_ignore_ascii_case(host);
        fits_host && from.port.is_none_or(|from| from == port)
    };
    match rules.iter().find(fits) {
        Some(Rule { to, .. }) => (to.host.clone(), to.port.unwrap_or(port)),
        None => (host.to_owned(), port),
    }
}

/// Reads rules that are separated by commas.
pub(super) fn parse(list: &str) -> Result<Rules, &'static str> {
    variables::split(list, |_| true).into_iter().map(str::parse).collect()
}

impl FromStr for Rule {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let rule = || {
            let (from, to) = unquoted(text).split_once('=')?;
            let from = Endpoint::read(from.trim())?;
            let to = Endpoint::read(to.trim())?;
            (to.host != "*").then_some(Self { from, to })
        };
        rule().ok_or("write it as 10.0.0.1:7000=host:7001, [fd00::1]=host or *=host")
    }
}

impl Endpoint {
    fn read(text: &str) -> Option<Self> {
        let (host, port) = match text.rsplit_once(':') {
            Some((host, port)) if !text.ends_with(']') => (host, Some(port.parse().ok()?)),
            _ => (text, None),
        };
        if let Some(inside) = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
            return Some(Self { host: inside.parse::<Ipv6Addr>().ok()?.to_string(), port });
        }
        let is_name = host.chars().all(|it| it.is_ascii_alphanumeric() || "-._".contains(it));
        (host == "*" || (is_name && !host.is_empty())).then(|| Self { host: host.to_owned(), port })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_rule_that_fits_applies() {
        let rules = ["10.0.0.1:7=a:8", "10.0.0.1=b", "[fd00:0::1]=[::1]:9", "*:5=c"];
        let rules = rules.map(|rule| rule.parse().unwrap());
        for (announced, expected) in [
            (("10.0.0.1", 7), ("a", 8)),
            (("10.0.0.1", 5), ("b", 5)),
            (("fd00::1", 7), ("::1", 9)),
            (("other", 5), ("c", 5)),
            (("other", 7), ("other", 7)),
        ] {
            let (host, port) = apply(&rules, announced.0, announced.1);
            assert_eq!((&*host, port), expected);
        }
    }

    #[test]
    fn quotes_may_surround_the_list_or_each_rule() {
        for (list, count) in
            [(" ", 0), ("''", 0), ("\u{feff}\"a=b,c=d\"\r", 2), ("'a=b', 'c=d',", 2)]
        {
            assert_eq!(parse(list).unwrap().len(), count, "{list}");
        }
    }

    #[test]
    fn malformed_rules_are_refused() {
        for rule in ["a", "a=", "=b", "a=*", "a:x=b", "a=b:70000", "::1=b", "a=redis://b"] {
            assert!(rule.parse::<Rule>().is_err(), "{rule}");
        }
    }
}
