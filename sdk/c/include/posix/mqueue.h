// As with glibc, this header also defines the flags of mq_open and struct sigevent.
#ifndef FAASM_POSIX_MQUEUE_H
#define FAASM_POSIX_MQUEUE_H

#include_next <mqueue.h>

#include <fcntl.h>
#include <signal.h>
#include <time.h>

#endif
