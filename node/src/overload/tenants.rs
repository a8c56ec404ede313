//! Who is calling, and how much of this node each caller may use.
//!
//! A tenant is a customer, a team or a program: whoever the header names that you choose. Tenants share each ward
//! fairly while it is busy. Besides, each can have limits of its own, which hold for the whole node.
//!
//! Rates are token buckets. A bucket holds what may be used in one period, and refills all the time. A call is
//! admitted if no bucket of its tenant is empty. What it has cost in bytes or computing time is known only later,
//! so it may take more than there was, and the tenant then has to wait until that is made up for.

use std::{
    collections::HashMap,
    fmt,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use http::{HeaderMap, HeaderName};
use tokio::time::Instant;
use wardkeep_balance::admission::waiting;
use wardkeep_proto::sync::Mutex;

use super::refusal::Refusal;

/// Most tenants that a node distinguishes. Those beyond share the limits of one.
const MAX_TENANTS: usize = 4_096;

/// Longest name of a tenant, in bytes.
const MAX_NAME: usize = 128;

/// Who is calling, and what each may use. Pass it to [`NodeBuilder::tenants`](crate::NodeBuilder::tenants).
///
/// ```
/// use std::time::Duration;
/// use wardkeep_node::{Rate, TenantLimits, Tenants};
///
/// let second = Duration::from_secs(1);
/// let tenants = Tenants::named_by("x-tenant")
///     .others(TenantLimits::new().rate(Rate::calls(100, second)))
///     .tenant("acme", TenantLimits::new().share(5.0).concurrency(20));
/// ```
#[derive(Clone, Debug)]
pub struct Tenants {
    header: String,
    others: TenantLimits,
    named: HashMap<String, TenantLimits>,
}

impl Tenants {
    /// Reads the tenant of a call from this request header. Calls without it belong to one tenant together.
    ///
    /// Anybody who can reach the node can set a header. Only use it if all callers are programs of your own, or if
    /// a proxy in front of the node sets it.
    pub fn named_by(header: impl Into<String>) -> Self {
        Self { header: header.into(), others: TenantLimits::new(), named: HashMap::new() }
    }

    /// Each caller with a certificate is a tenant, with a name such as `client/web-1`. No caller can claim another name.
    pub fn by_identity() -> Self {
        Self::named_by(wardkeep_proto::headers::CALLER.as_str())
    }

    /// Sets the limits of each tenant that has none of its own.
    pub fn others(self, limits: TenantLimits) -> Self {
        Self { others: limits, ..self }
    }

    /// Sets the limits of one tenant.
    pub fn tenant(mut self, name: impl Into<String>, limits: TenantLimits) -> Self {
        self.named.insert(name.into(), limits);
        self
    }

    /// Checks that the limits can let calls through.
    ///
    /// # Errors
    /// Says in one line what is wrong.
    pub fn check(&self) -> Result<(), String> {
        HeaderName::try_from(&self.header).map_err(|_| format!("{:?} is not a header name", self.header))?;
        let named = self.named.iter().map(|(name, limits)| (format!("tenant {name}"), limits));
        let others = [("the other tenants".to_owned(), &self.others)];
        named
            .chain(others)
            .try_for_each(|(who, limits)| limits.check().map_err(|what| format!("{who}: {what}")))
    }
}

/// What one tenant may use of a node.
#[derive(Clone, Debug)]
pub struct TenantLimits {
    share: f64,
    concurrency: Option<usize>,
    rates: Vec<Rate>,
}

impl Default for TenantLimits {
    fn default() -> Self {
        Self::new()
    }
}

impl TenantLimits {
    /// No limits, and the same share as others.
    pub fn new() -> Self {
        Self { share: 1.0, concurrency: None, rates: Vec::new() }
    }

    /// Sets how much of a busy ward the tenant gets in comparison with others. Default: 1.
    pub fn share(self, share: f64) -> Self {
        Self { share, ..self }
    }

    /// Limits how many calls of the tenant are in progress on this node at the same time, waiting ones included.
    pub fn concurrency(self, calls: usize) -> Self {
        Self { concurrency: Some(calls), ..self }
    }

    /// Adds a limit over time. Several of them hold together, for example one per second and one per minute.
    pub fn rate(mut self, rate: Rate) -> Self {
        self.rates.push(rate);
        self
    }

    fn check(&self) -> Result<(), String> {
        if !(self.share.is_finite() && self.share > 0.0) {
            return Err(format!("share must be greater than 0, and {} is not", self.share));
        }
        if self.concurrency == Some(0) {
            return Err("concurrency 0 admits no calls".to_owned());
        }
        match self.rates.iter().find(|rate| rate.amount <= 0.0 || rate.per.is_zero()) {
            Some(rate) => Err(format!("rates: {rate} admits no calls")),
            None => Ok(()),
        }
    }
}

/// A limit over time.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Rate {
    unit: Unit,
    amount: f64,
    per: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Unit {
    Calls,
    Bytes,
    /// Computing time, in seconds.
    Work,
}

impl Rate {
    /// This many calls in each period.
    pub fn calls(calls: u32, per: Duration) -> Self {
        Self { unit: Unit::Calls, amount: calls.into(), per }
    }

    /// This many bytes of requests and replies together in each period.
    pub fn bytes(bytes: u64, per: Duration) -> Self {
        Self { unit: Unit::Bytes, amount: bytes as f64, per }
    }

    /// This much computing time in each period: what handlers spend running, not waiting. All time in
    /// [`WardContext::blocking`](crate::WardContext::blocking) counts.
    pub fn work(time: Duration, per: Duration) -> Self {
        Self { unit: Unit::Work, amount: time.as_secs_f64(), per }
    }
}

/// `100 calls/s`, `0.5 s of work/s`, `1000000 bytes/60 s`.
impl fmt::Display for Rate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let unit = match self.unit {
            Unit::Calls => "calls",
            Unit::Bytes => "bytes",
            Unit::Work => "s of work",
        };
        write!(f, "{} {unit}/", self.amount)?;
        if self.per == Duration::from_secs(1) {
            f.write_str("s")
        } else {
            write!(f, "{} s", self.per.as_secs_f64())
        }
    }
}

