//! Patterns with which a ward or a proxy says which methods may be repeated: `shop.Cart/Get*`, `*/List*`, or `Get*` for
//! any service. `*` stands for any text.

use crate::v1;

/// In place of the name of a service: the ward gets the calls to all services that no other ward offers.
pub const ANY_SERVICE: &str = "*";

/// Most patterns in one list.
pub const MOST_PATTERNS: usize = 128;

const MAX_BYTES: usize = 512;

/// Checks a list of patterns.
///
/// # Errors
/// Says in one line what is wrong.
pub fn check(patterns: &[String]) -> Result<(), String> {
    if patterns.len() > MOST_PATTERNS {
        return Err(format!(
            "there are more than {MOST_PATTERNS} patterns; let `*` stand for several methods"
        ));
    }
    let is_made_of = |text: &str, more: &str| {
        !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || more.contains(c))
    };
    let is_valid = |pattern: &&String| {
        let (service, method) = parts(pattern);
        pattern.len() <= MAX_BYTES && is_made_of(service, "*_.") && is_made_of(method, "*_")
    };
    match patterns.iter().find(|pattern| !is_valid(pattern)) {
        Some(wrong) => Err(format!("{wrong:.80?} is not a pattern such as \"*/Get*\" or \"shop.Cart/List\"")),
        None => Ok(()),
    }
}

fn parts(name: &str) -> (&str, &str) {
    let name = name.strip_prefix('/').unwrap_or(name);
    name.split_once('/').unwrap_or(("*", name))
}

/// Whether a pattern matches the path of a method.
pub fn matches(pattern: &str, path: &str) -> bool {
    let ((services, methods), (service, method)) = (parts(pattern), parts(path));
    fits(methods, method) && fits(services, service)
}

/// Whether one of these patterns matches the path of a method.
pub fn any_matches(patterns: &[String], path: &str) -> bool {
    patterns.iter().any(|pattern| matches(pattern, path))
}

pub(crate) fn fits(pattern: &str, text: &str) -> bool {
    let Some((first, others)) = pattern.split_once('*') else { return pattern == text };
    let (middle, last) = others.rsplit_once('*').unwrap_or(("", others));
    let rest = text.strip_prefix(first).and_then(|rest| rest.strip_suffix(last));
    let rest =
        rest.and_then(|rest| middle.split('*').try_fold(rest, |rest, part| Some(rest.split_once(part)?.1)));
    rest.is_some()
}

/// The offers that get the calls to a service: those with its name if there are any, and otherwise [`ANY_SERVICE`].
fn offered_as<'a, 'b>(mut offered: impl Iterator<Item = &'b str>, service: &'a str) -> &'a str {
    if offered.any(|it| it == service) { service } else { ANY_SERVICE }
}

/// The name under which the offers that get the calls to a service stand in a view of the directory.
pub fn offered_in<'a>(view: &v1::DirectoryView, service: &'a str) -> &'a str {
    offered_as(view.members.iter().flat_map(|member| &member.offers).map(|it| &*it.service), service)
}

/// Whether all wards that could get a call of this method declare that it may be repeated. Each offer is its service,
/// whether it is ready, and its patterns.
pub fn is_declared<'a>(
    offers: impl Iterator<Item = (&'a str, bool, &'a [String])> + Clone,
    path: &str,
) -> bool {
    let service = offered_as(offers.clone().map(|(service, ..)| service), parts(path).0);
    let offers = offers.filter(move |(offered, ..)| *offered == service);
    let is_any_ready = offers.clone().any(|(_, is_ready, _)| is_ready);
    let mut asked = offers.filter(|(_, is_ready, _)| *is_ready || !is_any_ready).peekable();
    asked.peek().is_some() && asked.all(|(.., patterns)| any_matches(patterns, path))
}

/// [`is_declared`] for a view of the directory.
pub fn is_declared_in(view: &v1::DirectoryView, path: &str) -> bool {
    let offers = view.members.iter().flat_map(|member| &member.offers);
    is_declared(offers.map(|it| (&*it.service, it.ready, &it.repeatable[..])), path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_star_stands_for_any_text_within_the_service_or_the_method() {
        for pattern in ["*", "*/*", "Get*", "*/Get*", "/shop.Cart/GetItem", "shop.*/*Item", "*Cart/G*t*m"] {
            assert!(matches(pattern, "/shop.Cart/GetItem") && check(&[pattern.into()]).is_ok(), "{pattern}");
        }
        for pattern in ["Get", "get*", "Cart/*", "*Cart*", "GetItem*Item", "*Item*Get*"] {
            assert!(!matches(pattern, "/shop.Cart/GetItem"), "{pattern}");
        }
        for pattern in ["", "a/", "a/b/c", "shop.Cart.Get", "Get?", "Get*,List*", "a b"] {
            assert!(check(&[pattern.into()]).is_err(), "{pattern}");
        }
    }

    #[test]
    fn a_method_is_declared_only_if_all_wards_that_could_get_it_say_so() {
        let (get, none) = (&["Get*".to_owned()][..], &[][..]);
        let declared = |offers: &[(&str, bool, &[String])]| is_declared(offers.iter().copied(), "/a.S/Get");
        assert!(declared(&[
            ("a.S", true, get),
            ("a.S", false, none),
            ("a.T", true, none),
            ("*", true, none)
        ]));
        assert!(declared(&[("*", true, get)]) && declared(&[("a.S", false, get)]));
        assert!(!declared(&[("a.S", true, get), ("a.S", true, none)]));
        assert!(!declared(&[("a.S", true, none), ("*", true, get)]) && !declared(&[("a.T", true, get)]));
    }
}
