//! The suffixes of Fortran sources, and the options of gfortran and flang. An option is honoured,
//! or ignored if that cannot change the results of a correct program, or rejected.

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};

use super::super::args::foreign::matches;
use super::super::args::{Request, SourceFile};
use super::super::error::{CcError, CcResult};

const FIXED_SUFFIXES: [&str; 5] = ["f", "for", "ftn", "fpp", "f77"];
const FREE_SUFFIXES: [&str; 5] = ["f90", "f95", "f03", "f08", "f18"];
/// The values of `-x`.
const LANGUAGES: [&str; 4] = ["f77", "f77-cpp-input", "f95", "f95-cpp-input"];

/// Options that flang's front end takes as they are.
const FORWARDED: &str = "\
    -fdefault-real-8 -fdefault-double-8 -fdefault-integer-8 -fimplicit-none -fno-implicit-none \
    -fbackslash -fno-backslash -fno-automatic -fconvert=* -fno-underscoring -funderscoring \
    -ffixed-line-length=* -flarge-sizes -flogical-abbreviations -fxor-operator \
    -falternative-parameter-statement -fhermetic-module-files -fopenmp-version=* -fstack-arrays \
    -fd-lines-as-code -fdefault-real-4 -fdefault-integer-4 -fimplicit-none-ext \
    -fsave-main-program -fno-save-main-program";

/// Checks, diagnostics, optimizations, and extensions that flang always accepts. The patterns also
/// cover the `-fno-` forms.
const IGNORED: &str = "\
    -std=f* -std=gnu -std=legacy -fallow-argument-mismatch -fallow-invalid-boz -fbacktrace \
    -fcheck=* -fcheck-array-temporaries -fbounds-check -frange-check -ffpe-trap=* -ffpe-summary=* \
    -fdump-core -ffree-line-length-* -fmax-identifier-length=* -fmax-errors=* -fdollar-ok \
    -fcray-pointer -fall-intrinsics -fdec -fdec-structure -fdec-math -fdec-include \
    -fdec-format-defaults -fdec-char-conversions -fd-lines-as-comments -fpad-source -frecursive \
    -fautomatic -fmax-stack-var-size=* -fmax-array-constructor=* -fstack-arrays -frepack-arrays \
    -fexternal-blas -fblas-matmul-limit=* -finline-matmul-limit=* -finline-arg-packing \
    -ffrontend-* -faggressive-function-elimination -fprotect-parens -frealloc-lhs -fwhole-file \
    -ftail-call-workaround* -fopenmp-simd -frecord-marker=4 -fcoarray=none -fcoarray=single \
    -finit-real=*nan -finit-real=*inf -finit-derived -fversion-loops-for-stride \
    -finit-global-zero -funsafe-cray-pointers -ffast-real-mod -fstack-repack-arrays";

/// Options whose negation is the only behaviour that flang has.
const UNSUPPORTED: &str = "\
    -finit-* -ff2c -fsecond-underscore -freal-*-real-* -finteger-4-integer-8 -fdefault-real-1* \
    -fcoarray -fcoarray=* -fpack-derived -fshort-enums -fmodule-private -fdec-* \
    -frecord-marker=* -fmax-subrecord-length=* -fno-sign-zero -fno-align-commons -fintrinsic-*";

/// Options for both compilers that flang must see too.
const SHARED: [&str; 6] = ["-w", "-fwrapv", "-P", "-dM", "-ffast-math", "-fcolor-diagnostics"];

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FortranOptions {
    forwarded: Vec<OsString>,
    /// `-J`.
    pub module_directory: Option<PathBuf>,
    is_fixed_form: Option<bool>,
    is_preprocessed: Option<bool>,
}

pub fn is_source(path: &Path, language: Option<&OsStr>) -> bool {
    match language {
        Some(language) => LANGUAGES.iter().any(|known| language == *known),
        None => is_fortran_source(path),
    }
}

/// Whether the suffix is one of Fortran's, in either case.
pub fn is_fortran_source(path: &Path) -> bool {
    has_fixed_form_suffix(path) || FREE_SUFFIXES.contains(&&*suffix(path).to_lowercase())
}

pub fn has_fixed_form_suffix(path: &Path) -> bool {
    FIXED_SUFFIXES.contains(&&*suffix(path).to_lowercase())
}

fn suffix(path: &Path) -> &str {
    path.extension().and_then(OsStr::to_str).unwrap_or("")
}

