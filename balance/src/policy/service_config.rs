//! Reads policies from a gRPC service config in JSON, in the vocabulary of gRFC A6. Pure.
//!
//! Invalid values are errors that name their place. Unknown fields are ignored, as gRPC's own clients do, and listed.

use std::{cell::RefCell, ops::RangeInclusive, time::Duration};

use serde_json::Value;
use wardkeep_proto::error::Code;

use crate::{
    Codes,
    policy::{HedgeDelay, ReplicationPolicy, Retry, Throttle},
};

/// In A6, more attempts than this count as this many.
const MAX_ATTEMPTS: u32 = 5;
/// The longest duration in proto3's JSON form.
const MAX_SECONDS: u64 = 315_576_000_000;

/// The parts of a service config that this client supports.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ServiceConfig {
    pub methods: Vec<(Scope, MethodConfig)>,
    pub throttle: Option<Throttle>,
    /// gRFC A17: the name that health checks ask about.
    pub health_name: Option<String>,
    /// The places in the document that have no effect.
    pub ignored: Vec<String>,
}

/// The methods that an entry applies to.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Scope {
    All,
    /// All methods of a service, by its full name.
    Service(String),
    /// One method, as `/package.Service/Method`.
    Method(String),
}

/// How these methods are called.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct MethodConfig {
    pub(crate) policy: Option<(ReplicationPolicy, Codes)>,
    pub(crate) retry: Option<Retry>,
    pub(crate) timeout: Option<Duration>,
}

/// One line that says where in the document something is wrong, and what.
type Fault = String;

/// Reads a service config.
///
/// # Errors
/// Fails if it is not JSON, or has an invalid value.
pub fn parse(json: &str) -> Result<ServiceConfig, Fault> {
    let document: Value = serde_json::from_str(json).map_err(|e| format!("not JSON: {e}"))?;
    let ignored = RefCell::default();
    let root = At { path: String::new(), value: &document, ignored: &ignored };
    root.has_only(&["methodConfig", "retryThrottling", "healthCheckConfig"])?;
    let mut config = ServiceConfig::default();
    for entry in root.optional("methodConfig", At::list)?.unwrap_or_default() {
        let (scopes, method) = method_config(&entry)?;
        let earlier = config.methods.len();
        for scope in scopes {
            if config.methods[..earlier].iter().any(|(known, _)| *known == scope) {
                return Err(entry.field("name").fault("has a name that another entry has, too"));
            }
            config.methods.push((scope, method));
        }
    }
    config.throttle = root.optional("retryThrottling", throttling)?;
    let health_name = |at: &At<'_>| Ok(at.optional("serviceName", At::text)?.unwrap_or_default().to_owned());
    config.health_name = root.optional("healthCheckConfig", health_name)?;
    config.ignored = ignored.into_inner();
    Ok(config)
}

fn method_config(entry: &At<'_>) -> Result<(Vec<Scope>, MethodConfig), Fault> {
    entry.has_only(&["name", "hedgingPolicy", "retryPolicy", "timeout"])?;
    let names = entry.optional("name", At::list)?.unwrap_or_default();
    if names.is_empty() {
        entry.ignore(" (it has no name)");
    }
    let scopes = names.iter().map(scope).collect::<Result<_, _>>()?;
    let policy = entry.optional("hedgingPolicy", hedging)?;
    let retry = entry.optional("retryPolicy", retrying)?.flatten();
    if policy.is_some() && retry.is_some() {
        return Err(entry.fault("has both a hedgingPolicy and a retryPolicy; remove one"));
    }
    Ok((scopes, MethodConfig { policy, retry, timeout: entry.optional("timeout", At::duration)? }))
}

fn scope(name: &At<'_>) -> Result<Scope, Fault> {
    name.has_only(&["service", "method"])?;
    let service = name.optional("service", At::text)?.unwrap_or_default();
    let method = name.optional("method", At::text)?.unwrap_or_default();
    match (service, method) {
        ("", "") => Ok(Scope::All),
        ("", _) => Err(name.fault("has a method but no service")),
        (service, "") => Ok(Scope::Service(service.to_owned())),
        (service, method) => Ok(Scope::Method(format!("/{service}/{method}"))),
    }
}

