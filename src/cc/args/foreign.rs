//! Options of gcc and of native targets that clang for WebAssembly does not know.
//!
//! An option is ignored if it changes only how a program is generated, and with a warning if it
//! asks for a report or a check. One that would change the program's meaning is passed to clang,
//! whose error names it. Each list holds patterns separated by spaces, in which `*` matches any
//! text. The lists of ignored options also cover the `-fno-` and `-mno-` forms.

/// Options that match one of the lists below, but that clang supports.
const SUPPORTED: &str = "\
    -fprofile-instr-* -fprofile-update=* -fprofile-dir=* -fprofile-list=* \
    -fprofile-filter-files=* -fprofile-exclude-files=* -fprofile-sample-use* -ftree-vectorize \
    -ftree-slp-vectorize -floop-interchange -fdiagnostics-format=clang -fdiagnostics-format=msvc \
    -fdiagnostics-format=sarif -mcpu=generic -mcpu=mvp -mcpu=bleeding-edge -mcpu=lime1";

/// Optimization passes and their parameters.
const OPTIMIZATIONS: &str = "\
    -ftree-* -fipa-* -fira-* -flra-* -fsched* -fsel-sched-* -fselective-* -floop-* -fgcse* \
    -fcse-* -fif-conversion* -fgraphite* -fsplit-loops -fsplit-paths -fsplit-ivs-in-unroller \
    -fsplit-wide-types* -fshrink-wrap* -freorder-* -fthread-jumps -fweb -fdce -fdse -free \
    -fpeephole* -fcrossjumping -fcprop-registers -fcode-hoisting -fhoist-adjacent-loads \
    -fforward-propagate -fauto-inc-dec -fcombine-stack-adjustments -fcompare-elim -fbranch-* \
    -fbtr-* -fguess-branch-probability -fdelayed-branch -fdevirtualize-* -fearly-inlining \
    -findirect-inlining -fpartial-inlining -finline-limit* -finline-atomics \
    -ffold-simple-inlines -ffunction-cse -fcaller-saves -fpredictive-commoning -frerun-* \
    -freschedule-* -fregmove -frename-registers -foptimize-strlen -foptimize-register-move \
    -fsection-anchors -fstore-merging -fssa-* -fstdarg-opt -fsimd-cost-model* -fvect-cost-model* \
    -fvpt -fversion-loops-for-strides -fconserve-stack -fallocation-dce \
    -faggressive-loop-optimizations -fallow-store-data-races -fisolate-erroneous-paths-* \
    -flifetime-dse* -flimit-function-alignment -flive-* -fmove-loop-* -fdelete-dead-exceptions \
    -fbit-tests -fcheck-data-deps -fstack-reuse=* -fkeep-static-functions -fprintf-return-value \
    -ftoplevel-reorder -funconstrained-commons -ffp-int-builtin-inexact \
    -fstrict-volatile-bitfields -fsync-libcalls -ftrampolines -ffat-lto-objects -flto-* \
    -fuse-linker-plugin -funroll-completely-grow-size";

/// Reports, dumps and profiles.
const REPORTS: &str = "\
    -fopt-info* -fdump-* -fenable-* -fdisable-* -fdbg-cnt* -fanalyzer* -fcallgraph-info* \
    -fcompare-debug* -fchecking* -f*mem-report* -fstats -freport-bug -frecord-gcc-switches \
    -fdiagnostics-format=* -fdiagnostics-column-* -fdiagnostics-escape-* \
    -fdiagnostics-generate-patch -fdiagnostics-minimum-* -fdiagnostics-path-* \
    -fdiagnostics-plain-output -fdiagnostics-show-caret -fdiagnostics-show-cwe \
    -fdiagnostics-show-labels -fdiagnostics-show-path-* -fdiagnostics-urls* -fvar-tracking* \
    -femit-struct-debug-* -femit-class-debug-always -feliminate-* -fmerge-debug-strings \
    -fgnat-encodings=* -ftrack-macro-expansion* -fcanonical-system-headers -fworking-directory \
    -ftime-report-details -fpretty-templates -fconcepts-diagnostics-depth=* \
    -fconstexpr-*-limit=* -fconstexpr-cache-depth=* -fmax-include-depth=* -fdebug-cpp \
    -frandom-seed -fprofile-* -fauto-profile* -p -pg";

