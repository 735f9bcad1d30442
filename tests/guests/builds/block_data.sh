# shellcheck shell=bash
# BLOCK DATA in a static library initializes the common blocks of the program and of other members.
echo 'common /earth/ g; real, external :: lunar; print "(2f5.2)", g, lunar(); end' >main.f90
echo 'real function lunar(); common /moon/ g; lunar = g; end' >lunar.f90
echo 'block data; common /earth/ g; data g /9.81/; end' >earth.f90
echo 'block data named; common /moon/ g; data g /1.62/; end' >moon.f90
"$FC" -c earth.f90 moon.f90 lunar.f90
"$AR" rcs libconstants.a earth.o moon.o lunar.o
"$FC" main.f90 -L. -lconstants
run a.out
