//! The supervisors that a machine has been told of. It hears of them when it renews its certificate, and remembers them beside that.

use std::path::Path;

use wardkeep_proto::endpoint::{address, is_tls};

use crate::{
    error::TlsError,
    files::{self, PUBLIC, SUPERVISORS},
};

/// Each connection asks them all. Those that were named longest ago are forgotten.
const MOST: usize = 16;

/// A missing or damaged file names none.
pub(crate) fn read(dir: &Path) -> Vec<String> {
    let text = files::read(&dir.join(SUPERVISORS)).unwrap_or_default();
    merged(text.lines().map(str::to_owned).collect(), &[])
}

pub(crate) fn write(dir: &Path, addresses: &[String]) -> Result<(), TlsError> {
    files::write(&dir.join(SUPERVISORS), &(addresses.join("\n") + "\n"), PUBLIC)
}

/// One that is no longer `named` stays: it may be the only one that is back after a power loss.
pub(crate) fn merged(named: Vec<String>, known: &[String]) -> Vec<String> {
    let mut all = Vec::new();
    for text in named.into_iter().chain(known.iter().cloned()) {
        if !all.contains(&text) && address(&text).is_ok_and(|uri| is_tls(&uri)) {
            all.push(text);
        }
    }
    all.truncate(MOST);
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(hosts: impl IntoIterator<Item = u8>) -> Vec<String> {
        hosts.into_iter().map(|host| format!("https://10.0.0.{host}:7400")).collect()
    }

    #[test]
    fn a_supervisor_that_is_no_longer_named_is_kept_until_there_are_too_many() {
        assert_eq!(merged(at([2, 3]), &at([1, 2])), at([2, 3, 1]));
        assert_eq!(merged(at(10..25), &at([1, 2])), at((10..25).chain([1])));
    }

    #[test]
    fn only_encrypted_addresses_are_kept() {
        let named = ["http://10.0.0.1:7400", "\0\0", "", "https://10.0.0.2:7400"].map(str::to_owned);
        assert_eq!(merged(named.to_vec(), &[]), at([2]));
    }
}
