//! Fleets with TLS: joining, roles, renewal, bad certificates, and peers that know nothing of wardkeep.

mod abuse;
mod bad_input;
mod renewal;
mod roles;
mod strangers;
mod support;
mod trial;
mod way_out;
