//go:build wasip1

package faasm

import (
	"fmt"
	"os"
	"strings"
	"syscall"
	"unsafe"
)

//go:wasmimport wasi_snapshot_preview1 args_sizes_get
func argsSizesGet(count, size unsafe.Pointer) uint32

//go:wasmimport wasi_snapshot_preview1 args_get
func argsGet(pointers, buffer unsafe.Pointer) uint32

//go:wasmimport wasi_snapshot_preview1 environ_sizes_get
func environSizesGet(count, size unsafe.Pointer) uint32

//go:wasmimport wasi_snapshot_preview1 environ_get
func environGet(pointers, buffer unsafe.Pointer) uint32

// The environment that the runtime read at its start.
var initialEnvironment = os.Environ()

// Restore gives a call that starts from a snapshot its own arguments and environment. Call it from the function that
// is exported as _faasm_restore. A variable that the initialization set or removed stays so, unless the call has another
// value for it than the initialization was given.
func Restore() {
	os.Args = readStrings(argsSizesGet, argsGet)
	before, now := byName(initialEnvironment), byName(readStrings(environSizesGet, environGet))
	for name := range before {
		if _, isSet := now[name]; !isSet {
			os.Unsetenv(name)
		}
	}
	for name, value := range now {
		if old, wasSet := before[name]; wasSet && old == value {
			continue
		}
		if err := os.Setenv(name, value); err != nil {
			panic(fmt.Errorf("faasm: cannot set the variable %q: %w", name, err))
		}
	}
}

// readStrings reads a list of strings through a pair of WASI functions.
func readStrings(getSizes, get func(first, second unsafe.Pointer) uint32) []string {
	var count, size uint32
	errno := getSizes(unsafe.Pointer(&count), unsafe.Pointer(&size))
	pointers, buffer := make([]uint32, count+1), make([]byte, size+1)
	if errno == 0 {
		errno = get(unsafe.Pointer(&pointers[0]), unsafe.Pointer(&buffer[0]))
	}
	if errno != 0 {
		panic(fmt.Errorf("faasm: cannot read the call's arguments and environment: %w", syscall.Errno(errno)))
	}
	return strings.Split(string(buffer), "\x00")[:count]
}

func byName(environment []string) map[string]string {
	values := make(map[string]string, len(environment))
	for _, variable := range environment {
		name, value, _ := strings.Cut(variable, "=")
		values[name] = value
	}
	return values
}
