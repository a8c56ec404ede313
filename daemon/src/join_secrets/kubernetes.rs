//! Reads and writes the key `token` of a Secret, with the service account of this pod.
//!
//! These two requests are all that we ask of Kubernetes. A client library with its types would add minutes to each build.

use std::{env, error::Error, time::Duration};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::Bytes;
use http::{Method, Request, header};
use http_body_util::{BodyExt as _, Limited};
use serde_json::{Value, json};
use tokio::{net::TcpStream, time::timeout};
use wardkeep_proto::tls::ClientTls as _;
use wardkeep_tls::MemberTls;
use wardkeep_transport::upstream::send_single;

/// Where the kubelet mounts the service account.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

const TIMEOUT: Duration = Duration::from_secs(5);

/// A Secret has at most 1 MiB, and a third more in base64.
const MOST_BYTES: usize = 2 << 20;

/// The token in a Secret. It is empty if there is none.
pub(super) async fn read_token(namespace: &str, name: &str) -> Result<String, String> {
    let secret = ask(Method::GET, namespace, name, String::new()).await?;
    let token =
        BASE64_STANDARD.decode(secret["data"]["token"].as_str().unwrap_or_default()).unwrap_or_default();
    Ok(String::from_utf8_lossy(&token).into_owned())
}

/// Replaces the token in a Secret, and leaves the rest of it.
pub(super) async fn write_token(namespace: &str, name: &str, token: &str) -> Result<(), String> {
    let patch = json!({ "data": { "token": BASE64_STANDARD.encode(token) } });
    ask(Method::PATCH, namespace, name, patch.to_string()).await.map(drop)
}

async fn ask(method: Method, namespace: &str, name: &str, body: String) -> Result<Value, String> {
    let path = format!("/api/v1/namespaces/{namespace}/secrets/{name}");
    match timeout(TIMEOUT, send(method, path, body)).await {
        Ok(reply) => reply.map_err(|why| why.to_string()),
        Err(_) => Err("the API server does not answer".to_owned()),
    }
}

async fn send(method: Method, path: String, body: String) -> Result<Value, Box<dyn Error + Send + Sync>> {
    let (Ok(host), Ok(port)) = (env::var("KUBERNETES_SERVICE_HOST"), env::var("KUBERNETES_SERVICE_PORT"))
    else {
        return Err("this supervisor does not run in a pod".into());
    };
    // The kubelet renews it.
    let account = tokio::fs::read_to_string(format!("{ACCOUNT}/token")).await;
    let account = account.map_err(|why| format!("{ACCOUNT}/token: {why}; mount the service account"))?;
    let request = Request::builder()
        .method(method)
        .uri(path)
        .header(header::HOST, "kubernetes.default.svc")
        .header(header::AUTHORIZATION, format!("Bearer {}", account.trim()))
        .header(header::CONTENT_TYPE, "application/merge-patch+json")
        .body(Bytes::from(body))?;

    let tls = MemberTls::default().authority(format!("{ACCOUNT}/ca.crt")).for_http1();
    let stream = TcpStream::connect((host.as_str(), port.parse::<u16>()?)).await?;
    let stream = tls.connect(Box::new(stream), &host).await?;
    let (head, body) = send_single(stream, request).await?.into_parts();
    let body = Limited::new(body, MOST_BYTES).collect().await?.to_bytes();
    let reply: Value = serde_json::from_slice(&body).unwrap_or_default();
    if !head.status.is_success() {
        let why = reply["message"].as_str().unwrap_or(head.status.as_str());
        return Err(format!("{why}; create the Secret, and let the service account get and patch it").into());
    }
    Ok(reply)
}
