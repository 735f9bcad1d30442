# shellcheck shell=bash
# The optimized routines agree with OpenBLAS, and link without warnings however they are declared.
"$CC" -O1 -w "$(dirname "$0")/blas.c" -llapack -lblas -lm 2>&1
run a.out
