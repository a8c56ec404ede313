//! Returns free memory to the system. glibc keeps the memory of closed connections, and allocates more for
//! the next ones.

/// Returns free memory to the system, as far as the allocator can. This may take a while.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
pub fn trim() {
    #[allow(
        unsafe_code,
        reason = "the declaration is that of malloc_trim(3), which any thread may call at any time"
    )]
    mod glibc {
        unsafe extern "C" {
            pub(crate) safe fn malloc_trim(pad: usize) -> std::ffi::c_int;
        }
    }
    glibc::malloc_trim(0);
}

/// Other allocators do this on their own.
#[cfg(not(all(target_os = "linux", target_env = "gnu")))]
pub fn trim() {}
