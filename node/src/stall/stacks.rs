//! Takes the stack of another thread, and the stacks at which a future waits.
//!
//! Both need `unsafe`. A thread can only be made to look at its own stack by a signal handler. A waker that notices being
//! cloned needs a table of raw functions. Neither is used before a ward has stalled.
#![allow(unsafe_code)]

use std::{
    mem::{ManuallyDrop, MaybeUninit},
    ptr,
    sync::atomic::{AtomicI32, AtomicUsize, Ordering::SeqCst},
    task::{Context, RawWaker, RawWakerVTable, Waker},
    time::Duration,
};

use nix::{
    errno::Errno,
    libc,
    sys::signal::{SaFlags, SigAction, SigHandler, SigSet, Signal, sigaction},
    unistd::{getpid, gettid},
};
use tokio::time::Instant;
use wardkeep_proto::{error::Frames, sync::Mutex};

const MAX_FRAMES: usize = 64;

/// Programs hardly use it, and it does nothing if it arrives without a handler.
const SIGNAL: Signal = Signal::SIGURG;

/// The thread that has to write its stack to [`STACK`], or one of the values below.
static STATE: AtomicI32 = AtomicI32::new(IDLE);
const IDLE: i32 = 0;
const WRITING: i32 = -1;
const WRITTEN: i32 = -2;

static STACK: [AtomicUsize; MAX_FRAMES] = [const { AtomicUsize::new(0) }; MAX_FRAMES];

/// The return addresses of this thread, followed by zeros. It does not allocate.
fn addresses() -> [usize; MAX_FRAMES] {
    let mut addresses = [0; MAX_FRAMES];
    let mut free = addresses.iter_mut();
    // SAFETY: only Windows' dbghelp needs synchronization. The unwinder on Linux can be used by many threads.
    unsafe {
        backtrace::trace_unsynchronized(|frame| free.next().map(|it| *it = frame.ip().addr()).is_some())
    };
    addresses
}

/// The stack of the thread with this ID, unless it has become 0. `None` if the thread does not answer in time, or if the program uses the signal
/// itself. Blocks.
pub(super) fn of_thread(thread: &AtomicI32, deadline: Instant) -> Option<Frames> {
    static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
    let _turn = ONE_AT_A_TIME.lock();
    // A thread that waits for a disk does not answer. That must leave time for others.
    let (thread, deadline) = (thread.load(SeqCst), deadline.min(Instant::now() + Duration::from_millis(40)));
    if Instant::now() >= deadline || thread == 0 || STATE.load(SeqCst) == WRITING || !install_handler() {
        return None;
    }
    STATE.store(thread, SeqCst);
    // SAFETY: no memory is passed. If the thread has ended, the call fails.
    unsafe { libc::syscall(libc::SYS_tgkill, getpid().as_raw(), thread, SIGNAL as i32) };
    while STATE.load(SeqCst) != WRITTEN && Instant::now() < deadline {
        std::thread::sleep(Duration::from_micros(200));
    }
    let has_answered = STATE.compare_exchange(thread, IDLE, SeqCst, SeqCst) == Err(WRITTEN);
    has_answered.then(|| Frames::of(STACK.iter().map(|address| address.load(SeqCst))))
}

/// Returns false if the signal has another handler.
fn install_handler() -> bool {
    let mut present = MaybeUninit::<libc::sigaction>::zeroed();
    // SAFETY: without a new action, the call only writes to `present`, for which zeros are valid, too.
    let present = unsafe {
        libc::sigaction(SIGNAL as i32, ptr::null(), present.as_mut_ptr());
        present.assume_init().sa_sigaction
    };
    if present != libc::SIG_DFL {
        return present == (write_stack as *const ()).addr();
    }
    // The unwinder may allocate when it is first used, which must not happen in the handler.
    addresses();
    let action = SigAction::new(SigHandler::Handler(write_stack), SaFlags::SA_RESTART, SigSet::empty());
    // SAFETY: the handler uses only atomics and the unwinder, as sampling profilers do. With glibc 2.35 and GCC 12 the
    // unwinder takes no lock. Older ones and static builds do, so a thread that is interrupted within the unwinder itself may
    // hang. Only threads that have been blocking a stalled ward get the signal.
    unsafe { sigaction(SIGNAL, &action) }.is_ok()
}

extern "C" fn write_stack(_: libc::c_int) {
    if STATE.compare_exchange(gettid().as_raw(), WRITING, SeqCst, SeqCst).is_ok() {
        let errno = Errno::last_raw();
        STACK.iter().zip(addresses()).for_each(|(place, address)| place.store(address, SeqCst));
        STATE.store(WRITTEN, SeqCst);
        Errno::set_raw(errno);
    }
}

/// Polls a future, and calls `note` with the stack of each place where it waits.
///
/// Whatever waits has to keep a clone of the waker, unless it has that waker already. So the poll gets a new one, whose
/// clones are those of `real`.
pub(super) fn of_waits<T>(
    real: &Waker,
    note: &(dyn Fn(Frames) + Sync),
    poll: impl FnOnce(&mut Context<'_>) -> T,
) -> T {
    type Data<'a> = (&'a Waker, &'a (dyn Fn(Frames) + Sync));
    static TABLE: RawWakerVTable = RawWakerVTable::new(clone, wake, wake, drop);
    unsafe fn clone(data: *const ()) -> RawWaker {
        // SAFETY: see below.
        let (real, note) = unsafe { *data.cast::<Data<'_>>() };
        note(Frames::of(addresses()));
        let clone = ManuallyDrop::new(real.clone());
        RawWaker::new(clone.data(), clone.vtable())
    }
    unsafe fn wake(data: *const ()) {
        // SAFETY: see below.
        unsafe { *data.cast::<Data<'_>>() }.0.wake_by_ref();
    }
    let data: Data<'_> = (real, note);
    // SAFETY: this is the only waker with this table and `data`, because its clones are real ones. It is only lent, so
    // `data` outlives each use. `data` is `Sync`.
    let waker = unsafe { Waker::new((&raw const data).cast(), &TABLE) };
    poll(&mut Context::from_waker(&waker))
}
