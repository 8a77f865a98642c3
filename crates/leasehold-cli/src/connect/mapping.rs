//! `--map-address`: rewrites the addresses that a cluster or a sentinel announces, for clients behind NAT or a tunnel.

use std::net::Ipv6Addr;
use std::str::FromStr;

use crate::variables::bare;

/// `FROM=TO`
#[derive(Clone, Default)]
pub(super) struct Rule {
    from: Endpoint,
    to: Endpoint,
}

/// One side of a rule. Without a port, `from` matches any port, and `to` keeps the announced port.
#[derive(Clone, Default)]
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

impl Rule {
    /// Whether the rule was parsed from an empty value, such as an empty environment variable. It then matches nothing.
    pub(super) fn is_empty(&self) -> bool {
        self.from.host.is_empty()
    }
}

impl FromStr for Rule {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = bare(text);
        if text.is_empty() {
            return Ok(Self::default());
        }
        let rule = || {
            let (from, to) = text.split_once('=')?;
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
    fn empty_variable_maps_nothing() {
        let rule: Rule = " ".parse().unwrap();
        assert!(rule.is_empty());
        assert_eq!(apply(&[rule], "a", 7), ("a".to_owned(), 7));
    }

    #[test]
    fn malformed_rules_are_refused() {
        for rule in ["a", "a=", "=b", "a=*", "a:x=b", "a=b:70000", "::1=b", "a=redis://b"] {
            assert!(rule.parse::<Rule>().is_err(), "{rule}");
        }
    }
}
