//! Looks up methods in encoded descriptors: whether they stream, and whether a call may be repeated.

use std::collections::{BTreeSet, HashMap};

use prost::{DecodeError, Message as _};
use prost_types::{
    FileDescriptorProto, FileDescriptorSet, MethodDescriptorProto, method_options::IdempotencyLevel,
};

/// What a descriptor says about a method.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Method {
    /// The client sends a stream of requests.
    pub client_streaming: bool,
    /// The server sends a stream of replies.
    pub server_streaming: bool,
    /// The method changes nothing (`NO_SIDE_EFFECTS`).
    pub no_side_effects: bool,
    /// A call may be carried out more than once (`NO_SIDE_EFFECTS` or `IDEMPOTENT`).
    pub idempotent: bool,
}

impl Method {
    /// Whether the client, the server or both send a stream.
    pub fn streams(&self) -> bool {
        self.client_streaming || self.server_streaming
    }
}

/// The methods that a file defines, each with its path.
#[doc(hidden)]
pub fn methods_in(file: &FileDescriptorProto) -> impl Iterator<Item = (String, &MethodDescriptorProto)> {
    let dot = if file.package().is_empty() { "" } else { "." };
    file.service.iter().flat_map(move |service| {
        let name = format!("{}{dot}{}", file.package(), service.name());
        service.method.iter().map(move |method| (format!("/{name}/{}", method.name()), method))
    })
}

/// Methods by path: `/package.Service/Method`.
///
/// ```
/// use wardkeep_proto::{FILE_DESCRIPTOR_SET, descriptors::Methods};
///
/// let methods = Methods::read([FILE_DESCRIPTOR_SET])?;
/// assert!(methods.get("/wardkeep.v1.Directory/Watch").unwrap().server_streaming);
/// # Ok::<(), prost::DecodeError>(())
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Methods(HashMap<String, Method>);

impl Methods {
    /// Reads encoded `FileDescriptorSet`s.
    ///
    /// # Errors
    /// Fails if a descriptor set cannot be decoded.
    pub fn read<'a>(descriptors: impl IntoIterator<Item = &'a [u8]>) -> Result<Self, DecodeError> {
        let mut methods = Self::default();
        for encoded in descriptors {
            methods.add(encoded)?;
        }
        Ok(methods)
    }

    /// Adds the methods of one more descriptor set.
    ///
    /// # Errors
    /// Fails if the set cannot be decoded. Nothing is added in that case.
    pub fn add(&mut self, encoded: &[u8]) -> Result<(), DecodeError> {
        for file in FileDescriptorSet::decode(encoded)?.file {
            for (path, method) in methods_in(&file) {
                let level = method.options.as_ref().map_or_default(|o| o.idempotency_level());
                let method = Method {
                    client_streaming: method.client_streaming(),
                    server_streaming: method.server_streaming(),
                    no_side_effects: level == IdempotencyLevel::NoSideEffects,
                    idempotent: level != IdempotencyLevel::IdempotencyUnknown,
                };
                self.0.insert(path, method);
            }
        }
        Ok(())
    }

    /// Adds the methods of another server. Where the two disagree, the more careful view counts: a method may be
    /// repeated only if both say so, and streams if one does.
    pub fn merge(&mut self, other: &Self) {
        for (path, theirs) in &other.0 {
            let ours = self.0.entry(path.clone()).or_insert(*theirs);
            ours.client_streaming |= theirs.client_streaming;
            ours.server_streaming |= theirs.server_streaming;
            ours.no_side_effects &= theirs.no_side_effects;
            ours.idempotent &= theirs.idempotent;
        }
    }

    /// Keeps only the methods of this service.
    #[must_use]
    pub fn only(mut self, service: &str) -> Self {
        self.0.retain(|path, _| path.split('/').nth(1) == Some(service));
        self
    }

    /// The full names of the services that have these methods.
    pub fn services(&self) -> BTreeSet<String> {
        self.0.keys().filter_map(|path| path.split('/').nth(1)).map(str::to_owned).collect()
    }

    /// The method with this path.
    pub fn get(&self, path: &str) -> Option<&Method> {
        self.0.get(path)
    }

    /// Whether no method is known.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The paths and methods of a service, sorted by path.
    pub fn of(&self, service: &str) -> impl Iterator<Item = (&str, &Method)> {
        let prefix = format!("/{service}/");
        let found = self.0.iter().filter(|(path, _)| path.starts_with(&prefix));
        let mut found: Vec<_> = found.map(|(path, method)| (path.as_str(), method)).collect();
        found.sort_unstable_by_key(|(path, _)| *path);
        found.into_iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_method_may_be_repeated_only_if_all_servers_say_so() {
        let path = "/wardkeep.v1.Directory/Watch";
        let old = Methods::read([crate::FILE_DESCRIPTOR_SET]).unwrap();
        let mut new = old.clone();
        new.0.get_mut(path).unwrap().idempotent = false;
        for (mut one, other) in [(old.clone(), &new), (new.clone(), &old)] {
            one.merge(other);
            assert!(!one.get(path).unwrap().idempotent);
        }
    }

    #[test]
    fn methods_are_found_by_their_service() {
        let methods = Methods::read([crate::FILE_DESCRIPTOR_SET]).unwrap();
        let watch = Method {
            client_streaming: false,
            server_streaming: true,
            no_side_effects: true,
            idempotent: true,
        };
        assert_eq!(
            methods.of("wardkeep.v1.Directory").collect::<Vec<_>>(),
            [("/wardkeep.v1.Directory/Watch", &watch)]
        );
        let (_, start) =
            methods.of("wardkeep.v1.Operator").find(|(path, _)| path.ends_with("/StartWard")).unwrap();
        assert!(!start.streams() && !start.idempotent);
        assert_eq!(methods.of("wardkeep.v1.Direct").count(), 0);
        assert!(Methods::read([&[0xff, 0xff][..]]).is_err());
    }
}
