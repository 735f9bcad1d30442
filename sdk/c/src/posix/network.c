// Host names, which the node's resolver looks up.
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <errno.h>
#include <netdb.h>
#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "network.h"

// Most addresses of one name.
#define MOST 64
#define WEAK __attribute__((weak))

// Objects that were compiled with earlier headers refer to the variable itself.
#undef h_errno
_Thread_local int h_errno;

int *__h_errno_location(void) { return &h_errno; }

const struct in6_addr in6addr_any = IN6ADDR_ANY_INIT;
const struct in6_addr in6addr_loopback = IN6ADDR_LOOPBACK_INIT;

// Some libcs have these.
WEAK in_addr_t inet_addr(const char *text)
{
    struct in_addr address;
    return inet_aton(text, &address) != 0 ? address.s_addr : (in_addr_t)-1;
}

WEAK char *inet_ntoa(struct in_addr address)
{
    static _Thread_local char text[16];
    const unsigned char *part = (const unsigned char *)&address;
    snprintf(text, sizeof text, "%d.%d.%d.%d", part[0], part[1], part[2], part[3]);
    return text;
}

// The host's limit on the length of a name.
#define MAX_NAME_LENGTH 255

// Parses an IPv4 address, or an IPv6 address with an optional numeric scope. Returns whether `name` is one.
static int parse_address(const char *name, struct host_address *into)
{
    struct in_addr v4;
    memset(into, 0, sizeof *into);
    if (inet_aton(name, &v4) != 0) {
        memcpy(into->address, &v4, sizeof v4);
        into->version = 4;
        return 1;
    }
    char text[INET6_ADDRSTRLEN] = "";
    const size_t length = strcspn(name, "%");
    if (length >= sizeof text || inet_pton(AF_INET6, memcpy(text, name, length), into->address) != 1)
        return 0;
    into->version = 6;
    if (name[length] == '\0')
        return 1;
    const char *scope = name + length + 1;
    into->scope = (uint32_t)strtoul(scope, NULL, 10);
    return scope[0] != '\0' && scope[strspn(scope, "0123456789")] == '\0';
}

// Returns the number of addresses, or an error of getaddrinfo.
static int resolve(const char *name, struct host_address *into)
{
    const size_t length = strlen(name);
    if (length == 0 || length > MAX_NAME_LENGTH)
        return EAI_NONAME;
    const int count = host_resolve(name, length, into, MOST);
    switch (count) {
    case -ENOENT: return EAI_NONAME;
    case -EAGAIN: return EAI_AGAIN;
    case -ENOTRECOVERABLE: return EAI_FAIL;
    case -ENOMEM: return EAI_MEMORY;
    }
    if (count >= 0)
        return count;
    errno = -count;
    return EAI_SYSTEM;
}

static void map_to_v6(struct host_address *address)
{
    memcpy(address->address + 12, address->address, 4);
    memset(address->address, 0, 10);
    memset(address->address + 10, 0xff, 2);
    address->version = 6;
}

// Finds the addresses of a name in one family, or in all. Returns their number, or an error of getaddrinfo.
static int addresses_of(const char *name, int family, int flags, struct host_address *into)
{
    const int is_numeric = parse_address(name, into);
    const int count = is_numeric ? 1 : (flags & AI_NUMERICHOST) != 0 ? EAI_NONAME : resolve(name, into);
    if (count < 0)
        return count;
    int has_v6 = 0, kept = 0;
    for (int at = 0; at < count; ++at)
        has_v6 |= into[at].version == 6;
    const int maps = family == AF_INET6 && (flags & AI_V4MAPPED) != 0 && (!has_v6 || (flags & AI_ALL) != 0);
    for (int at = 0; at < count; ++at) {
        if (maps && into[at].version == 4)
            map_to_v6(&into[at]);
        if (family == AF_UNSPEC || into[at].version == (family == AF_INET ? 4 : 6))
            into[kept++] = into[at];
    }
    return kept > 0 ? kept : is_numeric ? EAI_ADDRFAMILY : EAI_NODATA;
}