/// What is left of a rate.
#[derive(Clone, Copy, Debug)]
struct Bucket {
    rate: Rate,
    left: f64,
    at: Duration,
}

impl Bucket {
    fn refill(&mut self, now: Duration) {
        let passed = now.saturating_sub(self.at).as_secs_f64() / self.rate.per.as_secs_f64();
        self.left = (self.left + passed * self.rate.amount).min(self.rate.amount);
        self.at = now;
    }

    /// The time until a call is admitted; `None` if it is admitted now.
    fn wait(&self) -> Option<Duration> {
        // How much must be there before a call is admitted.
        let needed = if self.rate.unit == Unit::Calls { 1.0 } else { f64::MIN_POSITIVE };
        let missing = needed - self.left;
        let wait = missing / self.rate.amount * self.rate.per.as_secs_f64();
        (missing > 0.0).then(|| Duration::try_from_secs_f64(wait).unwrap_or(Duration::MAX))
    }
}

/// A limit of a tenant that a call has hit.
#[derive(Clone, Debug)]
pub(crate) struct OverLimit {
    pub(crate) tenant: Arc<Tenant>,
    /// For people: `100 calls/s`.
    pub(crate) limit: String,
    /// When a call will be admitted again.
    pub(crate) wait: Duration,
}

/// A tenant, and what it uses.
#[derive(Debug)]
pub(crate) struct Tenant {
    pub(crate) name: Arc<str>,
    /// What the queues of wards know of it.
    pub(crate) in_queue: waiting::Tenant,
    concurrency: Option<usize>,
    inside: AtomicUsize,
    buckets: Mutex<Vec<Bucket>>,
    /// Whether the cost of its calls matters.
    pub(crate) is_metered: bool,
    /// The reply to calls over a limit.
    pub(crate) refusal: Refusal,
}

