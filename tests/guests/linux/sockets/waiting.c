// poll and select on pipes and socket pairs, and waits that another thread completes.
// cc: -pthread
#include "report.h"

#include <fcntl.h>
#include <pthread.h>
#include <sys/eventfd.h>
#include <sys/ioctl.h>
#include <sys/select.h>
#include <sys/socket.h>
#include <unistd.h>

enum { TRANSFER_SIZE = 3 << 20, ROUND_TRIPS = 200 };

static char buffer[TRANSFER_SIZE], copy[TRANSFER_SIZE];
static int ends[2];

// Puts the descriptor into the sets that `sets` names: r, w and e.
static void report_select(const char *what, int fd, const char *sets)
{
    fd_set in[3];
    for (int set = 0; set < 3; ++set) {
        FD_ZERO(&in[set]);
        if (strchr(sets, "rwe"[set]) != NULL)
            FD_SET(fd, &in[set]);
    }
    struct timeval timeout = {0, 5000};
    const int count = select(fd + 1, &in[0], &in[1], &in[2], &timeout);
    printf("select, %s: %d %s, sets %d%d%d", what, count, error_name(count < 0 ? errno : 0),
           !!FD_ISSET(fd, &in[0]), !!FD_ISSET(fd, &in[1]), !!FD_ISSET(fd, &in[2]));
    printf("%s\n", count == 0 && timeout.tv_usec == 0 ? ", no time remains" : "");
}

static void pipes(void)
{
    int count = -1;
    REPORT(pipe2(ends, O_NONBLOCK));
    REPORT(read(ends[0], buffer, 1));
    REPORT(ioctl(ends[0], FIONREAD, &count) == 0 ? count : -1);
    report_poll("empty read end", ends[0], POLLIN | POLLOUT, 0);
    report_poll("write end", ends[1], POLLIN | POLLOUT, 0);
    report_poll("only urgent data", ends[0], POLLPRI, 5);
    REPORT(write(ends[1], buffer, sizeof buffer) > 0);
    REPORT(read(ends[0], buffer, 1));
    report_poll("almost full", ends[1], POLLOUT, 0);
    close(ends[1]);
    report_poll("data, no writer", ends[0], POLLIN, 0);
    REPORT(ioctl(ends[0], FIONREAD, &count) == 0 && read(ends[0], buffer, sizeof buffer) == count);
    report_poll("no data, no writer", ends[0], POLLIN, 0);
    report_select("no writer", ends[0], "rwe");
    report_select("no writer, not for reading", ends[0], "we");
    close(ends[0]);
    report_poll("closed", ends[0], 0, LONG_WAIT_MS);
    report_poll("negative", -1, POLLIN, 0);
    report_select("closed", ends[0], "e");
    REPORT(pipe(ends));
    close(ends[0]);
    report_poll("no reader", ends[1], POLLOUT, 0);
    report_select("no reader", ends[1], "rwe");
    close(ends[1]);
    REPORT(poll(NULL, 0, 1));
    REPORT(ppoll(NULL, 0, &(struct timespec){0, -1}, NULL));
    REPORT(select(-1, NULL, NULL, NULL, NULL));
    const int file = open("file", O_RDWR | O_CREAT, 0600);
    report_poll("file", file, POLLIN | POLLOUT, 0);
    report_select("file", file, "rwe");
    REPORT(unlink("file"));
}

static void *close_peer(void *unused)
{
    pause_briefly();
    close(ends[1]);
    return unused;
}

static void *shut_down_peer(void *unused)
{
    pause_briefly();
    shutdown(ends[1], SHUT_WR);
    return unused;
}

static void *signal_counter(void *unused)
{
    pause_briefly();
    eventfd_write(ends[0], 1);
    return unused;
}

static void poll_during(const char *what, short events, void *(*action)(void *))
{
    pthread_t thread;
    pthread_create(&thread, NULL, action, NULL);
    report_poll(what, ends[0], events, LONG_WAIT_MS);
    pthread_join(thread, NULL);
}

static void *echo(void *unused)
{
    char chunk[5000];
    for (ssize_t size; (size = read(ends[1], chunk, sizeof chunk)) > 0;)
        send(ends[1], chunk, (size_t)size, 0);
    close(ends[1]);
    return unused;
}

static void *send_all(void *sent)
{
    *(ssize_t *)sent = send(ends[0], buffer, sizeof buffer, 0);
    return NULL;
}

// It wakes up for the same socket as the reader, and must not consume the reader's wake-ups.
static void *watch_for_shutdown(void *unused)
{
    poll(&(struct pollfd){ends[0], POLLRDHUP, 0}, 1, -1);
    return unused;
}

static void transfers(void)
{
    pthread_t server, sender, watcher;
    socketpair(AF_UNIX, SOCK_STREAM, 0, ends);
    pthread_create(&server, NULL, echo, NULL);
    pthread_create(&watcher, NULL, watch_for_shutdown, NULL);
    int trips = 0;
    while (trips < ROUND_TRIPS && write(ends[0], "x", 1) == 1 && read(ends[0], copy, 1) == 1)
        ++trips;
    REPORT(trips);
    for (int index = 0; index < TRANSFER_SIZE; ++index)
        buffer[index] = (char)(index % 251);
    ssize_t sent;
    pthread_create(&sender, NULL, send_all, &sent);
    REPORT(recv(ends[0], copy, sizeof copy, MSG_WAITALL));
    pthread_join(sender, NULL);
    REPORT(sent);
    REPORT(memcmp(buffer, copy, sizeof copy) == 0);
    shutdown(ends[0], SHUT_WR);
    REPORT(read(ends[0], copy, 1));
    pthread_join(server, NULL);
    pthread_join(watcher, NULL);
}

int main(void)
{
    pipes();
    REPORT(pipe(ends));
    REPORT(write(ends[1], "x", 1));
    poll_during("the writer closes", 0, close_peer);
    socketpair(AF_UNIX, SOCK_STREAM, 0, ends);
    REPORT(write(ends[1], "x", 1));
    poll_during("the peer shuts down", POLLRDHUP, shut_down_peer);
    poll_during("the peer closes", 0, close_peer);
    ends[0] = eventfd(0, 0);
    poll_during("the counter is incremented", POLLIN, signal_counter);
    transfers();
}
