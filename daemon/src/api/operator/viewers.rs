//! Keeps the queries of requests from those who may only look. Many programs print them in access lines of their own.

/// Shortens each word like `/reset?key=secret` to `/reset?…`.
pub(super) fn hide_queries(line: &mut String) {
    if !line.contains('?') {
        return;
    }
    let is_end = |c: char| c.is_whitespace() || c == '"';
    let shorten = |word: &str| match word.split_once('?') {
        Some((path, query)) if path.contains('/') && query.starts_with(|c| !is_end(c)) => {
            format!("{path}?…{}", query.trim_start_matches(|c| !is_end(c)))
        }
        _ => word.to_owned(),
    };
    *line = line.split_inclusive(is_end).map(shorten).collect();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_queries_are_hidden() {
        for (line, shown) in [
            (r#""GET /a?key=1&b=2 HTTP/1.1" "http://h/?x""#, r#""GET /a?… HTTP/1.1" "http://h/?…""#),
            ("is /tmp full? or /var? a?b:c", "is /tmp full? or /var? a?b:c"),
        ] {
            let mut line = line.to_owned();
            hide_queries(&mut line);
            assert_eq!(line, shown);
        }
    }
}
