//! Compiles the service definitions without protoc: a pure Rust compiler makes the descriptors.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    #[cfg(feature = "rpc")]
    rpc::compile()?;
    Ok(())
}

#[cfg(feature = "rpc")]
mod rpc {
    use std::path::PathBuf;

    const FILES: [&str; 19] = [
        "common",
        "raft",
        "metadata",
        "lifecycle",
        "replication",
        "transactions",
        "audit",
        "data",
        "groups",
        "txn",
        "admin",
        "diagnosis",
        "recovery",
        "cuts",
        "link",
        "links",
        "archive",
        "backup",
        "archivist",
    ];

    pub(crate) fn compile() -> Result<(), Box<dyn std::error::Error>> {
        let paths: Vec<String> = FILES.iter().map(|f| format!("proto/{f}.proto")).collect();
        for path in &paths {
            println!("cargo:rerun-if-changed={path}");
        }
        let descriptors = protox::compile(&paths, ["proto"])?;
        let out = PathBuf::from(std::env::var("OUT_DIR")?);
        std::fs::write(out.join("descriptors.bin"), prost::Message::encode_to_vec(&descriptors))?;
        std::fs::write(out.join("admin_commands.rs"), admin_commands(&descriptors))?;
        std::fs::write(out.join("methods.rs"), methods(&descriptors))?;
        // `bytes` fields become bytes::Bytes: no copy out of the receive buffer.
        // Credentials are shown without their keys.
        let secrets = ["seawall.admin.v1.Credential"];
        tonic_prost_build::configure().bytes(".").skip_debug(secrets).compile_fds(descriptors)?;
        Ok(())
    }

    /// A list of all methods, for the table of permissions.
    fn methods(descriptors: &prost_types::FileDescriptorSet) -> String {
        let of_file = |file: &prost_types::FileDescriptorProto| {
            let package = file.package();
            let short = package.split('.').nth(1).unwrap_or_default();
            let methods = file.service.iter().flat_map(|service| service.method.iter().map(move |m| (service, m)));
            let line =
                |(service, method): (&prost_types::ServiceDescriptorProto, &prost_types::MethodDescriptorProto)| {
                    let (service, method) = (service.name(), method.name());
                    format!("(\"/{package}.{service}/{method}\", \"{short}.{method}\"), ")
                };
            methods.map(line).collect::<String>()
        };
        format!("&[{}]", descriptors.file.iter().map(of_file).collect::<String>())
    }

    /// A macro that passes every admin command to another macro: the fields of `CommandRequest.command` in `admin.proto`.
    fn admin_commands(descriptors: &prost_types::FileDescriptorSet) -> String {
        let messages = descriptors.file.iter().flat_map(|file| &file.message_type);
        let fields = messages.filter(|message| message.name() == "CommandRequest").flat_map(|message| &message.field);
        let names = fields.filter_map(|field| field.type_name().rsplit('.').next()?.strip_suffix("Request"));
        let list: String = names.map(|name| format!("{name}({name}Request) -> {name}Response; ")).collect();
        format!(
            "/// Calls the macro `then` with every admin command, as `Name(NameRequest) -> NameResponse;`.\n\
             #[macro_export]\n\
             macro_rules! admin_commands {{ ($then:ident) => {{ $then! {{ {list}}} }}; }}\n"
        )
    }
}
