//! Returns free memory to the system. glibc keeps the memory of closed connections, and allocates more for
//! the next ones.

/// Returns free memory to the system, as far as the allocator can. This may take a while. Only glibc needs it: other
/// allocators do this on their own.
#[allow(unsafe_code)]
pub fn trim() {
    // SAFETY: any thread may call malloc_trim(3) at any time.
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    unsafe {
        libc::malloc_trim(0);
    }
}
