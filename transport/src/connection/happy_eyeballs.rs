//! Connects to the first of a host's addresses that answers (RFC 8305, "Happy Eyeballs").

use std::{future::Future, net::SocketAddr, time::Duration};

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tokio::time::sleep;

/// Time between the starts of two attempts, as the RFC recommends.
const DELAY: Duration = Duration::from_millis(250);

/// Orders addresses so that IPv6 and IPv4 alternate. If one family does not work, the second attempt already
/// uses the other. Within a family the system's order stays, and so does the family that it prefers.
pub(crate) fn interleaved(addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
    let first = addresses.first().is_some_and(SocketAddr::is_ipv6);
    let (one, other): (Vec<_>, Vec<_>) = addresses.into_iter().partition(|a| a.is_ipv6() == first);
    let pairs = (0..one.len().max(other.len())).flat_map(|i| [one.get(i), other.get(i)]);
    pairs.flatten().copied().collect()
}

/// Tries the addresses in order. The next attempt starts when one has failed, or has not answered for
/// [`DELAY`], while the earlier ones continue. The first success cancels the others.
///
/// `within` is the time for all attempts together. The caller must enforce it. Here it only shortens the
/// delay, so that the last of many addresses is still tried in time.
///
/// Returns the first error if all attempts fail, and `None` if there are no addresses.
pub(crate) async fn first_to_answer<A, T, E, F>(
    addresses: Vec<A>,
    within: Duration,
    connect: impl Fn(A) -> F,
) -> Option<Result<T, E>>
where
    F: Future<Output = Result<T, E>>,
{
    let many = u32::try_from(addresses.len()).unwrap_or(u32::MAX);
    // One more than there are, so that the last attempt has time to answer.
    let delay = DELAY.min(within / many.saturating_add(1));
    let (mut next, mut running, mut failure) = (addresses.into_iter(), FuturesUnordered::new(), None);
    loop {
        running.extend(next.next().map(&connect));
        let ended = tokio::select! {
            biased;
            ended = running.next() => ended,
            () = sleep(delay), if next.len() > 0 => continue,
        };
        match ended {
            Some(Ok(connection)) => return Some(Ok(connection)),
            Some(Err(error)) => _ = failure.get_or_insert(error),
            None => return failure.map(Err),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    #[test]
    fn families_take_turns_and_the_preferred_one_begins() {
        let of = |list: &[&str]| -> Vec<SocketAddr> { list.iter().map(|a| a.parse().unwrap()).collect() };
        let sorted = of(&["[::1]:1", "[::2]:1", "[::3]:1", "1.1.1.1:1", "2.2.2.2:1"]);
        let mixed = of(&["[::1]:1", "1.1.1.1:1", "[::2]:1", "2.2.2.2:1", "[::3]:1"]);
        assert_eq!(interleaved(sorted), mixed);
        assert_eq!(interleaved(Vec::new()), []);
    }

    /// An address that gives this answer; with `None` it never answers.
    async fn connect(answer: Option<Result<u8, u8>>) -> Result<u8, u8> {
        match answer {
            Some(answer) => answer,
            None => std::future::pending().await,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_address_holds_up_the_next_for_a_moment_and_one_that_refuses_does_not() {
        const WITHIN: Duration = Duration::from_secs(2);
        let begun = Instant::now();
        let silent_first = vec![None, Some(Ok(2))];
        assert_eq!(first_to_answer(silent_first, WITHIN, connect).await, Some(Ok(2)));
        assert_eq!(begun.elapsed(), DELAY);
        let refused_first = vec![Some(Err(1)), Some(Err(2)), Some(Ok(3))];
        assert_eq!(first_to_answer(refused_first, WITHIN, connect).await, Some(Ok(3)));
        assert_eq!(begun.elapsed(), DELAY);
        let refused = vec![Some(Err(1)), Some(Err(2))];
        assert_eq!(first_to_answer(refused, WITHIN, connect).await, Some(Err(1)));
        assert_eq!(first_to_answer(Vec::new(), WITHIN, connect).await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn the_last_of_many_addresses_is_tried_in_time() {
        let mut addresses = vec![None; 40];
        addresses.push(Some(Ok(1)));
        let within = Duration::from_secs(2);
        let tried = tokio::time::timeout(within, first_to_answer(addresses, within, connect));
        assert_eq!(tried.await, Ok(Some(Ok(1))));
    }
}