impl Tenant {
    fn new(name: Arc<str>, limits: &TenantLimits, now: Duration) -> Self {
        let full_bucket = |rate: &Rate| Bucket { rate: *rate, left: rate.amount, at: now };
        Self {
            in_queue: waiting::Tenant::new(&name, limits.share),
            name,
            concurrency: limits.concurrency,
            inside: AtomicUsize::new(0),
            buckets: Mutex::new(limits.rates.iter().map(full_bucket).collect()),
            refusal: Refusal::default(),
            is_metered: limits.rates.iter().any(|rate| rate.unit != Unit::Calls),
        }
    }

    /// Admits a call if no limit is in the way.
    fn enter(self: &Arc<Self>, now: Duration) -> Result<(), OverLimit> {
        let over = |limit: String, wait| OverLimit { tenant: self.clone(), limit, wait };
        if let Some(limit) = self.concurrency.filter(|limit| self.inside.load(Relaxed) >= *limit) {
            return Err(over(format!("{limit} calls at a time"), Duration::from_millis(100)));
        }
        let mut buckets = self.buckets.lock();
        buckets.iter_mut().for_each(|bucket| bucket.refill(now));
        let full = buckets.iter().filter_map(|bucket| Some((bucket.wait()?, bucket.rate)));
        if let Some((wait, rate)) = full.max_by_key(|(wait, _)| *wait) {
            return Err(over(rate.to_string(), wait));
        }
        for bucket in buckets.iter_mut().filter(|bucket| bucket.rate.unit == Unit::Calls) {
            bucket.left -= 1.0;
        }
        self.inside.fetch_add(1, Relaxed);
        Ok(())
    }

    fn charge(&self, unit: Unit, amount: f64) {
        if self.is_metered {
            for bucket in self.buckets.lock().iter_mut().filter(|bucket| bucket.rate.unit == unit) {
                bucket.left -= amount;
            }
        }
    }

    /// Part of a request or reply has passed.
    pub(crate) fn passed(&self, bytes: usize) {
        self.charge(Unit::Bytes, bytes as f64);
    }

    /// One of its calls has computed for this time.
    pub(crate) fn worked(&self, time: Duration) {
        if self.is_metered {
            self.charge(Unit::Work, time.as_secs_f64());
        }
    }

    /// Nothing would be lost if it was forgotten.
    fn is_idle(&self, now: Duration) -> bool {
        let mut buckets = self.buckets.lock();
        buckets.iter_mut().for_each(|bucket| bucket.refill(now));
        self.inside.load(Relaxed) == 0 && buckets.iter().all(|bucket| bucket.left >= bucket.rate.amount)
    }
}

/// A call of a tenant, until this is dropped.
#[derive(Debug)]
pub(crate) struct TenantCall(pub(crate) Arc<Tenant>);

impl Drop for TenantCall {
    fn drop(&mut self) {
        self.0.inside.fetch_sub(1, Relaxed);
    }
}

/// The tenants of a node.
#[derive(Debug)]
pub(crate) struct TenantTable {
    config: Tenants,
    pub(crate) header: HeaderName,
    created: Instant,
    known: Mutex<HashMap<Arc<str>, Arc<Tenant>>>,
}

impl TenantTable {
    /// # Errors
    /// See [`Tenants::check`].
    pub(crate) fn new(config: Tenants) -> Result<Self, String> {
        config.check()?;
        let header = HeaderName::try_from(&config.header).map_err(|error| error.to_string())?;
        Ok(Self { config, header, created: Instant::now(), known: Mutex::default() })
    }

    /// A call has arrived.
    ///
    /// # Errors
    /// Fails if its tenant is over a limit.
    pub(crate) fn enter(&self, headers: &HeaderMap, now: Instant) -> Result<TenantCall, OverLimit> {
        let name = headers.get(&self.header).and_then(|name| name.to_str().ok()).unwrap_or_default();
        let now = now.saturating_duration_since(self.created);
        let tenant = self.find(wardkeep_proto::prefix(name, MAX_NAME), now);
        tenant.enter(now)?;
        Ok(TenantCall(tenant))
    }

