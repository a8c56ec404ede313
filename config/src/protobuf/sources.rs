//! Compiles the user's `.proto` files, without `protoc`.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use protox::{
    Compiler,
    file::{
        ChainFileResolver, DescriptorSetFileResolver, File, FileResolver, GoogleFileResolver,
        IncludeFileResolver,
    },
};
use wardkeep_node::Describe;

/// `google/api`, `google/rpc` and `google/type` of googleapis. `googleapis/README.md` says how it is made.
const GOOGLEAPIS: &[u8] = include_bytes!("googleapis/common.binpb");

/// Files with services, and the folders in which their imports are.
#[derive(Clone, Debug)]
pub struct ProtoFiles {
    pub files: Vec<PathBuf>,
    pub import_paths: Vec<PathBuf>,
}

impl ProtoFiles {
    /// Imports are looked for in the folders that the user has named, then in `dir`, then beside each file.
    fn roots(&self, dir: &Path, files: &[PathBuf]) -> Result<Vec<PathBuf>, String> {
        let named = self.import_paths.iter().map(|path| real(&dir.join(path)));
        let mut roots = named.chain([real(&dir.join("."))]).collect::<Result<Vec<_>, _>>()?;
        roots.extend(files.iter().filter_map(|file| Some(file.parent()?.to_owned())));
        Ok(roots)
    }
}

/// Reads the files in a folder, however they were saved.
struct Folder(PathBuf);

impl FileResolver for Folder {
    fn resolve_path(&self, path: &Path) -> Option<String> {
        IncludeFileResolver::new(self.0.clone()).resolve_path(path)
    }

    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        let path = self.0.join(name);
        if !path.is_file() {
            return Err(protox::Error::file_not_found(name));
        }
        File::from_source(name, &crate::input::file(&path).map_err(protox::Error::new)?)
    }
}

fn real(path: &Path) -> Result<PathBuf, String> {
    path.canonicalize().map_err(|error| format!("cannot read {}: {error}", path.display()))
}

fn compile(files: &[PathBuf], roots: &[PathBuf]) -> Result<(Vec<u8>, BTreeSet<String>), protox::Error> {
    let mut resolver = ChainFileResolver::new();
    roots.iter().for_each(|root| resolver.add(Folder(root.clone())));
    resolver.add(GoogleFileResolver::new());
    DescriptorSetFileResolver::decode(GOOGLEAPIS).into_iter().for_each(|common| resolver.add(common));
    let mut compiler = Compiler::with_file_resolver(resolver);
    compiler.include_imports(true).open_files(files)?;
    let pool = compiler.descriptor_pool();
    let named = compiler
        .files()
        .filter(|file| !file.is_import())
        .filter_map(|file| pool.get_file_by_name(file.name()));
    let services = named.flat_map(|file| Vec::from_iter(file.services().map(|it| it.full_name().to_owned())));
    Ok((compiler.encode_file_descriptor_set(), services.collect()))
}

impl Describe for ProtoFiles {
    fn describe(&self, dir: &Path) -> Result<(Vec<u8>, BTreeSet<String>), String> {
        let files = self.files.iter().map(|file| real(&dir.join(file))).collect::<Result<Vec<_>, _>>()?;
        let mut roots = self.roots(dir, &files)?;
        // Files that import each other by their bare names must be known by those.
        let compiled = compile(&files, &roots).or_else(|first| {
            roots[self.import_paths.len()..].rotate_left(1);
            compile(&files, &roots).map_err(|_| first)
        });
        match compiled {
            Ok((_, services)) if services.is_empty() => {
                Err(format!("{} has no service; name the file that has it", self.files[0].display()))
            }
            Ok(described) => Ok(described),
            Err(error) if error.is_file_not_found() => {
                Err(format!("{error:?}; name its folder with `proto_path`, or with --proto-path"))
            }
            Err(error) => Err(format!("{error:?}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    const SHOP: &str = "syntax = 'proto3'; package shop; import 'item.proto'; import 'google/api/annotations.proto';
        import 'google/type/money.proto'; import 'google/protobuf/empty.proto';
        service Cart { rpc Get(Item) returns (google.type.Money) { option (google.api.http).get = '/cart'; } }";
    const ITEM: &str = "syntax = 'proto3'; package shop; message Item {} service Other {}";

    fn described(written: &[(&str, &str)], files: &[&str], paths: &[&str]) -> Result<Vec<String>, String> {
        let dir = tempfile::tempdir().unwrap();
        for (name, text) in written {
            fs::create_dir_all(dir.path().join(name).parent().unwrap()).unwrap();
            fs::write(dir.path().join(name), text).unwrap();
        }
        let paths_of = |names: &[&str]| names.iter().map(PathBuf::from).collect();
        let source = ProtoFiles { files: paths_of(files), import_paths: paths_of(paths) };
        source.describe(dir.path()).map(|(_, services)| Vec::from_iter(services))
    }

    #[test]
    fn imports_are_found_beside_the_file_in_named_folders_and_in_googleapis() {
        let beside = [("api/shop.proto", SHOP), ("api/item.proto", ITEM)];
        assert_eq!(described(&beside, &["api/shop.proto"], &[]).unwrap(), ["shop.Cart"]);
        let both = described(&beside, &["api/shop.proto", "api/item.proto"], &[]);
        assert_eq!(both.unwrap(), ["shop.Cart", "shop.Other"]);
        let apart =
            [("shop.proto", &*format!("\u{feff}{}", SHOP.replace('\n', "\r\n"))), ("lib/item.proto", ITEM)];
        assert_eq!(described(&apart, &["shop.proto"], &["lib"]).unwrap(), ["shop.Cart"]);
        let missing = described(&apart, &["shop.proto"], &[]).unwrap_err();
        assert!(missing.contains("item.proto") && missing.contains("--proto-path"), "{missing}");
    }

    #[test]
    fn an_error_is_one_line_with_its_place() {
        let wrong =
            described(&[("a.proto", "syntax = 'proto3';\nmesage A {}")], &["a.proto"], &[]).unwrap_err();
        assert!(wrong.starts_with("a.proto:2:1: ") && !wrong.contains('\n'), "{wrong}");
        assert!(described(&[], &["a.proto"], &[]).unwrap_err().starts_with("cannot read "));
    }
}
