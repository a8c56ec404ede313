//! The examples in the documentation work.

use wardkeep::config::{NodeFile, SupervisorFile, proxy::ProxyFile};

#[tokio::test]
async fn the_example_of_process_wards_is_a_valid_node() {
    let text =
        std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/guides/wards.md")).unwrap();
    let example = text.split("```toml\n").nth(1).unwrap().split("```").next().unwrap();
    let file: NodeFile = toml::from_str(example).unwrap();
    assert_eq!(file.ward.len(), 2);
    let mut node = wardkeep_node::Node::builder("n");
    for ward in &file.ward {
        node = node.ward(ward.ward().unwrap());
    }
    drop(node.bind("127.0.0.1:0").await.unwrap());
}

#[test]
fn the_example_of_nodes_to_launch_is_valid() {
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/configuration.md");
    let text = std::fs::read_to_string(file).unwrap();
    let example = text.split("```toml\n").nth(1).unwrap().split("```").next().unwrap();
    let file: SupervisorFile = toml::from_str(example).unwrap();
    let words: Vec<_> = file.launches().unwrap().iter().map(|launch| launch.how.word()).collect();
    assert_eq!(words, ["process", "command", "docker"]);
}

#[test]
fn the_examples_of_a_program_that_serves_and_of_a_proxy_are_valid() {
    let example = |guide: &str| {
        let text = std::fs::read_to_string(format!("{}/../docs/guides/{guide}", env!("CARGO_MANIFEST_DIR")))
            .unwrap();
        text.split("```toml\n").nth(1).unwrap().split("```").next().unwrap().to_owned()
    };
    toml::from_str::<NodeFile>(&example("serving.md")).unwrap().ward[0].ward().unwrap();
    toml::from_str::<ProxyFile>(&example("proxy.md")).unwrap().channel().unwrap().into_layer().unwrap();
}

#[test]
fn the_example_of_a_queue_is_valid() {
    let text =
        std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/guides/jobs.md")).unwrap();
    let example = text.split("```toml\n").nth(1).unwrap().split("```").next().unwrap();
    let queues = toml::from_str::<SupervisorFile>(example).unwrap().configuration(&[]).unwrap().limits.queues;
    assert_eq!(queues[0].tries, Some(5));
}
