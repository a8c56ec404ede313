//! The part of a supervisor's file that its nodes get.

use wardkeep_proto::v1::CallLimits;

pub(crate) fn for_nodes(limits: CallLimits) -> CallLimits {
    let scheduled_wards =
        limits.schedules.iter().map(|it| it.ward.clone()).filter(|it| !it.is_empty()).collect();
    CallLimits { schedules: Vec::new(), scheduled_wards, ..limits }
}
