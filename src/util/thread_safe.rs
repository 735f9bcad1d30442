//! Lets the compiler prove only once that a large struct is `Send` and `Sync`.
//!
//! For each future that holds a struct, the compiler otherwise visits every type that the struct
//! can reach. With the handles of a whole node, that takes most of the time of type checking.

/// Defines a struct that implements `Send` and `Sync` explicitly. It does not compile unless all
/// fields implement both. rustfmt does not format the definition.
#[macro_export]
macro_rules! thread_safe {
    (
        $(#[$attribute:meta])*
        $visibility:vis struct $name:ident {
            $($(#[$field_attribute:meta])* $field_visibility:vis $field:ident: $type:ty,)*
        }
    ) => {
        $(#[$attribute])*
        $visibility struct $name {
            $($(#[$field_attribute])* $field_visibility $field: $type,)*
        }

        // The pattern is exhaustive, so this checks the struct that the name really refers to.
        const _: fn(&$name) = |$name { $($field),* }| {
            fn require<T: ::core::marker::Send + ::core::marker::Sync>(_: &T) {}
            $(require($field);)*
        };

        // SAFETY: The struct has no generic parameters, and the constant above requires that each
        // field is `Send`. That is the condition under which the compiler implements the trait.
        unsafe impl ::core::marker::Send for $name {}
        // SAFETY: The constant also requires that each field is `Sync`.
        unsafe impl ::core::marker::Sync for $name {}
    };
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::path::Path;
    use std::process::{Command, Stdio};

    /// Returns the compiler's errors for a struct whose second field has this type.
    fn errors_with(field_type: &str) -> String {
        let usage = format!("thread_safe! {{ pub struct Two {{ a: u8, b: {field_type}, }} }}");
        let source = format!("{}\n{usage}", include_str!("thread_safe.rs"));
        let mut rustc = Command::new(Path::new(env!("CARGO")).with_file_name("rustc"))
            .args(["--edition=2024", "--crate-type=lib", "--emit=mir=-", "-Awarnings", "-"])
            .current_dir(std::env::temp_dir())
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        rustc.stdin.take().unwrap().write_all(source.as_bytes()).unwrap();
        String::from_utf8(rustc.wait_with_output().unwrap().stderr).unwrap()
    }

    #[test]
    fn every_field_must_be_send_and_sync() {
        assert_eq!(errors_with("std::sync::Arc<u8>"), "");
        assert!(errors_with("std::sync::MutexGuard<'static, u8>").contains("cannot be sent"));
        assert!(errors_with("std::cell::Cell<u8>").contains("cannot be shared"));
    }
}