// One entry, with its address and its name behind it.
static struct addrinfo *entry(const struct host_address *address, int type, const char *name)
{
    struct whole {
        struct addrinfo info;
        struct sockaddr_storage address;
        char name[];
    };
    const size_t length = name == NULL ? 0 : strlen(name) + 1;
    struct whole *made = calloc(1, sizeof *made + length);
    if (made == NULL)
        return NULL;
    socklen_t room = sizeof made->address;
    faasm_show_address(address, (struct sockaddr *)&made->address, &room);
    made->info.ai_family = address->version == 4 ? AF_INET : AF_INET6;
    made->info.ai_socktype = type;
    made->info.ai_protocol = type == SOCK_STREAM ? IPPROTO_TCP : IPPROTO_UDP;
    made->info.ai_addrlen = room;
    made->info.ai_addr = (struct sockaddr *)&made->address;
    if (name != NULL)
        made->info.ai_canonname = memcpy(made->name, name, length);
    return &made->info;
}

// The two kinds of socket for which getaddrinfo returns entries.
enum { TRANSPORT_COUNT = 2 };
static const struct transport {
    int type, protocol;
    const char *name;
} transports[TRANSPORT_COUNT] = {{SOCK_STREAM, IPPROTO_TCP, "tcp"}, {SOCK_DGRAM, IPPROTO_UDP, "udp"}};

// Returns the port of a service, or an error of getaddrinfo.
static int port_of(const char *name, const struct transport *transport, int flags)
{
    if (name == NULL)
        return 0;
    char *end;
    const long port = strtol(name, &end, 10);
    if (*end == '\0')
        return port >= 0 && port <= 65535 ? (int)port : EAI_SERVICE;
    if ((flags & AI_NUMERICSERV) != 0)
        return EAI_NONAME;
    struct servent storage, *service;
    getservbyname_r(name, transport->name, &storage, NULL, 0, &service);
    return service == NULL ? EAI_SERVICE : ntohs((uint16_t)service->s_port);
}

// Finds the service's port for each transport, which is negative if the transport does not apply. Returns 0 if any
// applies, and otherwise an error of getaddrinfo.
static int find_ports(const char *name, const struct addrinfo *hints, int ports[TRANSPORT_COUNT])
{
    int error = EAI_SOCKTYPE;
    for (int kind = 0; kind < TRANSPORT_COUNT; ++kind) {
        const struct transport *transport = &transports[kind];
        ports[kind] = -1;
        if ((hints->ai_socktype != 0 && hints->ai_socktype != transport->type) ||
            (hints->ai_protocol != 0 && hints->ai_protocol != transport->protocol))
            continue;
        ports[kind] = port_of(name, transport, hints->ai_flags);
        error = error == 0 || ports[kind] >= 0 ? 0 : ports[kind];
    }
    return error;
}

int getaddrinfo(const char *__restrict name, const char *__restrict service_name,
                const struct addrinfo *__restrict hints, struct addrinfo **__restrict found)
{
    static const struct addrinfo any = {0};
    const int known_flags = AI_PASSIVE | AI_CANONNAME | AI_NUMERICHOST | AI_V4MAPPED | AI_ALL |
                            AI_ADDRCONFIG | AI_NUMERICSERV;
    const struct addrinfo *asked = hints == NULL ? &any : hints;
    const int family = asked->ai_family, flags = asked->ai_flags;
    struct host_address addresses[MOST];
    int ports[TRANSPORT_COUNT];
    *found = NULL;
    if (name == NULL && service_name == NULL)
        return EAI_NONAME;
    if ((flags & ~known_flags) != 0 || (name == NULL && (flags & AI_CANONNAME) != 0))
        return EAI_BADFLAGS;
    if (family != AF_UNSPEC && family != AF_INET && family != AF_INET6)
        return EAI_FAMILY;
    const int error = find_ports(service_name, asked, ports);
    if (error != 0)
        return error;
    int count;
    if (name != NULL) {
        count = addresses_of(name, family, flags, addresses);
    } else {
        // Without a name it is this machine.
        const int is_passive = (flags & AI_PASSIVE) != 0;
        count = family == AF_INET6 ? 0 : addresses_of(is_passive ? "0.0.0.0" : "127.0.0.1",
                                                      AF_INET, 0, addresses);
        if (family != AF_INET)
            count += addresses_of(is_passive ? "::" : "::1", AF_INET6, 0, addresses + count);
    }
    if (count < 0)
        return count;
    const char *canonical = (flags & AI_CANONNAME) != 0 ? name : NULL;
    struct addrinfo **last = found;
    for (int at = 0; at < count; ++at) {
        for (int kind = 0; kind < TRANSPORT_COUNT; ++kind) {
            if (ports[kind] < 0)
                continue;
            addresses[at].port = (uint16_t)ports[kind];
            *last = entry(&addresses[at], transports[kind].type, canonical);
            if (*last == NULL) {
                freeaddrinfo(*found);
                *found = NULL;
                return EAI_MEMORY;
            }
            canonical = NULL;
            last = &(*last)->ai_next;
        }
    }
    return 0;
}

