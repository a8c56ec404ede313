//! Keeps the tests of one program from disturbing each other.

use std::{
    any::Any,
    cell::OnceCell,
    env,
    process::{Command, Stdio},
    sync::{PoisonError, RwLock},
    thread,
};

/// Set in a process that runs only one test.
const OWN_PROCESS: &str = "WARDKEEP_TEST_HAS_OWN_PROCESS";

static CORES: RwLock<()> = RwLock::new(());

thread_local! {
    /// The test's hold on [`CORES`]. Each test has a thread of its own, so this ends with the test.
    static HOLD: OnceCell<Box<dyn Any>> = const { OnceCell::new() };
}

/// The name of the test that runs on this thread, with its module.
fn test_name() -> Option<String> {
    thread::current().name().filter(|name| name.contains("::")).map(str::to_owned)
}

/// Waits until no other test of this program runs a node, a supervisor or a process, and lets none start until the
/// calling test ends. It is the first statement of a test that keeps all cores busy, or that needs them.
pub fn alone() {
    let all = || Box::new(CORES.write().unwrap_or_else(PoisonError::into_inner));
    HOLD.with(|hold| {
        assert!(hold.get().is_none(), "a test calls `alone` before it starts anything");
        hold.get_or_init(|| all());
    });
}

/// Waits while another test runs [`alone`].
pub(crate) fn share_cores() {
    if test_name().is_some() {
        let some = || Box::new(CORES.read().unwrap_or_else(PoisonError::into_inner));
        HOLD.with(|hold| _ = hold.get_or_init(|| some()));
    }
}

/// Gives the calling test a process of its own. A test needs one to set the log or the panic hook, or to measure its
/// process. It begins with:
///
/// ```text
/// let Some(()) = wardkeep_kit::own_process() else { return };
/// ```
///
/// This returns `Some` in the new process. In the first one it returns `None`, once the test has passed in the new one.
#[must_use]
pub fn own_process() -> Option<()> {
    if env::var_os(OWN_PROCESS).is_some() {
        return Some(());
    }
    share_cores();
    let mut test = Command::new(env::current_exe().unwrap());
    // Its stderr is ours, so that a skip is seen.
    test.args(only_this_test()).env(OWN_PROCESS, "1").stdin(Stdio::null()).stderr(Stdio::inherit());
    assert_passed(&test.output().unwrap());
    None
}

/// The arguments with which this test program runs only the calling test.
pub fn only_this_test() -> [String; 3] {
    only_test(&test_name().expect("this is not the thread of a test"))
}

/// The arguments with which this test program runs only one test, named with its module. Fails if there is no such
/// test, because the program would then run nothing and succeed.
pub fn only_test(name: &str) -> [String; 3] {
    let args = ["--exact", name, "--show-output"];
    let listed = Command::new(env::current_exe().unwrap()).args(args).arg("--list").output().unwrap();
    assert!(listed.stdout.starts_with(format!("{name}: test").as_bytes()), "there is no test {name}");
    args.map(str::to_owned)
}

/// Fails unless this is the output of a test program in which one test has passed. Makes it part of our own output.
#[expect(clippy::print_stdout, reason = "cargo shows it if the test fails")]
pub fn assert_passed(ran: &std::process::Output) {
    let (out, err) = (String::from_utf8_lossy(&ran.stdout), String::from_utf8_lossy(&ran.stderr));
    println!("{out}{err}");
    assert!(ran.status.success() && out.contains("ok. 1 passed"), "it has not passed: {}", ran.status);
}
