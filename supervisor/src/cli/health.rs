//! `health`: checks a server over `grpc.health.v1`, for example as the probe of a container. Prints one word.

use serde_json::json;
use tonic::Code;
use tonic_health::pb::{
    HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient,
};

use crate::{
    cli::args::HealthArgs,
    operator::{
        exit::{Exit, Failure},
        session::Session,
    },
};

/// Runs `health`. Exit codes: 0 serving, 1 not serving, 4 unknown service, 5 unreachable, 124 no answer in
/// time.
///
/// # Errors
/// Fails if the server does not answer, or does not know the service.
pub(crate) async fn run(session: &Session, args: &HealthArgs) -> Result<Exit, Failure> {
    let address = args.address.as_deref().map(|text| session.address(text)).transpose()?;
    let address = address.as_deref().unwrap_or(&session.supervisor);
    let mut client = HealthClient::new(session.channel(address).await?);
    let request = session.request(HealthCheckRequest { service: args.service.clone() });
    let checked = session.answer(address, async {
        client.check(request).await.map_err(|status| match status.code() {
            Code::Unimplemented => tonic::Status::unimplemented(format!("{address} has no health service")),
            _ => status,
        })
    });
    let status = checked.await?.status();
    let (word, exit) = match status {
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
        }))?;
    } else {
        session.out.line(word)?;
    }
    Ok(exit)
}
