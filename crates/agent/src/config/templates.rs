//! Finds the addresses that a template such as `{{ GetPrivateIP }}` or `{{ GetAllInterfaces | include "name" "^eth" | attr "address" }}`
//! means. It knows the usual functions of go-sockaddr, and refuses all others.

use std::cmp::Ordering;
use std::net::IpAddr;

use ipnet::IpNet;
use regex_lite::Regex;

type Found<T> = Result<T, String>;

/// One address of a network interface.
#[derive(Clone, Debug)]
pub struct Interface {
    pub name: String,
    /// The address, with the length of its network.
    pub network: IpNet,
    pub is_up: bool,
    pub has_default_route: bool,
}

const RFC_1918: &str = "10.0.0.0/8 172.16.0.0/12 192.168.0.0/16";
const RFC_4193: &str = "fc00::/7";
const RFC_6598: &str = "100.64.0.0/10";
/// The other networks of RFC 6890 that an interface may have.
const SPECIAL: &str = "127.0.0.0/8 169.254.0.0/16 192.0.0.0/24 192.0.2.0/24 198.18.0.0/15 198.51.100.0/24 203.0.113.0/24 ::1/128 2001:db8::/32 fe80::/10";

impl Interface {
    fn address(&self) -> IpAddr {
        self.network.addr()
    }

    fn is_in(&self, networks: &str) -> bool {
        networks.split(' ').flat_map(str::parse::<IpNet>).any(|network| network.contains(&self.address()))
    }

    fn is_private(&self) -> bool {
        [RFC_1918, RFC_4193, RFC_6598, SPECIAL].iter().any(|networks| self.is_in(networks))
    }

    fn is_link_local(&self) -> bool {
        self.is_in("169.254.0.0/16 fe80::/10")
    }

    fn is_forwardable(&self) -> bool {
        !self.address().is_loopback() && !self.is_link_local()
    }

    fn has_flag(&self, flag: &str) -> Found<bool> {
        Ok(match flag.to_lowercase().as_str() {
            "up" => self.is_up,
            "down" => !self.is_up,
            "loopback" => self.address().is_loopback(),
            "forwardable" | "global unicast" => self.is_forwardable(),
            "link-local unicast" => self.is_link_local(),
            _ => return Err(format!("the flag {flag:?} is not known")),
        })
    }

    fn matches(&self, selector: &str, value: &str) -> Found<bool> {
        let pattern = || Regex::new(value).map_err(|error| format!("{value:?}: {error}"));
        let each = |test: &dyn Fn(&str) -> Found<bool>| value.split('|').map(test).collect::<Found<Vec<_>>>();
        let any = |test: &dyn Fn(&str) -> Found<bool>| Ok(each(test)?.contains(&true));
        match selector.to_lowercase().as_str() {
            "name" => Ok(pattern()?.is_match(&self.name)),
            "address" => Ok(pattern()?.is_match(&self.address().to_string())),
            "flag" | "flags" => Ok(!each(&|flag| self.has_flag(flag))?.contains(&false)),
            "size" => any(&|bits| Ok(bits == self.network.prefix_len().to_string())),
            "network" => any(&|text| match text.parse::<IpNet>() {
                Ok(network) => Ok(network.contains(&self.address())),
                Err(_) => Err(format!("{text:?} is not a network such as 10.0.0.0/8")),
            }),
            "type" => any(&|family| match family.to_lowercase().as_str() {
                "ip" => Ok(true),
                "ipv4" => Ok(self.address().is_ipv4()),
                "ipv6" => Ok(self.address().is_ipv6()),
                _ => Err(format!("the type {family:?} is not known")),
            }),
            "rfc" => any(&|number| match number {
                "1918" => Ok(self.is_in(RFC_1918)),
                "4193" => Ok(self.is_in(RFC_4193)),
                "6598" => Ok(self.is_in(RFC_6598)),
                "6890" => Ok(self.is_private()),
                _ => Err(format!("the networks of RFC {number} are not known")),
            }),
            _ => Err(format!("the selector {selector:?} is not known")),
        }
    }
}

