//! Fuzzing only: handles whatever other nodes send in control calls.

use rookery_proto::control as wire;

use super::grpc;

/// Notices to connections. Those that are valid must survive encoding.
///
/// # Errors
/// A notice changed.
pub fn notices(request: wire::NotifyRequest) -> Result<(), String> {
    for notice in request.notices {
        let Ok(notice) = grpc::notice_from_wire(notice) else { continue };
        let again = grpc::notice_from_wire(grpc::notice_to_wire(&notice)).ok();
        same(&Some(notice), &again)?;
    }
    Ok(())
}

fn same<T: PartialEq + std::fmt::Debug>(one: &T, other: &T) -> Result<(), String> {
    if one == other { Ok(()) } else { Err(format!("{one:?} became {other:?}")) }
}
