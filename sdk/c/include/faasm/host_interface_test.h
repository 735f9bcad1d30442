// The self-tests that __faasm_host_interface_test can run.
#ifndef FAASM_FAASM_HOST_INTERFACE_TEST_H
#define FAASM_FAASM_HOST_INTERFACE_TEST_H

#include "host_interface.h"

typedef enum HostInterfaceTest {
    // Returns without doing anything.
    NoTest = 0,
    // Raises an error in the host, which fails the call.
    ExceptionPropagationTest = 1,
} HostInterfaceTest;

#endif
