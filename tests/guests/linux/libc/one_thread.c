// The thread functions in a program that creates no thread.
#include "locks.h"

int main(void) { run_shared_checks(); }
