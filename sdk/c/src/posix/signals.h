// What the files about signals share.
#ifndef FAASM_SRC_POSIX_SIGNALS_H
#define FAASM_SRC_POSIX_SIGNALS_H

#include <signal.h>
#include <time.h>

// Sends a signal to the program: this thread handles it, or else the first that unblocks it or waits for it.
int faasm_signal_program(int number);
// Has these signals come to this thread; whether it has handled one.
int faasm_receive_signals(sigset_t set);

// With threads (src/pthread/signals.c): a signal was left for the program.
void faasm_announce_signal(void);
// Waits until `take` gives a signal, and returns that; or -1 with errno, when the time is up or a handler has run.
int faasm_await_signal(int (*take)(const sigset_t *), const sigset_t *set, const struct timespec *within);

#endif