fn hedging(at: &At<'_>) -> Result<(ReplicationPolicy, Codes), Fault> {
    at.has_only(&["maxAttempts", "hedgingDelay", "nonFatalStatusCodes"])?;
    let max_attempts = at.required("maxAttempts", At::attempts)?;
    let delay = at.optional("hedgingDelay", At::duration)?.unwrap_or_default();
    let codes = at.optional("nonFatalStatusCodes", At::codes)?.unwrap_or_default();
    let policy = ReplicationPolicy::Hedged { delay: HedgeDelay::Fixed(delay), max_attempts };
    Ok((policy, Codes::of(&codes).all_but()))
}

/// The configs of Google's APIs have policies without `maxAttempts`, and policies without codes. The result is `None` for
/// the latter.
fn retrying(at: &At<'_>) -> Result<Option<Retry>, Fault> {
    at.has_only(&[
        "maxAttempts",
        "initialBackoff",
        "maxBackoff",
        "backoffMultiplier",
        "retryableStatusCodes",
    ])?;
    let codes = at.optional("retryableStatusCodes", At::codes)?.unwrap_or_default();
    if codes.is_empty() {
        at.ignore(" (it has no retryableStatusCodes)");
        return Ok(None);
    }
    let pause = |at: &At<'_>| {
        Some(at.duration()?).filter(|it| !it.is_zero()).ok_or_else(|| at.fault("want more than 0s"))
    };
    Ok(Some(Retry {
        max_attempts: at.optional("maxAttempts", At::attempts)?.unwrap_or(MAX_ATTEMPTS),
        initial_backoff: at.required("initialBackoff", pause)?,
        max_backoff: at.required("maxBackoff", pause)?,
        multiplier: at.required("backoffMultiplier", At::positive)?,
        codes: Codes::of(&codes),
    }))
}

fn throttling(at: &At<'_>) -> Result<Throttle, Fault> {
    at.has_only(&["maxTokens", "tokenRatio"])?;
    let max = at.required("maxTokens", |at| at.whole_number(1..=1_000, "from 1 to 1000"))?;
    let ratio = at.required("tokenRatio", At::positive)?;
    // A6 ignores digits after the third decimal place. At least 0.001 is left, because the ratio must not be
    // 0. `as` saturates.
    let thousandths = ((ratio * 1_000.0 + 1e-6) as u32).max(1);
    Ok(Throttle::new(max, thousandths))
}

/// A value in the document, and the path that leads to it, for error messages.
struct At<'a> {
    path: String,
    value: &'a Value,
    ignored: &'a RefCell<Vec<String>>,
}

impl<'a> At<'a> {
    fn fault(&self, what: &str) -> Fault {
        let path = if self.path.is_empty() { "the document" } else { &self.path };
        format!("{path}: {what}")
    }

    fn ignore(&self, why: &str) {
        self.ignored.borrow_mut().push(format!("{}{why}", self.path));
    }

    /// Fails if this is not an object. Notes its other fields than the `known` ones.
    fn has_only(&self, known: &[&str]) -> Result<(), Fault> {
        let Value::Object(map) = self.value else { return Err(self.fault("want an object")) };
        for unknown in map.keys().filter(|key| !known.iter().any(|known| known.eq_ignore_ascii_case(key))) {
            let shown: String = unknown.chars().filter(|c| !c.is_control()).take(64).collect();
            self.field(&shown).ignore("");
        }
        Ok(())
    }

    /// The field of this name, in any case, as grpc-go reads it. Its value is null if there is none.
    fn field(&self, key: &str) -> Self {
        let dot = if self.path.is_empty() { "" } else { "." };
        let found =
            self.value.as_object().and_then(|map| map.iter().find(|(it, _)| it.eq_ignore_ascii_case(key)));
        Self {
            path: format!("{}{dot}{key}", self.path),
            value: found.map_or(&Value::Null, |(_, value)| value),
            ..*self
        }
    }

