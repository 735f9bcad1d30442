// What the host offers in module `faasm` of the network. What fails gives -errno.
#ifndef FAASM_SRC_NETWORK_H
#define FAASM_SRC_NETWORK_H

#include <stddef.h>
#include <stdint.h>
#include <sys/socket.h>
#include <sys/uio.h>

#include "../imports.h"

// An address as the host has it.
struct host_address {
    unsigned char address[16]; // of IPv4 the first 4
    uint32_t scope;
    uint16_t port;
    unsigned char version; // 4, 6, or 0 for none
    unsigned char is_cut;  // of a datagram that was longer than there was room
};

// Options, each one number.
enum {
    HOST_ERROR = 1,
    HOST_PROTOCOL = 2,
    HOST_VERSION = 3,
    HOST_NONBLOCKING = 4,
    HOST_RECEIVE_TIMEOUT = 5,
    HOST_SEND_TIMEOUT = 6,
    HOST_REUSE_ADDRESS = 7,
    HOST_KEEP_ALIVE = 8,
    HOST_NO_DELAY = 9,
    HOST_RECEIVE_BUFFER = 10,
    HOST_SEND_BUFFER = 11,
    HOST_DROP_AT_CLOSE = 12,
    HOST_ONLY_V6 = 13,
    HOST_HOPS = 14,
    HOST_KEEP_IDLE = 15,
    HOST_KEEP_INTERVAL = 16,
    HOST_KEEP_COUNT = 17,
    HOST_BROADCAST = 18,
    HOST_TYPE = 19, // 0 for a stream, 1 for datagrams, 2 for sequenced packets
    HOST_READABLE_BYTES = 20,
    HOST_USER_TIMEOUT = 21,
    HOST_QUICK_ACK = 22,
    HOST_CORK = 23,
};

FAASM_IMPORT("socket") int32_t host_socket(int version, int protocol);
FAASM_IMPORT("socket_pair") int32_t host_socket_pair(int type, int ends[2]);
FAASM_IMPORT("socket_connect") int32_t host_connect(int fd, const struct host_address *to);
FAASM_IMPORT("socket_bind") int32_t host_bind(int fd, const struct host_address *at);
FAASM_CONVERTED_IMPORT("socket_send")
int32_t host_send(int fd, const struct iovec *data, size_t count, int flags,
                  const struct host_address *to);
FAASM_CONVERTED_IMPORT("socket_receive")
int32_t host_receive(int fd, const struct iovec *into, size_t count, int flags,
                     struct host_address *from);
FAASM_IMPORT("socket_shutdown") int32_t host_shutdown(int fd, int how);
FAASM_IMPORT("socket_address")
int32_t host_socket_address(int fd, int of_peer, struct host_address *into);
FAASM_IMPORT("socket_get") int64_t host_socket_get(int fd, int option);
FAASM_IMPORT("socket_set") int32_t host_socket_set(int fd, int option, int64_t value);
FAASM_IMPORT("socket_resolve")
int32_t host_resolve(const char *name, size_t length, struct host_address *into, size_t most);

// Writes an address as the libc has it, cut to its room; `length` then says how long it is.
void faasm_show_address(const struct host_address *from, struct sockaddr *into, socklen_t *length);

#endif
