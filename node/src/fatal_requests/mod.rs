//! Finds and refuses requests that kill.
//!
//! A request can make its process abort, run out of memory or hang. Clients then send it to the next node. So each
//! node notes the requests that it works on where they outlive the process ([`call_file`]). If it dies, the next
//! process tells the supervisor. That compares what several dead processes had in common, and tells all nodes which
//! requests to refuse. A request looks just as guilty if all requests die, so the supervisor also gets [`successes`], and
//! hears when a release changes.
//!
//! Requests are compared by a keyed hash. Nobody can tell from it what is in them. Without a supervisor there is no
//! key, and nothing is noted.
//!
//! `daemon/src/fleet/fatal_requests.rs` is the supervisor's part.

pub(crate) mod call_file;
mod successes;

use std::{
    collections::{BTreeMap, HashMap},
    hash::Hasher as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use arc_swap::ArcSwapOption;
use siphasher::sip::SipHasher24;
use tokio::time::Instant;
use uuid::Uuid;
use wardkeep_process::state_dir::hasher;
use wardkeep_proto::{sync::Mutex, v1};

use self::{
    call_file::{CallFile, Run, Stamped},
    successes::Successes,
};

/// Length of the header of a gRPC message: a flag, and the message's length.
const HEADER: usize = 5;

/// If the supervisor says nothing for so long, blocked requests are accepted again. It blocks them no longer, and might
/// be gone.
const BLOCKED_ALONE: Duration = Duration::from_mins(10);

/// So much of a request tells it from others, in bytes. Hashing all of a long one would take too much time.
const ENOUGH: usize = 64 * 1024;

/// See the [module](self).
#[derive(Debug, Default)]
pub(crate) struct FatalRequests {
    /// `None` until a supervisor has sent them.
    rules: ArcSwapOption<Rules>,
    notes: Mutex<Notes>,
}

#[derive(Debug, Default)]
struct Notes {
    /// `None` if there is no supervisor, or no file could be made.
    file: Option<CallFile>,
    successes: Successes,
    /// Hash of the release of this process.
    node_release: u64,
    /// The same for programs that serve, by slot.
    ward_releases: BTreeMap<u32, u64>,
    /// The supervisor has yet to hear of the releases, and of the suspects that have succeeded with them.
    owes_releases: bool,
}

impl Notes {
    fn release_of(&self, slot: u32) -> u64 {
        self.node_release ^ self.ward_releases.get(&slot).copied().unwrap_or_default()
    }

    /// Whether this request has succeeded with a release that runs.
    fn has_succeeded(&self, hash: u64) -> bool {
        let Some(file) = &self.file else { return false };
        let of_wards = self.ward_releases.keys().map(|slot| self.release_of(*slot));
        of_wards.chain([self.node_release]).any(|release| file.has_succeeded(hash, release))
    }
}

/// A hash that changes with these bytes.
fn release_hash(release: &[u8]) -> u64 {
    let mut hasher = hasher([0, 0]);
    hasher.write(release);
    hasher.finish()
}

#[derive(Debug)]
struct Rules {
    key: [u64; 2],
    blocked: HashMap<u64, v1::BlockedRequest>,
    told: Instant,
    /// See [`v1::RequestRules::stamp`].
    stamp: u64,
    has_suspects: bool,
}

impl FatalRequests {
    /// Begins to note requests, in a file that belongs to the node of this name at this supervisor. Returns what the
    /// last process was working on when it died.
    pub(crate) fn open(&self, node: &str, supervisor: &str, boot: Uuid) -> Option<v1::DeadProcess> {
        // An image may have no `/tmp`. If it cannot be made, opening says so.
        let _ = std::fs::create_dir(std::env::temp_dir());
        match CallFile::open(&path(node, supervisor), boot) {
            Ok((file, died)) => {
                self.notes.lock().file = Some(file);
                died
            }
            Err(error) => {
                tracing::warn!(node, "this node cannot find out which request kills it: {error}");
                None
            }
        }
    }

    /// Stops noting requests, because the process ends in order.
    pub(crate) fn close(&self) {
        drop(self.notes.lock().file.take());
    }

    /// Takes note of what identifies the release of this process.
    pub(crate) fn set_node_release(&self, release: &[u8]) {
        self.notes.lock().node_release = release_hash(release);
    }

    /// Takes note of what identifies the release of a program that serves.
    pub(crate) fn set_ward_release(&self, slot: u32, release: &[u8]) {
        let hash = release_hash(release);
        let mut notes = self.notes.lock();
        notes.owes_releases |= notes.ward_releases.insert(slot, hash) != Some(hash);
    }

    /// Returns what the supervisor has yet to hear of.
    pub(crate) fn take_evidence(&self) -> Option<v1::RequestEvidence> {
        if self.rules.load().is_none() {
            return None;
        }
        let mut notes = self.notes.lock();
        let mut evidence = v1::RequestEvidence { successes: notes.successes.take(), ..Default::default() };
        if std::mem::take(&mut notes.owes_releases) {
            evidence.succeeded_suspects =
                notes.successes.suspects().filter(|hash| notes.has_succeeded(*hash)).collect();
            let wards = notes.ward_releases.iter().map(|(slot, hash)| (*slot, *hash)).collect();
            evidence.releases = Some(v1::ReleaseHashes { node: notes.node_release, wards });
        }
        (evidence != v1::RequestEvidence::default()).then_some(evidence)
    }

    /// Takes over what the supervisor says.
    pub(crate) fn obey(&self, rules: v1::RequestRules) {
        let Ok(key) = <[u8; 16]>::try_from(&*rules.key) else { return };
        let (parts, _) = key.as_chunks();
        let key = std::array::from_fn(|part| u64::from_le_bytes(parts[part]));
        let hash = |blocked: &v1::BlockedRequest| blocked.request.as_ref().map_or(0, |request| request.hash);
        let blocked = rules.blocked.into_iter().map(|blocked| (hash(&blocked), blocked)).collect();
        let mut notes = self.notes.lock();
        notes.successes.watch(&rules.suspects);
        notes.owes_releases = true;
        let has_suspects = !rules.suspects.is_empty();
        let rules = Rules { key, blocked, told: Instant::now(), stamp: rules.stamp, has_suspects };
        self.rules.store(Some(Arc::new(rules)));
    }

    /// Starts to read a request to this method, for this run of a ward. `None` if requests are not noted.
    pub(crate) fn recognise(self: &Arc<Self>, method: &Arc<str>, run: Run) -> Option<Recogniser> {
        let rules = self.rules.load_full()?;
        let (requests, method) = (self.clone(), method.clone());
        Some(Recogniser { requests, rules, method, run, begun: None })
    }

    /// The requests that this run of a ward is working on. They do not count again if the process dies.
    pub(crate) fn unfinished(&self, run: Run) -> Vec<v1::RequestId> {
        self.notes.lock().file.as_mut().map_or_default(|file| file.unfinished(run))
    }
}

/// Where the file of a node is.
fn path(node: &str, supervisor: &str) -> PathBuf {
    let name = format!("wardkeep-{}-{node}-{supervisor}.calls", nix::unistd::geteuid());
    let name = name.replace(|c: char| !c.is_alphanumeric() && !"-.".contains(c), "_");
    // In memory if possible: writing to a mapped file on a disk blocks while the disk is busy. But Docker makes a new
    // `/dev/shm` at each start of a container.
    let shared = Path::new("/dev/shm");
    let lasts = shared.is_dir() && !Path::new("/.dockerenv").exists();
    if lasts { shared.join(name) } else { std::env::temp_dir().join(name) }
}

/// Reads the first message of a request, to find out which request it is.
pub(crate) struct Recogniser {
    requests: Arc<FatalRequests>,
    rules: Arc<Rules>,
    method: Arc<str>,
    run: Run,
    /// Set if a part of the message has not arrived yet.
    begun: Option<Begun>,
}

struct Begun {
    hasher: SipHasher24,
    header: [u8; HEADER],
    seen: usize,
}

/// What became of a request that was recognised.
pub(crate) enum Recognised {
    /// It is noted until this is dropped. `None` if there is no room for it.
    Noted(Option<NotedRequest>),
    /// It must not reach the ward.
    Blocked(v1::BlockedRequest),
}

impl Recogniser {
    /// Reads the next part of the request. Returns `None` if the message is not complete yet.
    pub(crate) fn read(&mut self, part: &[u8]) -> Option<Recognised> {
        let begun = self.begun.get_or_insert_with(|| {
            let mut hasher = hasher(self.rules.key);
            hasher.write(self.method.as_bytes());
            Begun { hasher, header: [0; HEADER], seen: 0 }
        });
        for (byte, known) in part.iter().zip(begun.header.iter_mut().skip(begun.seen)) {
            *known = *byte;
        }
        let [_, length @ ..] = begun.header;
        let is_known = begun.seen + part.len() >= HEADER;
        let length = if is_known { HEADER + u32::from_be_bytes(length) as usize } else { ENOUGH }.min(ENOUGH);
        let part = &part[..part.len().min(length - begun.seen)];
        begun.hasher.write(part);
        begun.seen += part.len();
        if begun.seen < length {
            return None;
        }
        let hash = self.begun.take()?.hasher.finish();
        let blocked = self.rules.blocked.get(&hash);
        if let Some(blocked) = blocked.filter(|_| self.rules.told.elapsed() < BLOCKED_ALONE) {
            return Some(Recognised::Blocked(blocked.clone()));
        }
        let mut notes = self.requests.notes.lock();
        let request = Stamped { hash, stamp: self.rules.stamp, release: notes.release_of(self.run.ward) };
        let slot = notes.file.as_mut().and_then(|file| file.note(&self.method, request, self.run));
        drop(notes);
        let noted = slot.map(|slot| NotedRequest {
            requests: self.requests.clone(),
            slot: Some(slot),
            request,
            watched_method: self.rules.has_suspects.then(|| self.method.clone()),
            has_succeeded: false,
        });
        Some(Recognised::Noted(noted))
    }
}

/// A request in progress, until this is dropped.
#[derive(Debug)]
pub(crate) struct NotedRequest {
    requests: Arc<FatalRequests>,
    /// `None` once a death does not count against it any more.
    slot: Option<u16>,
    request: Stamped,
    /// Set if the supervisor wants to hear of successes.
    watched_method: Option<Arc<str>>,
    has_succeeded: bool,
}

impl NotedRequest {
    /// See [`CallFile::cut_off`].
    pub(crate) fn cut_off(&self) -> Option<v1::RequestId> {
        self.requests.notes.lock().file.as_mut()?.cut_off(self.slot?)
    }

    /// The ward has begun its reply. A death does not count against the request any more.
    pub(crate) fn reply_begun(&mut self) {
        if let Some(slot) = self.slot.take()
            && let Some(file) = &mut self.requests.notes.lock().file
        {
            file.ended(slot, self.request.hash);
        }
    }

    pub(crate) fn end(mut self, has_succeeded: bool) {
        self.has_succeeded = has_succeeded;
    }
}

impl Drop for NotedRequest {
    fn drop(&mut self) {
        let mut notes = self.requests.notes.lock();
        let Notes { file: Some(file), successes, .. } = &mut *notes else { return };
        if let Some(slot) = self.slot {
            file.ended(slot, self.request.hash);
        }
        if self.has_succeeded {
            file.succeeded(self.request);
            if let Some(method) = &self.watched_method {
                successes.add(method, self.request);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RUN: Run = Run { ward: 1, incarnation: 1 };

    fn message(text: &str) -> Vec<u8> {
        let length = u32::try_from(text.len()).unwrap().to_be_bytes();
        [&[0][..], &length, text.as_bytes()].concat()
    }

    /// A node at a supervisor that nobody else has.
    fn node(supervisor: &str, boot: Uuid) -> (Arc<FatalRequests>, Option<v1::DeadProcess>) {
        let requests = Arc::new(FatalRequests::default());
        let died = requests.open("n", supervisor, boot);
        requests.obey(v1::RequestRules { key: vec![7; 16], ..Default::default() });
        (requests, died)
    }

    fn note(node: &Arc<FatalRequests>, text: &str) -> NotedRequest {
        let mut recogniser = node.recognise(&"/a.B/C".into(), RUN).unwrap();
        match recogniser.read(&message(text)) {
            Some(Recognised::Noted(Some(noted))) => noted,
            _ => panic!("{text} was not noted"),
        }
    }

    #[test]
    fn a_request_is_recognised_in_whatever_parts_it_arrives() {
        let (node, _) = node("parts", Uuid::from_u128(1));
        let whole = message("a request that arrives in parts");
        let hashes = (1..whole.len()).map(|size| {
            let mut recogniser = node.recognise(&"/a.B/C".into(), RUN).unwrap();
            // What follows the first message does not count.
            let sent = [&whole[..], b"more"].concat();
            let ended = sent.chunks(size).find_map(|part| recogniser.read(part));
            let Some(Recognised::Noted(Some(noted))) = ended else { panic!("not noted") };
            noted.request.hash
        });
        let hashes: Vec<_> = hashes.collect();
        assert!(hashes.iter().all(|hash| *hash == hashes[0]), "{hashes:?}");
        assert_ne!(note(&node, "another").request.hash, hashes[0]);
        node.close();
    }

    #[test]
    fn a_request_that_cannot_be_noted_is_read_only_once() {
        let node = Arc::new(FatalRequests::default());
        node.obey(v1::RequestRules { key: vec![7; 16], ..Default::default() });
        let mut recogniser = node.recognise(&"/a.B/C".into(), RUN).unwrap();
        assert!(matches!(recogniser.read(&message("first")), Some(Recognised::Noted(None))));
    }

    #[test]
    fn the_next_process_says_what_the_last_one_was_working_on() {
        let first = Uuid::from_u128(1);
        let (dead, died) = node("death", first);
        assert_eq!(died, None);
        drop(note(&dead, "ended before"));
        // An equal request has ended well, so it is not to blame.
        drop(note(&dead, "often"));
        let in_progress = [note(&dead, "fatal"), note(&dead, "often")];
        // The process dies: nothing of it runs any more, and its lock is gone.
        let hash = in_progress[0].request.hash;
        let path = path("n", "death");
        let left = std::fs::read(&path).unwrap();
        drop((in_progress, dead));
        std::fs::write(&path, left).unwrap();

        let (next, died) = node("death", Uuid::from_u128(2));
        let fatal = v1::RequestId { method: "/a.B/C".into(), hash, history: Some(Default::default()) };
        let died = died.unwrap();
        assert_eq!((died.boot_id, died.requests), (first.to_string(), vec![fatal.clone()]));
        assert_eq!(died.harmless_requests.len(), 1);

        let blocked = vec![v1::BlockedRequest { request: Some(fatal), ..Default::default() }];
        next.obey(v1::RequestRules { key: vec![7; 16], blocked, ..Default::default() });
        let mut recogniser = next.recognise(&"/a.B/C".into(), RUN).unwrap();
        assert!(matches!(recogniser.read(&message("fatal")), Some(Recognised::Blocked(_))));
        note(&next, "harmless");
        next.close();
        assert_eq!(node("death", Uuid::from_u128(3)).1, None, "it ended in order");
    }

    fn rules(stamp: u64, suspects: Vec<u64>) -> v1::RequestRules {
        v1::RequestRules { key: vec![7; 16], stamp, suspects, ..Default::default() }
    }

    #[test]
    fn a_success_is_known_to_the_next_process_but_not_to_the_next_release() {
        let (dead, _) = node("success", Uuid::from_u128(1));
        dead.set_ward_release(RUN.ward, b"1");
        note(&dead, "good").end(true);
        note(&dead, "failed").end(false);
        let path = path("n", "success");
        let left = std::fs::read(&path).unwrap();
        dead.close();
        std::fs::write(&path, left).unwrap();

        let (next, _) = node("success", Uuid::from_u128(2));
        let has_succeeded = |text| note(&next, text).cut_off().unwrap().history.unwrap().has_succeeded;
        next.set_ward_release(RUN.ward, b"1");
        assert_eq!(["good", "failed"].map(has_succeeded), [true, false]);
        next.set_ward_release(RUN.ward, b"2");
        assert!(!has_succeeded("good"));
        next.close();
    }

    #[test]
    fn successes_are_reported_only_while_there_are_suspects() {
        let (node, _) = node("evidence", Uuid::from_u128(1));
        node.obey(rules(1, vec![]));
        assert!(node.take_evidence().unwrap().releases.is_some());
        let popular = note(&node, "popular");
        let hash = popular.request.hash;
        popular.end(true);
        assert_eq!(node.take_evidence(), None);

        node.obey(rules(2, vec![hash, 17]));
        note(&node, "other").end(true);
        note(&node, "failed").end(false);
        let evidence = node.take_evidence().unwrap();
        assert_eq!(evidence.succeeded_suspects, [hash]);
        assert_eq!(evidence.successes.iter().map(|success| success.stamp).collect::<Vec<_>>(), [2]);
        node.close();
    }

    #[test]
    fn a_supervisor_gets_evidence_and_harmless_requests() {
        let (node, _) = node("harmless", Uuid::from_u128(1));
        node.obey(rules(1, vec![]));
        note(&node, "often").end(true);
        assert!(note(&node, "often").cut_off().is_some());
        assert!(node.take_evidence().is_some());
        node.close();
    }

    #[test]
    fn requests_of_a_ward_that_was_cut_off_are_told_once() {
        let (node, _) = node("ward", Uuid::from_u128(1));
        let [hangs, other] = [note(&node, "hangs"), note(&node, "ends")];
        drop(other);
        assert_eq!(node.unfinished(Run { ward: 2, ..RUN }), []);
        let told = node.unfinished(RUN);
        assert_eq!(told.iter().map(|request| request.hash).collect::<Vec<_>>(), [hangs.request.hash]);
        assert_eq!(node.unfinished(RUN), []);
        node.close();
    }
}