    fn optional<T>(
        &self,
        key: &str,
        read: impl FnOnce(&Self) -> Result<T, Fault>,
    ) -> Result<Option<T>, Fault> {
        let field = self.field(key);
        if field.value.is_null() { Ok(None) } else { read(&field).map(Some) }
    }

    fn required<T>(&self, key: &str, read: impl FnOnce(&Self) -> Result<T, Fault>) -> Result<T, Fault> {
        self.optional(key, read)?.ok_or_else(|| self.fault(&format!("has no {key}")))
    }

    fn list(&self) -> Result<Vec<Self>, Fault> {
        let Value::Array(values) = self.value else { return Err(self.fault("want a list")) };
        let item = |(i, value)| Self { path: format!("{}[{i}]", self.path), value, ..*self };
        Ok(values.iter().enumerate().map(item).collect())
    }

    fn text(&self) -> Result<&'a str, Fault> {
        self.value.as_str().ok_or_else(|| self.fault("want a string"))
    }

    /// Accepts `3.0`, too: in JSON it is the same number as `3`. `which` describes the `range`.
    fn whole_number(&self, range: RangeInclusive<u32>, which: &str) -> Result<u32, Fault> {
        // `as` saturates.
        let number = self.value.as_f64().filter(|n| n.fract() == 0.0 && *n >= 0.0).map(|n| n as u32);
        let number = number.filter(|n| range.contains(n));
        number.ok_or_else(|| self.fault(&format!("want a whole number {which}")))
    }

    fn attempts(&self) -> Result<u32, Fault> {
        Ok(self.whole_number(2..=u32::MAX, "greater than 1")?.min(MAX_ATTEMPTS))
    }

    fn positive(&self) -> Result<f64, Fault> {
        self.value.as_f64().filter(|n| *n > 0.0).ok_or_else(|| self.fault("want a number greater than 0"))
    }

    fn codes(&self) -> Result<Vec<Code>, Fault> {
        self.list()?.iter().map(At::code).collect()
    }

    /// Reads proto3's JSON form: seconds with up to nine decimal places, and an `s`. gRPC's examples also write `.1s`.
    fn duration(&self) -> Result<Duration, Fault> {
        let fault = || self.fault("want a duration such as \"0.5s\"");
        let text = self.value.as_str().and_then(|text| text.strip_suffix('s')).ok_or_else(fault)?;
        let (whole, part) = text.split_once('.').unwrap_or((text, "0"));
        let whole = if text.starts_with('.') { "0" } else { whole };
        let digits = |t: &str| !t.is_empty() && t.bytes().all(|b| b.is_ascii_digit());
        if !digits(whole) || !digits(part) || part.len() > 9 {
            return Err(fault());
        }
        let seconds = whole.parse().ok().filter(|s| *s <= MAX_SECONDS).ok_or_else(fault)?;
        let nanos = format!("{part:0<9}").parse().map_err(|_| fault())?;
        Ok(Duration::new(seconds, nanos))
    }

    /// Reads a status code: its number, or its name in upper or lower case.
    fn code(&self) -> Result<Code, Fault> {
        let code = match self.value {
            Value::String(name) => by_name(name),
            _ => self.whole_number(0..=16, "").ok().map(|number| Code::from_i32(number as i32)),
        };
        code.ok_or_else(|| self.fault("want a gRPC status code, such as \"UNAVAILABLE\" or 14"))
    }
}

fn by_name(name: &str) -> Option<Code> {
    Code::ALL.into_iter().find(|code| code.name().eq_ignore_ascii_case(name))
}

