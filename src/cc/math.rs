//! Decides whether mathematical functions must set `errno`, and warns about those that cannot give
//! the results that they have on Linux.

use std::ffi::OsString;
use std::path::Path;

use super::flags::BuildContext;
use super::objects::SymbolResolution;

/// The `long double` functions that an unmodified wasi-libc computes in double precision or
/// wrongly, and those that depend on them.
const INACCURATE_LONG_DOUBLE: &str = "acoshl asinhl atanhl coshl erfcl erfl exp10l expl expm1l \
    lgammal lgammal_r log10l log1pl log2l logl pow10l powl remainderl remquol sinhl tanhl tgammal \
    cacoshl cacosl casinhl casinl catanhl catanl ccoshl ccosl cexpl clogl cpowl csinhl csinl \
    ctanhl ctanl";
/// Its other functions that are wrong for some arguments.
const INACCURATE_OTHERS: &str = "acosh j0f j1f jnf lgamma lgamma_r lgammaf lgammaf_r y0f y1f ynf";

/// Symbols that reveal a difference from Linux with any toolchain.
const LIMITATIONS: [(&str, &str); 3] = [
    (
        "fetestexcept",
        "fetestexcept always returns 0: WebAssembly has no floating-point exception flags",
    ),
    (
        "fesetround",
        "fesetround fails for every mode but FE_TONEAREST: WebAssembly always rounds to nearest",
    ),
    (
        "faasm_widen_special",
        "the special functions of C++17, such as std::beta, have only the precision and range of \
         double for long double arguments",
    ),
];

/// Options with which the user waives `errno`.
const WAIVES_ERRNO: [&str; 4] = ["-fno-math-errno", "-ffast-math", "-Ofast", "-ffp-model=fast"];

const ERRNO_WARNING: &str = "most mathematical functions do not set errno with this toolchain; \
    run `faasm setup` to install one that does";

/// Returns the option with which a source sees `errno`, and warns if the libc does not set it.
pub fn errno_option(context: &BuildContext, source: &Path) -> Option<&'static str> {
    // A pipe cannot be read twice, and clang reports a file that is unreadable.
    let text = source.is_file().then(|| std::fs::read(source).ok()).flatten();
    let options = &context.request.options;
    if !context.toolchain.has_accurate_math {
        if text.is_some_and(|text| checks_errors(&text)) {
            context.warn(format_args!("{}: {ERRNO_WARNING}", source.display()));
        }
        return None;
    }
    needs_errno(text.as_deref(), options).then_some("-fmath-errno")
}

/// Warns about the functions that the objects of a link need.
pub fn warn_about_symbols(
    context: &BuildContext,
    objects: &SymbolResolution<'_>,
    has_fortran: bool,
) {
    for (symbol, warning) in LIMITATIONS {
        // Fortran's runtime library always refers to the floating-point environment.
        if objects.needs_any(&[symbol]) && !has_fortran {
            context.warn(warning);
        }
    }
    if !context.toolchain.has_accurate_math {
        accuracy_warning(objects).inspect(|warning| context.warn(warning));
    }
}

/// Whether a source contains one of these identifiers, other than as the name of a header.
fn mentions(source: &[u8], names: &[&str]) -> bool {
    let mut words = source.split(|byte| !byte.is_ascii_alphanumeric() && !b"_.".contains(byte));
    words.any(|word| names.iter().any(|name| name.as_bytes() == word))
}

/// Whether a source needs `-fmath-errno`. That is gcc's default, but prevents the vectorization of
/// `sqrt`, so it is omitted if the text is known and does not mention `errno`.
fn needs_errno(source: Option<&[u8]>, options: &[OsString]) -> bool {
    source.is_none_or(|source| mentions(source, &["errno", "math_errhandling"]))
        && !options.iter().any(|option| WAIVES_ERRNO.iter().any(|it| option == it))
}

/// Whether a source appears to check `errno` after a mathematical function.
fn checks_errors(source: &[u8]) -> bool {
    mentions(source, &["EDOM", "ERANGE"]) && mentions(source, &["math.h", "tgmath.h", "cmath"])
}

/// The warning for a link with a libc that `faasm setup` did not build.
fn accuracy_warning(objects: &SymbolResolution<'_>) -> Option<String> {
    let names = INACCURATE_LONG_DOUBLE.split(' ').chain(INACCURATE_OTHERS.split(' '));
    let names: Vec<_> = names.filter(|name| objects.needs_any(&[name])).collect();
    (!names.is_empty()).then(|| {
        format!(
            "this toolchain's libc computes {} inaccurately; run `faasm setup` to install an \
             accurate one",
            names.join(", ")
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_source_that_uses_errno_gets_it() {
        assert!(needs_errno(Some(b"y = log(x); if (errno) fail();"), &[]));
        assert!(!needs_errno(Some(b"y = log(x); if (errno) fail();"), &["-Ofast".into()]));
        assert!(!needs_errno(Some(b"#include <errno.h>\n#include <cerrno>\nint my_errno;"), &[]));
    }

    #[test]
    fn checks_of_errors_require_a_mathematical_header() {
        assert!(checks_errors(b"#include <math.h>\nreturn errno == EDOM;"));
        assert!(!checks_errors(b"#include <stdlib.h>\nreturn errno == ERANGE;"));
    }

    #[test]
    fn the_accuracy_warning_names_the_inaccurate_functions() {
        let warning = |names: [&str; 2]| accuracy_warning(&SymbolResolution::new(&[], names));
        assert_eq!(warning(["exp", "sqrtl"]), None);
        assert!(warning(["powl", "expl"]).unwrap().contains("computes expl, powl inaccurately"));
    }
}