impl FortranOptions {
    /// Handles an option that only a Fortran compiler has, and returns whether it was one.
    pub fn parse(
        &mut self,
        arg: &OsStr,
        rest: &mut impl Iterator<Item = OsString>,
    ) -> CcResult<bool> {
        let text = &*arg.to_string_lossy();
        let is_in = |list: &str, text: &str| list.split(' ').any(|pattern| matches(pattern, text));
        let mut value = || rest.next().ok_or_else(|| CcError::MissingValue(text.to_owned()));
        let positive = text.strip_prefix("-fno-").map(|name| format!("-f{name}"));
        match text {
            "-J" | "-module-dir" => self.module_directory = Some(value()?.into()),
            "-fintrinsic-modules-path" => self.forwarded.extend(["-I".into(), value()?]),
            "-cpp" | "-nocpp" => self.is_preprocessed = Some(text == "-cpp"),
            "-ffixed-form" | "-ffree-form" => self.is_fixed_form = Some(text == "-ffixed-form"),
            "-fpreprocessed" => self.is_preprocessed = Some(false),
            _ if text.starts_with("-J") || text.starts_with("-module-dir") => {
                let length = if text.starts_with("-J") { 2 } else { "-module-dir".len() };
                self.module_directory = Some(tail(arg, length).into());
            }
            _ if text.starts_with("-ffixed-line-length-") => {
                self.forwarded.push(text.replacen("length-", "length=", 1).into());
            }
            _ if is_in(FORWARDED, text) => self.forwarded.push(arg.to_owned()),
            _ if is_in(IGNORED, positive.as_deref().unwrap_or(text)) => {}
            _ if is_in(UNSUPPORTED, text) => {
                return Err(CcError::UnsupportedFortranOption(text.to_owned()));
            }
            _ => {
                let is_default = positive.is_some_and(|it| is_in(UNSUPPORTED, &it));
                return Ok(is_default || ["-fsign-zero", "-falign-commons"].contains(&text));
            }
        }
        Ok(true)
    }

    /// The arguments that make flang read a source, by gfortran's rules for suffixes.
    pub fn source_args(&self, source: &SourceFile) -> [&'static str; 4] {
        let suffix = suffix(&source.path);
        let language = source.explicit_language.as_deref().and_then(OsStr::to_str);
        let is_fixed_form = self.is_fixed_form.unwrap_or_else(|| {
            language.is_some_and(|it| it.starts_with("f77")) || has_fixed_form_suffix(&source.path)
        });
        let is_preprocessed = self.is_preprocessed.unwrap_or_else(|| match language {
            Some(language) => language.ends_with("cpp-input"),
            None => suffix.starts_with('F') || suffix == "fpp",
        });
        [
            if is_fixed_form { "-ffixed-form" } else { "-ffree-form" },
            if is_preprocessed { "-cpp" } else { "-nocpp" },
            "-x",
            "f95-cpp-input",
        ]
    }
}

fn tail(arg: &OsStr, start: usize) -> &OsStr {
    std::os::unix::ffi::OsStrExt::from_bytes(&arg.as_encoded_bytes()[start..])
}

/// The directories of `-I` and `-isystem`.
pub fn include_directories(request: &Request) -> Vec<PathBuf> {
    let values = ["-I", "-isystem"].into_iter().flat_map(|name| values(&request.options, name));
    values.map(PathBuf::from).collect()
}

/// The values of an option, whether they are joined to it or follow it.
pub fn values<'a>(options: &'a [OsString], name: &str) -> Vec<&'a OsStr> {
    let (mut options, mut values) = (options.iter(), Vec::new());
    while let Some(option) = options.next() {
        if option == name {
            values.extend(options.next().map(OsString::as_os_str));
        } else if option.as_encoded_bytes().starts_with(name.as_bytes()) {
            values.push(tail(option, name.len()));
        }
    }
    values
}

/// The user's options for flang's front end, except for directories.
pub fn front_end_args(request: &Request) -> Vec<OsString> {
    let mut args = request.fortran.forwarded.clone();
    let mut options = request.options.iter();
    while let Some(option) = options.next() {
        let is_macro = matches!(option.as_encoded_bytes(), [b'-', b'D' | b'U', ..]);
        if is_macro || SHARED.iter().any(|shared| option == shared) {
            args.push(option.clone());
        }
        if is_macro && option.len() == 2 {
            args.extend(options.next().cloned());
        }
    }
    args
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_option_is_consumed_rejected_or_left_to_the_rest_of_the_driver() {
        for (option, expected) in [
            ("-fno-range-check", Some(true)),
            ("-std=f2008", Some(true)),
            ("-finit-real=snan", Some(true)),
            ("-fno-second-underscore", Some(true)),
            ("-finit-real=zero", None),
            ("-fsecond-underscore", None),
            ("-fno-sign-zero", None),
            ("-std=c11", Some(false)),
            ("-fopenmp", Some(false)),
        ] {
            let result = FortranOptions::default().parse(option.as_ref(), &mut std::iter::empty());
            assert_eq!(result.ok(), expected, "{option}");
        }
    }
}