/// Reads `grpc-retry-pushback-ms`: a pause in milliseconds. `None` if it is anything else, which means that
/// the server wants no further copies.
pub fn pushback(value: &str) -> Option<Duration> {
    let canonical = value.bytes().all(|b| b.is_ascii_digit()) && (value == "0" || !value.starts_with('0'));
    let millis: i32 = value.parse().ok().filter(|_| canonical)?;
    Some(Duration::from_millis(u64::try_from(millis).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_example_of_the_proposal_is_read() {
        let config = parse(
            r#"{"methodConfig": [{
                "name": [{"service": "a.B", "method": "C"}, {"service": "a.D"}, {}],
                "hedgingPolicy": {"maxAttempts": 4, "hedgingDelay": "0.5s",
                                  "nonFatalStatusCodes": ["UNAVAILABLE", "internal", 10]},
                "timeout": "1.5s"}],
               "retryThrottling": {"maxTokens": 10, "tokenRatio": 0.1}}"#,
        )
        .unwrap();
        let scopes: Vec<_> = config.methods.iter().map(|(scope, _)| scope.clone()).collect();
        assert_eq!(scopes, [Scope::Method("/a.B/C".into()), Scope::Service("a.D".into()), Scope::All]);
        let method = config.methods[0].1;
        let (policy, fatal) = method.policy.unwrap();
        let delay = HedgeDelay::Fixed(Duration::from_millis(500));
        assert_eq!(policy, ReplicationPolicy::Hedged { delay, max_attempts: 4 });
        for code in [Code::Unavailable, Code::Internal, Code::Aborted, Code::Ok] {
            assert!(!fatal.contains(code), "{code:?}");
        }
        assert!(fatal.contains(Code::NotFound) && fatal.contains(Code::Unauthenticated));
        assert_eq!(method.timeout, Some(Duration::from_millis(1_500)));
        assert_eq!(config.throttle, Some(Throttle::new(10, 100)));
    }

    #[test]
    fn without_codes_all_failures_are_fatal_and_without_delay_all_copies_go_at_once() {
        let json = r#"{"methodConfig": [{"name": [{}], "hedgingPolicy": {"maxAttempts": 9}}]}"#;
        let (policy, fatal) = parse(json).unwrap().methods[0].1.policy.unwrap();
        let delay = HedgeDelay::Fixed(Duration::ZERO);
        assert_eq!(policy, ReplicationPolicy::Hedged { delay, max_attempts: 5 }, "more than 5 counts as 5");
        assert!((1..17).all(|n| fatal.contains(Code::from_i32(n))));
    }

    #[test]
    fn each_status_code_is_known_by_its_name() {
        const CODE_NAMES: &str = "OK CANCELLED UNKNOWN INVALID_ARGUMENT DEADLINE_EXCEEDED NOT_FOUND ALREADY_EXISTS \
            PERMISSION_DENIED RESOURCE_EXHAUSTED FAILED_PRECONDITION ABORTED OUT_OF_RANGE UNIMPLEMENTED INTERNAL \
            UNAVAILABLE DATA_LOSS UNAUTHENTICATED";
        for name in CODE_NAMES.split(' ') {
            let code = by_name(name).unwrap();
            assert_eq!(format!("{code:?}").to_uppercase(), name.replace('_', ""));
        }
        assert_eq!(CODE_NAMES.split(' ').count(), 17);
    }

    #[test]
    fn what_is_usual_in_configs_for_other_clients_is_read_and_the_rest_is_listed() {
        let config = parse(
            r#"{"loadBalancingConfig": [{"round_robin": {}}], "methodConfig": [
                {"name": [{"service": "a.B"}], "waitForReady": true, "retryPolicy": {"InitialBackoff": ".01s",
                 "MaxBackoff": "60s", "BackoffMultiplier": 1.3, "RetryableStatusCodes": ["UNAVAILABLE"]}},
                {"name": [{"service": "a.C"}, {"service": "a.C"}], "retryPolicy": {"retryableStatusCodes": []}},
                {"timeout": "1s"}]}"#,
        )
        .unwrap();
        let retry = Retry {
            max_attempts: 5,
            initial_backoff: Duration::from_millis(10),
            max_backoff: Duration::from_secs(60),
            multiplier: 1.3,
            codes: Codes::of(&[Code::Unavailable]),
        };
        assert_eq!(Vec::from_iter(config.methods.iter().map(|(_, it)| it.retry)), [Some(retry), None, None]);
        assert_eq!(
            config.ignored.join(", "),
            "loadBalancingConfig, methodConfig[0].waitForReady, methodConfig[1].retryPolicy (it has no retryableStatusCodes), \
             methodConfig[2] (it has no name)"
        );
    }

    #[test]
    fn a_ratio_has_three_decimal_places() {
        let json = r#"{"retryThrottling": {"maxTokens": 10, "tokenRatio": 0.5466}}"#;
        assert_eq!(parse(json).unwrap().throttle, Some(Throttle::new(10, 546)));
    }

    #[test]
    fn an_error_is_one_line_and_names_its_place() {
        let hedging = |inner: &str| {
            format!(r#"{{"methodConfig": [{{"name": [{{}}], "hedgingPolicy": {{{inner}}}}}]}}"#)
        };
        let retrying = |inner: &str| {
            format!(
                r#"{{"methodConfig": [{{"name": [{{}}], "retryPolicy": {{"retryableStatusCodes": [14], {inner}}}}}]}}"#
            )
        };
        let bad: [(String, &str); 16] = [
            ("{".into(), "not JSON"),
            ("[]".into(), "the document: want an object"),
            (r#"{"methodConfig": {}}"#.into(), "methodConfig: want a list"),
            (
                r#"{"methodConfig": [{"name": [{"method": "C"}]}]}"#.into(),
                "methodConfig[0].name[0]: has a method but no service",
            ),
            (retrying(r#""initialBackoff": "0s""#), "retryPolicy.initialBackoff: want more than 0s"),
            (retrying(r#""initialBackoff": "1s""#), "methodConfig[0].retryPolicy: has no maxBackoff"),
            (
                retrying(
                    r#""initialBackoff": "1s", "maxBackoff": "1s", "backoffMultiplier": 1}, "hedgingPolicy": {"maxAttempts": 2"#,
                ),
                "methodConfig[0]: has both a hedgingPolicy and a retryPolicy",
            ),
            (
                r#"{"methodConfig": [{"name": [{}]}, {"name": [{}]}]}"#.into(),
                "methodConfig[1].name: has a name that another entry has, too",
            ),
            (hedging(""), "methodConfig[0].hedgingPolicy: has no maxAttempts"),
            (hedging(r#""maxAttempts": 1"#), "hedgingPolicy.maxAttempts: want a whole number greater than 1"),
            (hedging(r#""maxAttempts": 2, "hedgingDelay": "1m""#), "hedgingDelay: want a duration"),
            (hedging(r#""maxAttempts": 2, "hedgingDelay": "-1s""#), "hedgingDelay: want a duration"),
            (
                hedging(r#""maxAttempts": 2, "nonFatalStatusCodes": ["NOPE"]"#),
                "nonFatalStatusCodes[0]: want a gRPC status code",
            ),
            (
                hedging(r#""maxAttempts": 2, "nonFatalStatusCodes": [14, 17]"#),
                "nonFatalStatusCodes[1]: want a gRPC status code",
            ),
            (
                r#"{"retryThrottling": {"maxTokens": 1001, "tokenRatio": 1}}"#.into(),
                "retryThrottling.maxTokens: want a whole number from 1 to 1000",
            ),
            (
                r#"{"retryThrottling": {"maxTokens": 10, "tokenRatio": 0}}"#.into(),
                "retryThrottling.tokenRatio: want a number greater than 0",
            ),
        ];
        for (json, wanted) in bad {
            let fault = parse(&json).unwrap_err();
            assert!(fault.contains(wanted) && !fault.contains('\n'), "{json}: {fault}");
        }
    }

    #[test]
    fn pushback_is_a_plain_number_of_milliseconds() {
        assert_eq!(pushback("0"), Some(Duration::ZERO));
        assert_eq!(pushback("1500"), Some(Duration::from_millis(1_500)));
        for never in ["-1", "", "x", "01", "+5", "1.5", "99999999999"] {
            assert_eq!(pushback(never), None, "{never:?}");
        }
    }
}