void freeaddrinfo(struct addrinfo *found)
{
    while (found != NULL) {
        struct addrinfo *next = found->ai_next;
        free(found);
        found = next;
    }
}

// Only these addresses have a name. A reverse lookup would be a query that no network rule covers.
static int is_localhost(const void *address, int family)
{
    return family == AF_INET ? memcmp(address, (const unsigned char[]){127, 0, 0, 1}, 4) == 0
                             : memcmp(address, &in6addr_loopback, sizeof in6addr_loopback) == 0;
}

static int copy_name(const char *name, char *into, socklen_t size)
{
    if (strlen(name) >= size)
        return EAI_OVERFLOW;
    strcpy(into, name);
    return 0;
}

static int format_host(const struct sockaddr *address, char *into, socklen_t size, int flags)
{
    const int family = address->sa_family;
    const struct sockaddr_in6 *v6 = (const struct sockaddr_in6 *)address;
    const void *bytes = &v6->sin6_addr;
    if (family == AF_INET)
        bytes = &((const struct sockaddr_in *)address)->sin_addr;
    if ((flags & NI_NUMERICHOST) == 0 && is_localhost(bytes, family))
        return copy_name("localhost", into, size);
    if ((flags & NI_NAMEREQD) != 0)
        return EAI_NONAME;
    char text[INET6_ADDRSTRLEN + sizeof "%4294967295"];
    inet_ntop(family, bytes, text, sizeof text);
    if (family == AF_INET6 && v6->sin6_scope_id != 0)
        sprintf(text + strlen(text), "%%%u", (unsigned)v6->sin6_scope_id);
    return copy_name(text, into, size);
}

static int format_service(in_port_t port, char *into, socklen_t size, int flags)
{
    struct servent storage, *service = NULL;
    if ((flags & NI_NUMERICSERV) == 0)
        getservbyport_r(port, (flags & NI_DGRAM) != 0 ? "udp" : "tcp", &storage, NULL, 0, &service);
    char number[sizeof "65535"];
    snprintf(number, sizeof number, "%d", ntohs(port));
    return copy_name(service != NULL ? service->s_name : number, into, size);
}

int getnameinfo(const struct sockaddr *__restrict address, socklen_t length,
                char *__restrict name, socklen_t name_size, char *__restrict service_name,
                socklen_t service_size, int flags)
{
    if ((flags & ~(NI_NUMERICHOST | NI_NUMERICSERV | NI_NOFQDN | NI_NAMEREQD | NI_DGRAM)) != 0)
        return EAI_BADFLAGS;
    const int is_v4 = length >= sizeof(struct sockaddr_in) && address->sa_family == AF_INET;
    // The libc pads this structure to 32 bytes.
    const int is_v6 = length >= offsetof(struct sockaddr_in6, sin6_scope_id) + sizeof(uint32_t) &&
                      address->sa_family == AF_INET6;
    if (!is_v4 && !is_v6)
        return EAI_FAMILY;
    const int error = name != NULL && name_size > 0 ? format_host(address, name, name_size, flags) : 0;
    if (error != 0 || service_name == NULL || service_size == 0)
        return error;
    const in_port_t port = is_v4 ? ((const struct sockaddr_in *)address)->sin_port
                                 : ((const struct sockaddr_in6 *)address)->sin6_port;
    return format_service(port, service_name, service_size, flags);
}

const char *gai_strerror(int error)
{
    switch (error) {
    case 0: return "Success";
    case EAI_BADFLAGS: return "Bad value for ai_flags";
    case EAI_NONAME: return "Name or service not known";
    case EAI_AGAIN: return "Temporary failure in name resolution";
    case EAI_FAIL: return "Non-recoverable failure in name resolution";
    case EAI_NODATA: return "No address associated with hostname";
    case EAI_FAMILY: return "ai_family not supported";
    case EAI_SOCKTYPE: return "ai_socktype not supported";
    case EAI_SERVICE: return "Servname not supported for ai_socktype";
    case EAI_ADDRFAMILY: return "Address family for hostname not supported";
    case EAI_MEMORY: return "Memory allocation failure";
    case EAI_SYSTEM: return "System error";
    case EAI_OVERFLOW: return "Result too large for supplied buffer";
    default: return "Unknown error";
    }
}

