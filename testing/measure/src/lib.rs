//! Code that the benchmarks (`bench/`, outside of the workspace) and CI share: the results of a group of
//! measurements, the page that is written from them, instruction counts, and the rig that compares proxies. It depends
//! on none of the libraries that the benchmarks compare.
#![forbid(unsafe_code)]

pub mod counts;
pub mod days;
pub mod markers;
pub mod page;
pub mod proxies;
mod readme;
pub mod report;
mod summary;
