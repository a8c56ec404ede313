//! The host names by which an entrance chooses an HTTP ward: `shop.example.com`, or `*.example.com`.

use crate::patterns::MOST_PATTERNS;

/// The longest name in DNS.
const MAX_BYTES: usize = 253;

/// Whether a ward can have this name in a `Host` header.
pub fn is_name(name: &str) -> bool {
    (1..=MAX_BYTES).contains(&name.len())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

/// Checks the `hosts` of a ward.
///
/// # Errors
/// Says in one line what is wrong.
pub fn check(hosts: &[String]) -> Result<(), String> {
    if hosts.len() > MOST_PATTERNS {
        return Err(format!(
            "there are more than {MOST_PATTERNS} names; let \"*.example.com\" stand for several"
        ));
    }
    match hosts.iter().find(|host| !is_name(host.strip_prefix("*.").unwrap_or(host))) {
        Some(wrong) => Err(format!(
            "{wrong:.80?} is not a name such as \"shop.example.com\" or \"*.example.com\", without a scheme or a port"
        )),
        None => Ok(()),
    }
}

/// The name in the value of a `Host` header, without its port.
pub fn name_in(host: &str) -> &str {
    let has_port = |(_, port): &(&str, &str)| port.bytes().all(|byte| byte.is_ascii_digit());
    host.rsplit_once(':').filter(has_port).map_or(host, |(name, _)| name).trim_end_matches('.')
}

/// How well a name fits these `hosts`. Higher is better: the name itself, and then the longest pattern.
pub fn fit(hosts: &[String], name: &str) -> Option<usize> {
    let fit_of = |host: &String| match host.strip_prefix('*') {
        None => host.trim_end_matches('.').eq_ignore_ascii_case(name).then_some(usize::MAX),
        Some(suffix) => {
            let end = name.get(name.len().checked_sub(suffix.len())?..)?;
            end.eq_ignore_ascii_case(suffix).then_some(suffix.len())
        }
    };
    hosts.iter().filter_map(fit_of).max()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_fits_better_than_a_pattern() {
        let fits = |host: &str, header| fit(&[host.to_owned()], name_in(header));
        assert!(
            fits("shop.example.com", "Shop.Example.com.:8080") > fits("*.example.com", "shop.example.com")
        );
        assert!(fits("*.example.com", "a.b.example.com") > fits("*.com", "a.b.example.com"));
        assert_eq!(fits("*.example.com", "example.com").or(fits("*.example.com", "badexample.com")), None);
        assert_eq!((name_in("[::1]:80"), name_in("[::1]")), ("[::1]", "[::1]"));
        for wrong in ["http://a", "a:80", "*", "a.*", "a b", ""] {
            assert!(check(&[wrong.to_owned()]).is_err(), "{wrong}");
        }
    }
}
