//! Decides whether mathematical functions must set `errno`, and warns about those that cannot give
//! the results that they have on Linux.

use std::ffi::OsString;
use std::path::Path;

use super::error::CcResult;
use super::flags::BuildContext;
use super::objects::SymbolResolution;
use super::objects::symbols::{EDOM_SECTION, SILENT_SQRT_SECTION, is_object};
use super::process::read_file;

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

pub const ERRNO_OPTION: &str = "-fmath-errno";

/// Whether the mathematical functions in one source set `errno`.
#[derive(Clone, Copy, Default)]
pub struct MathErrno {
    /// Whether the source is compiled with [`ERRNO_OPTION`].
    pub is_enabled: bool,
    /// Whether the driver decides that, because no option does.
    is_automatic: bool,
    has_sqrt: bool,
    tests_edom: bool,
}

impl MathErrno {
    /// Decides from the text, and warns if the libc does not set `errno`.
    pub fn new(context: &BuildContext, source: &Path) -> Self {
        // A pipe cannot be read twice, and clang reports a file that is unreadable.
        let text = source.is_file().then(|| std::fs::read(source).ok()).flatten();
        let options = &context.request.options;
        if !context.toolchain.has_accurate_math {
            if text.as_deref().is_some_and(checks_errors) {
                context.warn(format_args!("{}: {ERRNO_WARNING}", source.display()));
            }
            return Self::default();
        }
        let has = |names| text.as_deref().is_some_and(|text| mentions(text, names));
        Self {
            is_enabled: needs_errno(text.as_deref(), options),
            is_automatic: needs_errno(None, options)
                && !context.request.has_option(&[ERRNO_OPTION]),
            has_sqrt: has(&["sqrt", "sqrtf"]),
            tests_edom: has(&["EDOM"]),
        }
    }

    /// Whether the source must be compiled again, because it uses `errno` through a header.
    pub fn must_recompile(self, path: &Path) -> CcResult<bool> {
        if self.is_enabled || !self.is_automatic || !path.is_file() {
            return Ok(false);
        }
        let object = read_file(path)?;
        Ok(memchr::memmem::find(&object, b"__errno_location").is_some() && is_object(&object))
    }

    /// The custom sections from which a link learns that one file checks `errno` for another.
    pub fn sections(self) -> impl Iterator<Item = &'static str> {
        let is_silent = self.has_sqrt && self.is_automatic && !self.is_enabled;
        is_silent
            .then_some(SILENT_SQRT_SECTION)
            .into_iter()
            .chain(self.tests_edom.then_some(EDOM_SECTION))
    }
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
    if let Some(tester) = objects.find(|it| it.tests_edom)
        && let Some(silent) = objects.find(|it| it.has_silent_sqrt)
    {
        context.warn(format_args!(
            "{tester} uses EDOM, but sqrt does not set errno in {silent}; compile that with \
             {ERRNO_OPTION}, or with -fno-math-errno if this is intended"
        ));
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