static int h_errno_of(int error)
{
    switch (error) {
    case EAI_NONAME:
    case EAI_ADDRFAMILY: return HOST_NOT_FOUND;
    case EAI_AGAIN: return TRY_AGAIN;
    case EAI_NODATA: return NO_DATA;
    default: return NO_RECOVERY;
    }
}

int gethostbyname2_r(const char *name, int family, struct hostent *host, char *room, size_t size,
                     struct hostent **found, int *error)
{
    struct host_address addresses[MOST];
    const int count = addresses_of(name, family, 0, addresses);
    const size_t each = family == AF_INET ? 4 : 16, text = strlen(name) + 1;
    *found = NULL;
    if (count < 0) {
        *error = h_errno_of(count);
        return count == EAI_AGAIN ? EAGAIN : 0;
    }
    // The lists, which must be aligned; the addresses; the name.
    const size_t skipped = -(uintptr_t)room % sizeof(char *);
    const size_t lists = ((size_t)count + 2) * sizeof(char *);
    if (size < skipped + lists + (size_t)count * each + text) {
        *error = NETDB_INTERNAL;
        return errno = ERANGE;
    }
    char **list = (char **)(room + skipped), *bytes = room + skipped + lists;
    for (int at = 0; at < count; ++at)
        list[at] = memcpy(bytes + (size_t)at * each, addresses[at].address, each);
    list[count] = list[count + 1] = NULL;
    char *own = memcpy(bytes + (size_t)count * each, name, text);
    *host = (struct hostent){own, list + count + 1, family, (int)each, list};
    *found = host;
    return 0;
}

int gethostbyname_r(const char *name, struct hostent *host, char *room, size_t size,
                    struct hostent **found, int *error)
{
    return gethostbyname2_r(name, AF_INET, host, room, size, found, error);
}

struct hostent *gethostbyname2(const char *name, int family)
{
    static struct hostent host;
    static char room[4096];
    struct hostent *found;
    gethostbyname2_r(name, family, &host, room, sizeof room, &found, &h_errno);
    return found;
}

struct hostent *gethostbyname(const char *name) { return gethostbyname2(name, AF_INET); }

static int has_host_name(const void *address, socklen_t length, int family)
{
    const int is_valid = (family == AF_INET && length == 4) || (family == AF_INET6 && length == 16);
    return is_valid && is_localhost(address, family);
}

int gethostbyaddr_r(const void *address, socklen_t length, int family, struct hostent *host,
                    char *buffer, size_t size, struct hostent **found, int *error)
{
    if (has_host_name(address, length, family))
        return gethostbyname2_r("localhost", family, host, buffer, size, found, error);
    *found = NULL;
    *error = HOST_NOT_FOUND;
    return 0;
}

struct hostent *gethostbyaddr(const void *address, socklen_t length, int family)
{
    if (has_host_name(address, length, family))
        return gethostbyname2("localhost", family);
    h_errno = HOST_NOT_FOUND;
    return NULL;
}

static int has_listed_hosts;

struct hostent *gethostent(void)
{
    struct hostent *next = has_listed_hosts ? NULL : gethostbyname("localhost");
    has_listed_hosts = 1;
    return next;
}

void endhostent(void) { has_listed_hosts = 0; }

void sethostent(int stay_open)
{
    (void)stay_open;
    endhostent();
}

const char *hstrerror(int error)
{
    switch (error) {
    case NETDB_SUCCESS: return "Resolver Error 0 (no error)";
    case HOST_NOT_FOUND: return "Unknown host";
    case TRY_AGAIN: return "Host name lookup failure";
    case NO_RECOVERY: return "Unknown server error";
    case NO_DATA: return "No address associated with name";
    default: return error < 0 ? "Resolver internal error" : "Unknown resolver error";
    }
}

void herror(const char *message)
{
    const int has_prefix = message != NULL && *message != '\0';
    fprintf(stderr, "%s%s%s\n", has_prefix ? message : "", has_prefix ? ": " : "", hstrerror(h_errno));
}