/// `keys` are separated by commas, and a minus reverses one.
fn sort(interfaces: &mut [Interface], keys: &str) -> Found<()> {
    for key in keys.rsplit(',').map(str::trim) {
        let compare: fn(&Interface, &Interface) -> Ordering = match key.trim_start_matches(['+', '-']) {
            "default" => |one, other| other.has_default_route.cmp(&one.has_default_route),
            "private" => |one, other| other.is_private().cmp(&one.is_private()),
            "type" => |one, other| one.address().is_ipv6().cmp(&other.address().is_ipv6()),
            "size" => |one, other| one.network.prefix_len().cmp(&other.network.prefix_len()),
            "name" => |one, other| one.name.cmp(&other.name),
            "address" => |one, other| one.address().cmp(&other.address()),
            _ => return Err(format!("the order {key:?} is not known")),
        };
        interfaces.sort_by(
            |one, other| if key.starts_with('-') { compare(other, one) } else { compare(one, other) },
        );
    }
    Ok(())
}

/// The words of each step of a pipeline.
fn steps(mut text: &str) -> Found<Vec<Vec<String>>> {
    let mut steps = Vec::new();
    let mut words = Vec::new();
    while let Some(first) = text.chars().next() {
        let rest = &text[first.len_utf8()..];
        text = match first {
            '|' => {
                steps.push(std::mem::take(&mut words));
                rest
            }
            '"' | '`' => {
                let (word, rest) = rest.split_once(first).ok_or("a quote is not closed")?;
                words.push(if first == '"' { word.replace(r"\\", r"\") } else { word.to_owned() });
                rest
            }
            _ if first.is_whitespace() => rest,
            _ => {
                let (word, rest) = text.split_at(text.find([' ', '|', '"']).unwrap_or(text.len()));
                words.push(word.to_owned());
                rest
            }
        };
    }
    steps.push(words);
    Ok(steps)
}

/// The interfaces with which a pipeline begins.
fn source(words: &[&str], all: &[Interface]) -> Found<Vec<Interface>> {
    let mut found = all.to_vec();
    let (name, arguments) = words.split_first().ok_or("it is empty")?;
    match (name.trim_end_matches('s'), arguments) {
        ("GetAllInterface", []) => return Ok(found),
        ("GetDefaultInterface", []) => found.retain(|it| it.has_default_route),
        ("GetPrivateIP" | "GetPrivateInterface", []) => {
            found.retain(|it| it.is_up && it.is_forwardable() && it.is_private())
        }
        ("GetPublicIP" | "GetPublicInterface", []) => found.retain(|it| it.is_up && !it.is_private()),
        ("GetInterfaceIP", [pattern]) => {
            found = select(found, "name", pattern, true)?;
            found.retain(|it| !it.is_link_local());
        }
        _ => return Err(format!("the function `{}` is not known", words.join(" "))),
    }
    sort(&mut found, "default,type,size")?;
    found.truncate(if name.ends_with("IP") { 1 } else { usize::MAX });
    Ok(found)
}

fn select(interfaces: Vec<Interface>, selector: &str, value: &str, wanted: bool) -> Found<Vec<Interface>> {
    let chosen = interfaces.into_iter().map(|it| Ok((it.matches(selector, value)? == wanted).then_some(it)));
    chosen.filter_map(Found::transpose).collect()
}

fn evaluate(pipeline: &str, all: &[Interface]) -> Found<String> {
    let steps = steps(pipeline.trim_matches('-'))?;
    let mut steps = steps.iter().map(|words| Vec::from_iter(words.iter().map(String::as_str)));
    let mut found = source(&steps.next().unwrap_or_default(), all)?;
    let count = |text: &str| text.parse::<usize>().map_err(|_| format!("{text:?} is not a count"));
    for words in steps {
        match words[..] {
            [verb @ ("include" | "exclude"), selector, value] => {
                found = select(found, selector, value, verb == "include")?
            }
            ["sort", keys] => sort(&mut found, keys)?,
            ["limit", most] => found.truncate(count(most)?),
            ["offset", skipped] => found = found.into_iter().skip(count(skipped)?).collect(),
            ["unique", "name"] => found.dedup_by(|one, other| one.name == other.name),
            ["unique", "address"] => found.dedup_by_key(|it| it.address()),
            ["attr", "address"] => found.truncate(1),
            ["join", "address", " "] => {}
            _ => return Err(format!("the function `{}` is not known", words.join(" "))),
        }
    }
    Ok(Vec::from_iter(found.iter().map(|it| it.address().to_string())).join(" "))
}

/// Replaces each template in a text by its addresses, with blanks between them. One that finds nothing may have an alternative
/// beside it, for hosts whose interfaces have other names.
pub(super) fn expand(mut text: &str, interfaces: &[Interface]) -> Found<String> {
    let mut expanded = String::new();
    let mut fruitless = None;
    while let Some((before, rest)) = text.split_once("{{") {
        let (pipeline, rest) = rest.split_once("}}").ok_or("`}}` is missing")?;
        let found = evaluate(pipeline, interfaces).map_err(|why| format!("{{{{{pipeline}}}}}: {why}"))?;
        fruitless = fruitless.or(found.is_empty().then_some(pipeline));
        expanded += before;
        expanded += &found;
        text = rest;
    }
    expanded += text;
    match fruitless {
        Some(pipeline) if expanded.trim().is_empty() => {
            Err(format!("{{{{{pipeline}}}}}: no interface of this host matches"))
        }
        _ => Ok(expanded),
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in crate::config) fn interfaces() -> Vec<Interface> {
        let all = [
            ("lo", "127.0.0.1/8"),
            ("docker0", "172.17.0.1/16"),
            ("eth0", "fe80::1/64"),
            ("eth0", "fd00::5/64"),
            ("eth0", "10.0.0.5/24"),
            ("eth1", "8.1.1.1/24"),
        ];
        let interface = |(name, network): (&str, &str)| Interface {
            name: name.into(),
            network: network.parse().unwrap(),
            is_up: true,
            has_default_route: name == "eth0",
        };
        all.map(interface).into()
    }

    #[test]
    fn the_usual_templates_find_their_addresses() {
        for (template, addresses) in [
            ("{{ GetPrivateIP }}", "10.0.0.5"),
            ("127.0.0.1 {{GetPublicIP}}", "127.0.0.1 8.1.1.1"),
            ("{{- GetPrivateIPs -}}", "10.0.0.5 fd00::5 172.17.0.1"),
            (r#"{{ GetInterfaceIP "eth0" }}:53"#, "10.0.0.5:53"),
            (
                r#"{{ GetPrivateInterfaces | include "network" "172.16.0.0/12" | attr "address" }}"#,
                "172.17.0.1",
            ),
            (
                r#"{{ GetPrivateInterfaces | exclude "type" "IPv6" | join "address" " " }}"#,
                "10.0.0.5 172.17.0.1",
            ),
            (
                r#"{{ GetAllInterfaces | include `name` `^eth|x` | include "flags" "forwardable|up" | sort "type,-name" | limit 1 | attr "address" }}"#,
                "8.1.1.1",
            ),
        ] {
            assert_eq!(expand(template, &interfaces()).as_deref(), Ok(addresses));
        }
        for (template, why) in
            [(r#"{{ GetInterfaceIP "eth9" }}"#, "no interface"), ("{{ GetPrivateIP | math }}", "not known")]
        {
            assert!(expand(template, &interfaces()).unwrap_err().contains(why));
        }
    }
}
