# shellcheck shell=bash
# What makefiles that were written for gcc and for a native linker say, and clang for WebAssembly does not
# know: `foreign OPTION` sets `replies` to what becomes of an option, maybe nothing.
#
# Passed over is what changes how a program is made, not what it means. What would change that goes to
# clang as it is, whose error names it.

# How gcc optimises, what it writes about that, and what it warns of. Also without their `no-`.
is_gccs() {
    case ${1/#-fno-/-f} in
    # Clang has these.
    -fprofile-instr-* | -fprofile-use=*.profdata | -fprofile-sample-use* | -ftree-vectorize | \
        -ftree-slp-vectorize | -floop-interchange | -fdiagnostics-format=clang | \
        -fdiagnostics-format=msvc | -fdiagnostics-format=sarif) return 1 ;;
    -ftree-* | -fipa-* | -fira-* | -flra-* | -fsched* | -fsel-sched-* | -fselective-* | -floop-* | \
        -fgcse* | -fcse-* | -fif-conversion* | -fgraphite* | -fsplit-loops | -fsplit-paths | \
        -fsplit-ivs-in-unroller | -fsplit-wide-types* | -fshrink-wrap* | -freorder-* | -fthread-jumps | \
        -fweb | -fdce | -fdse | -free | -fpeephole* | -fcrossjumping | -fcprop-registers | \
        -fcode-hoisting | -fhoist-adjacent-loads | -fforward-propagate | -fauto-inc-dec | \
        -fcombine-stack-adjustments | -fcompare-elim | -fbranch-* | -fbtr-* | -fguess-branch-probability | \
        -fdelayed-branch | -fdevirtualize-* | -fearly-inlining | -findirect-inlining | -fpartial-inlining | \
        -finline-limit* | -finline-atomics | -ffold-simple-inlines | -ffunction-cse | -fcaller-saves | \
        -fpredictive-commoning | -frerun-* | -freschedule-* | -fregmove | -frename-registers | \
        -foptimize-strlen | -foptimize-register-move | -fsection-anchors | -fstore-merging | -fssa-* | \
        -fstdarg-opt | -fsimd-cost-model* | -fvect-cost-model* | -fvpt | -fversion-loops-for-strides | \
        -fconserve-stack | -fallocation-dce | -faggressive-loop-optimizations | -fallow-store-data-races | \
        -fisolate-erroneous-paths-* | -flifetime-dse* | -flimit-function-alignment | -flive-* | \
        -fmove-loop-* | -fdelete-dead-exceptions | -fbit-tests | -fcheck-data-deps | -fstack-reuse=* | \
        -fkeep-static-functions | -fprintf-return-value | -ftoplevel-reorder | -funconstrained-commons | \
        -ffp-int-builtin-inexact | -fstrict-volatile-bitfields | -fsync-libcalls | -ftrampolines | \
        -ffat-lto-objects | -flto=[0-9]* | -flto-* | -fuse-linker-plugin | -funroll-completely-grow-size)
        ;;
    # What it writes beside the program.
    -fopt-info* | -fdump-* | -fenable-* | -fdisable-* | -fdbg-cnt* | -fanalyzer* | -fcallgraph-info* | \
        -fcompare-debug* | -fchecking* | -f*mem-report* | -fstats | -freport-bug | -frecord-gcc-switches | \
        -fdiagnostics-format=* | -fdiagnostics-column-* | -fdiagnostics-escape-* | \
        -fdiagnostics-generate-patch | -fdiagnostics-minimum-* | -fdiagnostics-path-* | \
        -fdiagnostics-plain-output | -fdiagnostics-show-caret | -fdiagnostics-show-cwe | \
        -fdiagnostics-show-labels | -fdiagnostics-show-path-* | -fdiagnostics-urls* | -fvar-tracking* | -femit-struct-debug-* | -femit-class-debug-always | \
        -feliminate-* | -fmerge-debug-strings | -fgnat-encodings=* | -ftrack-macro-expansion* | \
        -fcanonical-system-headers | -fworking-directory | -ftime-report-details | -fpretty-templates | \
        -fconcepts-diagnostics-depth=* | -fconstexpr-*-limit=* | -fconstexpr-cache-depth=* | -fmax-include-depth=* | -fdebug-cpp | -frandom-seed | \
        -fprofile-* | -fauto-profile* | -ftest-coverage | --coverage | -coverage | -p | -pg) ;;
    # How its code is guarded, and laid out for other code of its own.
    -fstack-check* | -fstack-clash-protection | -fcf-protection* | -fhardened | \
        -fharden-* | -fzero-call-used-regs=* | -fvtable-verify=* | -fplt | -fsemantic-interposition | \
        -fabi-version=* | -fabi-compat-version=* | -fgnu-unique | -fextern-tls-init | -fnothrow-opt | \
        -fenforce-eh-specs | -fuse-cxa-get-exception-ptr | -fimplicit-inline-templates | -fweak) ;;
    # What clang does anyway, or what a program for one thread can do without.
    -fext-numeric-literals | -fconcepts | -fcoroutines | -fpermitted-flt-eval-methods=* | -fopenacc* | \
        -fuse-ld=* | -specs=* | -ftree-parallelize-loops=*) ;;
    *) return 1 ;;
    esac
}