/// Hardening, and details of the native ABI.
const HARDENING: &str = "\
    -fstack-check* -fstack-clash-protection -fcf-protection* -fhardened -fharden-* \
    -fzero-call-used-regs=* -fvtable-verify=* -fplt -fsemantic-interposition -fabi-version=* \
    -fabi-compat-version=* -fgnu-unique -fextern-tls-init -fnothrow-opt -fenforce-eh-specs \
    -fuse-cxa-get-exception-ptr -fimplicit-inline-templates -fweak";

/// Behaviour that clang has by default, or that a program can do without.
const DEFAULTS: &str = "\
    -fext-numeric-literals -fconcepts -fcoroutines -fpermitted-flt-eval-methods=* -fopenacc* \
    -fuse-ld=* -specs=* -ftree-parallelize-loops=* -static-libgcc -static-libstdc++ -pie \
    -no-pie -fPIE -fpie -static-libasan -static-libubsan -shared-libasan";

/// The selection of x86 processors and their features.
const X86: &str = "\
    -march=* -mtune=* -mcpu=* -mcmodel=* -mprefer-vector-width=* -mprefer-avx128 -mfpmath=* \
    -mabi=* -m64 -m32 -mx32 -m16 -mavx* -msse* -mssse3 -mfma* -mbmi* -mmmx -m3dnow* -mf16c \
    -mpopcnt -mlzcnt -mabm -mtbm -maes -mvaes -mpclmul -mvpclmulqdq -mgfni -msha -madx -mrdrnd \
    -mrdseed -mrtm -mhle -mcx16 -msahf -mmovbe -mcrc32 -mxsave* -mfxsr -mprfchw -mprefetchwt1 \
    -mclflushopt -mclwb -mamx-* -mxop -mlwp -mrecip* -mred-zone -mvzeroupper -mstackrealign \
    -mpreferred-stack-boundary=* -mincoming-stack-boundary=* -maccumulate-outgoing-args \
    -mpush-args -momit-leaf-frame-pointer -mtls-dialect=* -mtls-direct-seg-refs -mveclibabi=* \
    -mbranch-cost=* -mlarge-data-threshold=* -minline-* -mstringop-strategy=* \
    -mmemcpy-strategy=* -mmemset-strategy=* -mmove-max=* -mstore-max=* -malign-data=* \
    -malign-functions=* -malign-jumps=* -malign-loops=* -malign-stringops -mgeneral-regs-only \
    -msoft-float -mhard-float -m80387 -mpc64 -mpc80 -mieee-fp -mfancy-math-387 -mfp-ret-in-387 \
    -mdaz-ftz -mglibc -mindirect-branch* -mfunction-return=* -mharden-sls=* -mshstk \
    -mmanual-endbr -mcet-switch -mfentry -mstack-protector-guard* -masm=* -mlong-double-80 \
    -mlong-double-128 -m128bit-long-double -malign-double -mdirect-extern-access -mtune-ctrl=* \
    -mneeded -mskip-rax-setup -mstv -mfsgsbase -mmwait* -mmovdir* -mserialize -mwaitpkg -mpku \
    -mptwrite -mrdpid -mcldemote -mclzero -msgx -mwidekl -mkl -muintr -menqcmd -mhreset \
    -mtsxldtrk -mwbnoinvd -mpconfig -mcld -m8bit-idiv -mforce-drap -mmitigate-rop -mintel-syntax";

/// The same for ARM, POWER and RISC-V.
const OTHER_PROCESSORS: &str = "\
    -mfpu=* -mfloat-abi=* -mthumb -marm -mthumb-interwork -munaligned-access -mstrict-align \
    -moutline-atomics -mbranch-protection=* -mfix-cortex-* -mlow-precision-* -msve-vector-bits=* \
    -maltivec -mvsx -mpower*-* -mcrypto -mquad-memory* -mfloat128 -mpopcntd -misel -mfused-madd \
    -mrelax -msave-restore -mrvv-vector-bits=*";

