// timer_create and its family. A timer_t is a number, so that a deleted timer is recognised.
#include <stdlib.h>

#include "clocks.h"
#include "timers.h"

// Each expiry examines all timers.
#define MAX_TIMERS 4096

struct PosixTimer {
    struct Timer timer;
    pthread_attr_t attributes;
    timer_t id;
    struct PosixTimer *next;
};

static struct PosixTimer *created;
static int created_count;

#ifdef FAASM_OWN_THREADS
// Links pthread_create, for SIGEV_THREAD.
__attribute__((used)) static __typeof__(pthread_create) *const create_thread = pthread_create;
#endif

static int is_valid_event(const struct sigevent *event)
{
    if (event->sigev_notify == SIGEV_SIGNAL)
        return is_signal(event->sigev_signo);
    return event->sigev_notify == SIGEV_NONE || event->sigev_notify == SIGEV_THREAD;
}

static void initialize(struct PosixTimer *posix, clockid_t clock, const struct sigevent *event, int id)
{
    const struct sigevent by_default = {.sigev_signo = SIGALRM, .sigev_value.sival_int = id};
    if (event == NULL)
        event = &by_default;
    *posix = (struct PosixTimer){.timer = {.clock = clock, .event = *event}, .id = (timer_t)(intptr_t)id};
    posix->timer.signal.is_of_timer = 1;
    posix->timer.signal.info = (siginfo_t){
        .si_signo = event->sigev_signo, .si_code = SI_TIMER, .si_timerid = id, .si_value = event->sigev_value};
    if (event->sigev_notify == SIGEV_THREAD && event->sigev_notify_attributes != NULL) {
        posix->attributes = *event->sigev_notify_attributes;
        posix->timer.event.sigev_notify_attributes = &posix->attributes;
    }
}

int timer_create(clockid_t clock, struct sigevent *__restrict event, timer_t *__restrict id)
{
    static unsigned last_id;
    clock = __faasm_base_clock(clock);
    if (clock == (clockid_t)-1 || (event != NULL && !is_valid_event(event)))
        return errno_result(EINVAL);
    faasm_lock_signals();
    struct PosixTimer *const posix = created_count < MAX_TIMERS ? malloc(sizeof *posix) : NULL;
    if (posix != NULL) {
        initialize(posix, clock, event, (int)++last_id);
        posix->next = created;
        created = posix;
        created_count++;
        *id = posix->id;
    }
    faasm_unlock_signals();
    return errno_result(posix == NULL ? EAGAIN : 0);
}

// Returns the timer with this id, or NULL.
static struct PosixTimer *look_up(timer_t id, int removes)
{
    faasm_lock_signals();
    struct PosixTimer **link = &created;
    while (*link != NULL && (*link)->id != id)
        link = &(*link)->next;
    struct PosixTimer *const posix = *link;
    if (posix != NULL && removes) {
        *link = posix->next;
        created_count--;
    }
    faasm_unlock_signals();
    return posix;
}

int timer_delete(timer_t id)
{
    // A handler that is already due may still use the timer.
    faasm_poll_interrupts();
    struct PosixTimer *const posix = look_up(id, 1);
    if (posix == NULL)
        return errno_result(EINVAL);
    faasm_remove_timer(&posix->timer);
    free(posix);
    return 0;
}

int timer_settime(timer_t id, int flags, const struct itimerspec *__restrict value, struct itimerspec *__restrict old)
{
    struct PosixTimer *const posix = look_up(id, 0);
    if (posix == NULL || value == NULL || !is_valid_time(&value->it_value) || !is_valid_time(&value->it_interval))
        return errno_result(EINVAL);
    faasm_set_timer(&posix->timer, flags, value, old);
    return 0;
}

int timer_gettime(timer_t id, struct itimerspec *value)
{
    struct PosixTimer *const posix = look_up(id, 0);
    if (posix == NULL)
        return errno_result(EINVAL);
    faasm_set_timer(&posix->timer, 0, NULL, value);
    return 0;
}

int timer_getoverrun(timer_t id)
{
    const struct PosixTimer *const posix = look_up(id, 0);
    return posix == NULL ? errno_result(EINVAL) : posix->timer.signal.delivered_overrun;
}
