//! `health`: checks a server over `grpc.health.v1`, for example as the probe of a container. Prints one word,
//! and on stderr why a daemon is not serving.

use serde_json::json;
use tonic::Code;
use tonic_health::pb::{
    HealthCheckRequest, HealthCheckResponse, health_check_response::ServingStatus,
    health_client::HealthClient,
};
use wardkeep_console::operator::{
    exit::{Exit, Failure},
    session::Session,
};
use wardkeep_proto::{headers::HEALTH_REASON, text::clean};
use wardkeep_server::accepting_compressed;

use crate::cli::args::HealthArgs;

/// Runs `health`. Exit codes: 0 serving, 1 not serving, 4 unknown service, 5 unreachable, 124 no answer in
/// time.
///
/// # Errors
/// Fails if the server does not answer, or does not know the service.
pub(crate) async fn run(session: &Session, args: &HealthArgs) -> Result<Exit, Failure> {
    let address = args.address.as_deref().map(|text| session.address(text)).transpose()?;
    let address = address.as_deref().unwrap_or(&session.supervisor);
    let mut client = accepting_compressed!(HealthClient::new(session.channel(address).await?));
    let request = session.request(HealthCheckRequest { service: args.service.clone() });
    let checked = session.answer(address, async {
        let with_reason = |reply: tonic::Response<_>| {
            let reason = reply.metadata().get_bin(HEALTH_REASON).and_then(|text| text.to_bytes().ok());
            reply.map(|status| (status, reason.map(|text| String::from_utf8_lossy(&text).into_owned())))
        };
        client.check(request).await.map(with_reason).map_err(|status| match status.code() {
            Code::Unimplemented => tonic::Status::unimplemented(format!("{address} has no health service")),
            _ => status,
        })
    });
    let (answer, reason): (HealthCheckResponse, _) = checked.await?;
    let (word, exit) = match answer.status() {
        ServingStatus::Serving => ("serving", Exit::Ok),
        ServingStatus::NotServing => ("not serving", Exit::Failed),
        ServingStatus::Unknown | ServingStatus::ServiceUnknown => ("unknown", Exit::Failed),
    };
    if session.out.format.is_json() {
        session.out.json(&json!({
            "schema": "wardkeep.health/v1",
            "address": address,
            "service": args.service,
            "status": word.replace(' ', "_"),
            "reason": reason,
        }))?;
    } else {
        session.out.line(word)?;
        reason.inspect(|reason| session.out.note(&clean(reason)));
    }
    Ok(exit)
}
