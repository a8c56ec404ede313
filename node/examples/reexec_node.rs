//! A node that can restart in place. It prints its address. `$SUPERVISOR` has the address of its supervisor.
#![allow(clippy::print_stdout)]

use wardkeep_node::{Node, Ward, shutdown_signal};

#[tokio::main]
async fn main() -> Result<(), wardkeep_proto::Error> {
    let supervisor = std::env::var("SUPERVISOR").unwrap_or_default();
    let node = Node::builder("phoenix").supervisor(supervisor).restartable().check_flag("--check");
    let node = node.ward(Ward::task("idle", |context| async move {
        context.cancelled().await;
        Ok(())
    }));
    if std::env::args().any(|argument| argument == "--check") {
        return node.check("127.0.0.1:0").await;
    }
    let node = node.bind("127.0.0.1:0").await?;
    println!("{}", node.local_addr());
    node.run_until(shutdown_signal()).await
}
