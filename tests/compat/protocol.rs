//! Every gRPC method, field and enum value of the last release keeps its name, number and type.

use prost::Message as _;
use prost_types::field_descriptor_proto::Label;
use prost_types::{DescriptorProto, EnumDescriptorProto, FileDescriptorSet};

use crate::baseline;
use crate::release::{CURRENT, LAST, Release};

#[test]
fn released_methods_fields_and_enum_values_are_unchanged() {
    baseline::assert_kept("protocol.txt", || inventory(LAST), &inventory(CURRENT));
}

/// One sorted line for each definition in the descriptors of a release.
fn inventory(release: Release) -> String {
    let file = tempfile::NamedTempFile::new().unwrap();
    release.service(&["descriptors", file.path().to_str().unwrap()]);
    let descriptors = FileDescriptorSet::decode(&*std::fs::read(file.path()).unwrap()).unwrap();

    let mut lines = Vec::new();
    for file in &descriptors.file {
        add_types(file.package(), &file.message_type, &file.enum_type, &mut lines);
        for service in &file.service {
            for method in &service.method {
                let name = [file.package(), service.name(), method.name()].join(".");
                let input = if method.client_streaming() { "stream " } else { "" };
                let output = if method.server_streaming() { "stream " } else { "" };
                let (request, response) = (method.input_type(), method.output_type());
                lines.push(format!("{name} {input}{request} -> {output}{response}"));
            }
        }
    }
    lines.sort();
    lines.join("\n")
}

fn add_types(
    scope: &str,
    messages: &[DescriptorProto],
    enums: &[EnumDescriptorProto],
    lines: &mut Vec<String>,
) {
    for message in messages {
        let scope = format!("{scope}.{}", message.name());
        for field in &message.field {
            let label = if field.label() == Label::Repeated { "repeated " } else { "" };
            let kind = field.type_name.as_deref().unwrap_or(field.r#type().as_str_name());
            lines.push(format!("{scope}.{} = {} {label}{kind}", field.name(), field.number()));
        }
        add_types(&scope, &message.nested_type, &message.enum_type, lines);
    }

    for kind in enums {
        for value in &kind.value {
            lines.push(format!("{scope}.{}.{} = {}", kind.name(), value.name(), value.number()));
        }
    }
}