/// Options that clang would ignore with a mere warning, although they change what a program does.
const UNSUPPORTED: &[&str] =
    &["-fsingle-precision-constant", "-funsigned-bitfields", "-fno-signed-bitfields"];

const PROFILES: &str = "\
    -fprofile-generate -fprofile-generate=* -fprofile-use -fprofile-use=* -fprofile-arcs \
    -ftest-coverage --coverage -coverage";

/// Ignored options whose effect a user would miss, with the reason.
const MISSING_FEATURES: &[(&str, &str)] = &[
    ("-p -pg -fprofile", "gprof is not supported; use `faasm profile` or --profile"),
    ("-fauto-profile* -fbranch-probabilities", "clang cannot read the profiles of gcc"),
    ("-fopenacc", "OpenACC is not supported, so its regions run on one thread"),
    (
        "-ftree-parallelize-loops=* -floop-parallelize-all",
        "clang does not parallelize loops; use OpenMP",
    ),
    ("-fopt-info*", "clang reports optimizations with -Rpass=REGEX"),
    (
        "-fanalyzer -fdump-*-* -fcallgraph-info* -f*mem-report* -fdiagnostics-format=json* \
         -fdiagnostics-format=sarif-* -fdiagnostics-generate-patch",
        "only gcc writes this report",
    ),
    (
        "-fhardened -fharden-* -fvtable-verify=std -fvtable-verify=preinit",
        "only gcc has these checks",
    ),
    ("-specs=*", "clang does not read spec files"),
    (
        "-mdaz-ftz -mfpmath=387",
        "WebAssembly always computes in IEEE 754 single and double precision",
    ),
    ("-fnon-call-exceptions", "a trap cannot be caught"),
    ("-ffpe-trap=*", "WebAssembly has no floating-point traps"),
    (
        "-fcheck=*bounds* -fcheck=*all* -fcheck=*pointer* -fbounds-check",
        "flang has no such run-time checks; -fsanitize=address finds accesses outside an array",
    ),
    ("-fcheck=* -fcheck-array-temporaries", "the compiler has no such run-time checks"),
    ("-finit-real=*nan -finit-real=*inf", "flang does not initialize local variables"),
];

fn is_listed(list: &str, option: &str) -> bool {
    list.split(' ').any(|pattern| matches(pattern, option))
}

pub fn is_for_profiles(option: &str) -> bool {
    is_listed(PROFILES, option)
}

/// Why an option has no effect, if that deserves a warning.
pub fn missing_feature(option: &str) -> Option<&'static str> {
    MISSING_FEATURES.iter().find(|(list, _)| is_listed(list, option)).map(|(_, reason)| *reason)
}

pub fn is_unsupported(option: &str) -> bool {
    UNSUPPORTED.contains(&option)
}

pub fn is_ignored(option: &str) -> bool {
    // This is the fast path for the options that make up most of a command line.
    if ["-W", "-D", "-I"].iter().any(|prefix| option.starts_with(prefix)) {
        return false;
    }
    let positive = match option.split_at_checked(5) {
        Some((prefix @ ("-fno-" | "-mno-"), name)) => format!("{}{name}", &prefix[..2]),
        _ => option.to_owned(),
    };
    let is_in = |list: &str| is_listed(list, &positive);
    !is_in(SUPPORTED)
        && [OPTIMIZATIONS, REPORTS, HARDENING, DEFAULTS, X86, OTHER_PROCESSORS]
            .into_iter()
            .any(is_in)
}

/// Whether `text` matches a pattern in which `*` stands for any text.
pub fn matches(pattern: &str, text: &str) -> bool {
    let Some((prefix, pattern)) = pattern.split_once('*') else { return pattern == text };
    text.strip_prefix(prefix).is_some_and(|rest| {
        (0..=rest.len()).any(|skipped| rest.get(skipped..).is_some_and(|end| matches(pattern, end)))
    })
}