    fn find(&self, name: &str, now: Duration) -> Arc<Tenant> {
        let mut known = self.known.lock();
        if let Some(tenant) = known.get(name) {
            return tenant.clone();
        }
        if known.len() >= MAX_TENANTS {
            known.retain(|_, tenant| !tenant.is_idle(now));
        }
        // The names come from callers, who could send a new one with each call.
        let name = if known.len() >= MAX_TENANTS { "(others)" } else { name };
        let limits = self.config.named.get(name).unwrap_or(&self.config.others);
        let entry = known.entry(name.into());
        let name = entry.key().clone();
        entry.or_insert_with(|| Arc::new(Tenant::new(name, limits, now))).clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn table(limits: TenantLimits) -> TenantTable {
        TenantTable::new(Tenants::named_by("x-tenant").others(limits)).unwrap()
    }

    fn headers(tenant: &str) -> HeaderMap {
        [(HeaderName::from_static("x-tenant"), tenant.parse().unwrap())].into_iter().collect()
    }

    #[test]
    fn the_limit_that_lasts_longest_refuses_and_says_so() {
        let (table, begin) = (
            table(TenantLimits::new().rate(Rate::calls(2, SECOND)).rate(Rate::calls(3, SECOND * 60))),
            Instant::now(),
        );
        let ask = |tenant: &str, at| table.enter(&headers(tenant), begin + at).map(drop);
        assert!(ask("a", Duration::ZERO).is_ok() && ask("a", Duration::ZERO).is_ok());
        let refused = ask("a", Duration::ZERO).unwrap_err();
        assert_eq!((&*refused.tenant.name, &*refused.limit), ("a", "2 calls/s"));
        assert!(refused.wait <= SECOND / 2, "{refused:?}");
        assert!(ask("b", Duration::ZERO).is_ok(), "others are not affected");
        assert!(ask("a", SECOND).is_ok());
        let refused = ask("a", SECOND * 2).unwrap_err();
        assert_eq!(refused.limit, "3 calls/60 s");
        assert!(refused.wait > SECOND * 15 && refused.wait <= SECOND * 20, "{refused:?}");
    }

    #[test]
    fn a_call_that_costs_more_than_was_left_makes_the_next_ones_wait() {
        let table = table(TenantLimits::new().rate(Rate::bytes(1_000, SECOND)));
        let begin = Instant::now();
        table.enter(&headers("a"), begin).unwrap().0.passed(5_000);
        let refused = table.enter(&headers("a"), begin + SECOND).unwrap_err();
        assert_eq!(refused.limit, "1000 bytes/s");
        assert!(table.enter(&headers("a"), begin + SECOND * 5).is_ok());
    }

    #[test]
    fn calls_in_progress_are_limited_and_their_end_makes_room() {
        let table = table(TenantLimits::new().concurrency(1));
        let first = table.enter(&headers("a"), Instant::now()).unwrap();
        assert_eq!(table.enter(&headers("a"), Instant::now()).unwrap_err().limit, "1 calls at a time");
        drop(first);
        assert!(table.enter(&headers("a"), Instant::now()).is_ok());
    }

    #[test]
    fn a_caller_that_invents_names_uses_no_memory_without_end() {
        let table = table(TenantLimits::new().rate(Rate::calls(1, SECOND)));
        let now = Instant::now();
        for n in 0..MAX_TENANTS * 2 {
            let _ = table.enter(&headers(&n.to_string()), now);
        }
        assert!(table.known.lock().len() <= MAX_TENANTS + 1);
    }

    #[test]
    fn limits_that_admit_no_calls_are_refused() {
        let refusal = |limits| Tenants::named_by("x-tenant").tenant("acme", limits).check().unwrap_err();
        assert_eq!(refusal(TenantLimits::new().concurrency(0)), "tenant acme: concurrency 0 admits no calls");
        assert_eq!(
            refusal(TenantLimits::new().rate(Rate::calls(0, SECOND))),
            "tenant acme: rates: 0 calls/s admits no calls"
        );
        assert!(refusal(TenantLimits::new().share(0.0)).contains("share must be greater than 0"));
        assert!(Tenants::named_by("no header").check().is_err());
    }
}
