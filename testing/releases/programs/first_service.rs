use super::greeter;

use greeter::pb::{GreetRequest, greeter_client::GreeterClient};
use tokio::sync::oneshot;
use tonic::Code;

#[tokio::test]
async fn greets_by_name() {
    let node = greeter::node("test").bind("127.0.0.1:0").await.unwrap();
    let handle = node.handle();
    let (stop, stopped) = oneshot::channel::<()>();
    let client = async {
        handle.ready().await;
        let address = format!("http://{}", handle.local_addr());
        let mut client = GreeterClient::connect(address).await.unwrap();
        let reply = client.greet(GreetRequest { name: "Ada".into() }).await.unwrap();
        assert_eq!(reply.into_inner().text, "Hello, Ada!");
        let refused = client.greet(GreetRequest::default()).await.unwrap_err();
        assert_eq!(refused.code(), Code::InvalidArgument);
        stop.send(()).unwrap();
    };
    let (ended, ()) = tokio::join!(node.run_until(async { _ = stopped.await }), client);
    ended.unwrap();
}