# For which native processor, and for what of it. WebAssembly's own are none of these.
is_of_a_processor() {
    case ${1/#-mno-/-m} in
    -mcpu=generic | -mcpu=mvp | -mcpu=bleeding-edge | -mcpu=lime1) return 1 ;;
    -march=* | -mtune=* | -mcpu=* | -mcmodel=* | -mprefer-vector-width=* | -mprefer-avx128 | -mfpmath=* | \
        -mabi=* | -m64 | -m32 | -mx32 | -m16 | -mavx* | -msse* | -mssse3 | -mfma* | -mbmi* | -mmmx | -m3dnow* | \
        -mf16c | -mpopcnt | -mlzcnt | -mabm | -mtbm | -maes | -mvaes | -mpclmul | -mvpclmulqdq | -mgfni | \
        -msha | -madx | -mrdrnd | -mrdseed | -mrtm | -mhle | -mcx16 | -msahf | -mmovbe | -mcrc32 | -mxsave* | \
        -mfxsr | -mprfchw | -mprefetchwt1 | -mclflushopt | -mclwb | -mamx-* | -mxop | -mlwp | -mrecip* | \
        -mred-zone | -mvzeroupper | -mstackrealign | -mpreferred-stack-boundary=* | \
        -mincoming-stack-boundary=* | -maccumulate-outgoing-args | -mpush-args | -momit-leaf-frame-pointer | \
        -mtls-dialect=* | -mtls-direct-seg-refs | -mveclibabi=* | -mbranch-cost=* | -mlarge-data-threshold=* | \
        -minline-* | -mstringop-strategy=* | -mmemcpy-strategy=* | -mmemset-strategy=* | -mmove-max=* | \
        -mstore-max=* | -malign-data=* | -malign-functions=* | -malign-jumps=* | -malign-loops=* | \
        -malign-stringops | -mgeneral-regs-only | -msoft-float | -mhard-float | -m80387 | -mpc64 | -mpc80 | \
        -mieee-fp | -mfancy-math-387 | -mfp-ret-in-387 | -mdaz-ftz | -mglibc | -mindirect-branch* | \
        -mfunction-return=* | -mharden-sls=* | -mshstk | -mmanual-endbr | -mcet-switch | -mfentry | \
        -mstack-protector-guard* | -masm=* | -mlong-double-80 | -mlong-double-128 | -m128bit-long-double | \
        -malign-double | -mdirect-extern-access | -mtune-ctrl=* | -mneeded | -mskip-rax-setup | -mstv | \
        -mfsgsbase | -mmwait* | -mmovdir* | -mserialize | -mwaitpkg | -mpku | -mptwrite | -mrdpid | \
        -mcldemote | -mclzero | -msgx | -mwidekl | -mkl | -muintr | -menqcmd | -mhreset | -mtsxldtrk | \
        -mwbnoinvd | -mpconfig | -mcld | -m8bit-idiv | -mforce-drap | -mmitigate-rop | -mintel-syntax) ;;
    # ARM's, POWER's and RISC-V's.
    -mfpu=* | -mfloat-abi=* | -mthumb | -marm | -mthumb-interwork | -munaligned-access | -mstrict-align | \
        -moutline-atomics | -mbranch-protection=* | -mfix-cortex-* | -mlow-precision-* | -msve-vector-bits=* | \
        -maltivec | -mvsx | -mpower*-* | -mcrypto | -mquad-memory* | -mfloat128 | -mpopcntd | -misel | \
        -mfused-madd | -mrelax | -msave-restore | -mrvv-vector-bits=*) ;;
    *) return 1 ;;
    esac
}

