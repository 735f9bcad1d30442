//! Prepares translated IR for AddressSanitizer, which clang applies only to marked functions.

use super::syntax::Module;

pub fn sanitize_addresses(text: &str) -> String {
    let mut module = Module::parse(text);
    for function in &mut module.functions {
        function.header = function.header.replacen(" noredzone", " noredzone sanitize_address", 1);
    }
    module.to_string()
}
