//! Compiles the `.proto` files with protox: no protoc is needed on the machine.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::{env, fs};

use prost::Message as _;
use tonic_prost_build::FileDescriptorSet;

fn main() -> Result<(), Box<dyn Error>> {
    let mut files = Vec::new();
    find(Path::new("tenure"), &mut files)?;
    files.sort();
    println!("cargo::rerun-if-changed=tenure");
    let descriptors = protox::compile(&files, ["."])?;
    let out = PathBuf::from(env::var("OUT_DIR")?);
    // Reflection serves this set; the code generator does not write it.
    fs::write(out.join("descriptors.bin"), descriptors.encode_to_vec())?;
    fs::write(out.join("rpc.rs"), rpcs(&descriptors))?;
    tonic_prost_build::configure()
        .bytes(".tenure.raft.v1")
        // prost omits these for a message with a list of messages.
        .message_attribute(".tenure.v1.WorkReport", "#[derive(Eq, Hash)]")
        .compile_fds(descriptors)?;
    Ok(())
}

/// An enum of all calls of the public protocol: who matches on it does not compile until a new call is in its table.
fn rpcs(descriptors: &FileDescriptorSet) -> String {
    let (mut variants, mut all) = (String::new(), String::new());
    let (mut names, mut paths) = (String::new(), String::new());
    let files = descriptors.file.iter().filter(|file| file.package() == "tenure.v1");
    for service in files.flat_map(|file| &file.service) {
        for method in &service.method {
            let (service, method) = (service.name(), method.name());
            let variant = format!("{service}{method}");
            variants += &format!("/// `{service}.{method}`.\n{variant},\n");
            all += &format!("Self::{variant},");
            names += &format!("Self::{variant} => \"{service}.{method}\",");
            paths += &format!("\"/tenure.v1.{service}/{method}\" => Some(Self::{variant}),");
        }
    }
    format!(
        "/// Every call of the public protocol.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Rpc {{ {variants} }}
        impl Rpc {{
            /// All of them.
            pub const ALL: &[Self] = &[{all}];
            /// Service and method, with a dot between them.
            #[must_use]
            pub const fn name(self) -> &'static str {{ match self {{ {names} }} }}
            /// The call at the path of an HTTP request.
            #[must_use]
            pub fn from_path(path: &str) -> Option<Self> {{ match path {{ {paths} _ => None }} }}
        }}"
    )
}

fn find(folder: &Path, files: &mut Vec<PathBuf>) -> Result<(), Box<dyn Error>> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            find(&path, files)?;
        } else if path.extension().is_some_and(|extension| extension == "proto") {
            files.push(path);
        }
    }
    Ok(())
}
