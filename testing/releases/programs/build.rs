//! Compiles each `RELEASE/proto/NAME.proto`. The code and the descriptors (`NAME.bin`) go to `OUT_DIR/RELEASE/`.

use std::{env, error::Error, fs, path::Path};

use protox::prost::Message as _;

fn main() -> Result<(), Box<dyn Error>> {
    // A new release adds a line to this file.
    println!("cargo:rerun-if-changed=main.rs");
    for release in fs::read_dir(".")? {
        let release = release?.file_name();
        let protos = Path::new(&release).join("proto");
        if !protos.is_dir() {
            continue;
        }
        println!("cargo:rerun-if-changed={}", protos.display());
        let out = Path::new(&env::var("OUT_DIR")?).join(&release);
        fs::create_dir_all(&out)?;
        for file in fs::read_dir(&protos)? {
            let file = file?.file_name();
            let descriptors = protox::compile([&file], [&protos])?;
            fs::write(out.join(&file).with_extension("bin"), descriptors.encode_to_vec())?;
            tonic_prost_build::configure().out_dir(&out).compile_fds(descriptors)?;
        }
    }
    Ok(())
}