# Adds to `replies` what is left of options for the linker once what ours does not know is gone. What
# belongs to the last of them may come with the next, as in `-Wl,-rpath -Wl,/lib`.
linker_next=""
linker_options() {
    local kept="" part
    for part in "$@"; do
        case $linker_next in
        drop) linker_next="" && continue ;;
        z)
            linker_next=""
            case $part in stack-size=*) kept+=",-z,$part" ;; esac
            continue
            ;;
        esac
        case $part in
        -rpath | --rpath | -rpath-link | -soname | -h | -dynamic-linker | --version-script | --dynamic-list | \
            -plugin | --exclude-libs) linker_next=drop ;;
        -z) linker_next=z ;;
        -rpath=* | --rpath=* | -rpath-link=* | -R* | -znow | -zrelro | --as-needed | --no-as-needed | \
            --enable-new-dtags | --disable-new-dtags | --hash-style=* | --start-group | \
            --end-group | "-(" | "-)" | -Bsymbolic* | -Bdynamic | -Bstatic | \
            --sort-common | --export-dynamic | -E | --no-undefined | --warn-common | -x | --relax | \
            --copy-dt-needed-entries | --add-needed | --no-copy-dt-needed-entries | --no-relax | \
            --version-script=* | --dynamic-list=* | --exclude-libs=* | -plugin-opt=* | --eh-frame-hdr | \
            --compress-debug-sections=* | --no-keep-memory | --reduce-memory-overheads | --stats | \
            -s | --strip-all | -S | --strip-debug | --icf=* | --warn-once | --warn-shared-textrel | --gdb-index | -headerpad_max_install_names) ;;
        *) kept+=",$part" ;;
        esac
    done
    if [ -n "$kept" ]; then replies+=("-Wl$kept"); fi
}

foreign() {
    replies=()
    local -a parts
    case $1 in
    -Wl,*)
        IFS=, read -ra parts <<<"${1#-Wl,}"
        linker_options "${parts[@]}"
        ;;
    -O[4-9]* | -O[1-3][0-9]*) replies=(-O3) ;;
    # Clang would only warn that it does not do what these say.
    -fsingle-precision-constant | -funsigned-bitfields | -fno-signed-bitfields)
        fail "$1 is not supported by clang, and ignoring it would change the program's behaviour"
        ;;
    -gstabs* | -gcoff* | -gxcoff* | -gvms*) replies=(-g) ;;
    -static | -static-libgcc | -static-libstdc++ | -rdynamic | -pie | -no-pie | -fPIE | -fpie) ;;
    # threads.sh has noted these.
    -pthread | -pthreads | -mt | -fopenmp | -fopenmp=* | -lgomp | -liomp5 | -lomp) ;;
    # What calls functions that it declares otherwise is put right by their names. Debug information goes anyway.
    -s) ;;
    -latomic | -lgcc | -lgcc_s | -lstdc++fs | -ldl) ;;
    -lstdc++) replies=(-lc++) ;;
    *) is_gccs "$1" || is_of_a_processor "$1" || replies=("$1") ;;
    esac
}

# Sets `options` to these, in place of each @FILE the options in it, one after the other as a shell reads them.
with_files() {
    options=()
    local argument option
    for argument in "$@"; do
        if [[ $argument != @* ]] || [ ! -r "${argument#@}" ]; then
            options+=("$argument")
            continue
        fi
        while IFS= read -r -d '' option; do options+=("$option"); done \
            < <(xargs printf '%s\0' <"${argument#@}")
    done
}
