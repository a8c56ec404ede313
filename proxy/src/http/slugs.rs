//! Finds the folders of a site whose pages have names like words, such as `/p/red-shoes`. All their pages are one route. Pure.
//!
//! One such path looks like any route. Only their number tells them apart.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
};

use wardkeep_proto::protocol::http::routes::{ID, SLUG, may_be_slug};

/// A folder with so many names has slugs. They would not fit into the table of routes anyway.
const MANY_NAMES: usize = 32;

/// So many names with a hyphen are enough beside IDs, because longer slugs and those with numbers are taken for IDs.
const MANY_TITLES: usize = 8;

/// Most folders with slugs, and most others whose names are counted.
const MAX_FOLDERS: usize = 128;

#[derive(Default)]
pub(super) struct Slugs {
    /// Each without the verb, and with its last slash.
    folders: BTreeSet<String>,
    /// The names in other folders.
    names: BTreeMap<String, BTreeSet<String>>,
}

impl Slugs {
    /// Replaces the slugs in a route.
    pub(super) fn fold<'a>(&self, route: &'a str) -> Cow<'a, str> {
        if self.folders.is_empty() {
            return route.into();
        }
        let (verb, path) = route.split_once('/').unwrap_or((route, ""));
        let mut folded = verb.to_owned();
        for name in path.split('/') {
            folded.push('/');
            let is_slug = may_be_slug(name) && self.folders.contains(&folded[verb.len()..]);
            folded.push_str(if is_slug { SLUG } else { name });
        }
        folded.into()
    }

    /// The program has a page with this folded route. Returns whether that shows a folder to have slugs.
    pub(super) fn learn(&mut self, route: &str) -> bool {
        let mut folder = String::from("/");
        for name in route.split('/').skip(1) {
            if may_be_slug(name) && !has_endpoints(&folder) && self.has_many_with(&folder, name) {
                self.names.retain(|other, _| !other.starts_with(&folder));
                return self.folders.len() < MAX_FOLDERS && self.folders.insert(folder);
            }
            folder.push_str(name);
            folder.push('/');
        }
        false
    }

    fn has_many_with(&mut self, folder: &str, name: &str) -> bool {
        if self.names.len() >= MAX_FOLDERS && !self.names.contains_key(folder) {
            let fewest = self.names.values().map(BTreeSet::len).min().unwrap_or_default();
            self.names.retain(|_, names| names.len() > fewest);
        }
        let names = self.names.entry(folder.to_owned()).or_default();
        names.insert(name.to_owned());

        let titles = names.iter().filter(|name| name.contains('-')).count();
        names.len() >= MANY_NAMES || titles >= MANY_TITLES && names.contains(ID)
    }
}

/// Whether the names in a folder are those of a program's own functions, however many there are.
fn has_endpoints(folder: &str) -> bool {
    let name = folder.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
    let is_version = name.strip_prefix('v').is_some_and(|number| number.parse::<u8>().is_ok());
    is_version || matches!(name, "" | "api" | "rpc" | "admin")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(routes: impl IntoIterator<Item = String>) -> Slugs {
        let mut slugs = Slugs::default();
        for route in routes {
            slugs.learn(&slugs.fold(&route));
        }
        slugs
    }

    #[test]
    fn the_many_pages_of_a_folder_are_one_route() {
        let slugs = after((0..200).map(|n| format!("GET/p/page{n}")));
        assert_eq!(slugs.fold("GET/p/new"), "GET/p/{slug}");
        assert_eq!(slugs.fold("POST/p/{id}/buy"), "POST/p/{slug}/buy");
        for other in ["GET/p", "GET/p/", "GET/p/{file}", "GET/cart/add"] {
            assert_eq!(slugs.fold(other), other);
        }
    }

    #[test]
    fn a_few_titles_beside_ids_are_slugs() {
        let titles = || (0..10).map(|n| format!("GET/p/product-{n}"));
        assert!(after(titles()).folders.is_empty());
        assert_eq!(after(titles().chain(["GET/p/{id}".into()])).fold("GET/p/product-1"), "GET/p/{slug}");
    }

    #[test]
    fn the_endpoints_of_a_large_api_keep_their_names() {
        for folder in ["", "/api", "/api/v2"] {
            let slugs = after((0..2_000).map(|n| format!("GET{folder}/thing{n}/list")));
            assert!(slugs.folders.is_empty() && slugs.names.len() <= MAX_FOLDERS);
        }
    }
}
