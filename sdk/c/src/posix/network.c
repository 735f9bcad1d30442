// Names of hosts, services and protocols. Hosts are looked up by the resolver of the node.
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

_Thread_local int h_errno;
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

// The services that programs name, on the same port with TCP and UDP.
static const struct {
    const char *name;
    int port;
} services[] = {
    {"ftp", 21},    {"ssh", 22},    {"telnet", 23},      {"smtp", 25},  {"domain", 53},
    {"http", 80},   {"pop3", 110},  {"ntp", 123},        {"imap", 143}, {"snmp", 161},
    {"ldap", 389},  {"https", 443}, {"submission", 587}, {"ldaps", 636}, {"imaps", 993},
    {"pop3s", 995}, {"mysql", 3306}, {"postgresql", 5432},
};
#define SERVICES (sizeof services / sizeof *services)

static struct servent *service(size_t at, const char *protocol)
{
    static struct servent found;
    static char *none[] = {NULL};
    if (at >= SERVICES)
        return NULL;
    const char *given = protocol == NULL ? "tcp" : protocol;
    found = (struct servent){(char *)services[at].name, none, htons((uint16_t)services[at].port),
                             (char *)given};
    return &found;
}

struct servent *getservbyname(const char *name, const char *protocol)
{
    size_t at = 0;
    while (at < SERVICES && strcmp(services[at].name, name) != 0)
        ++at;
    return service(at, protocol);
}

struct servent *getservbyport(int port, const char *protocol)
{
    size_t at = 0;
    while (at < SERVICES && services[at].port != ntohs((uint16_t)port))
        ++at;
    return service(at, protocol);
}

struct protoent *getprotobyname(const char *name)
{
    static char *none[] = {NULL};
    static struct protoent known[] = {
        {"ip", none, IPPROTO_IP}, {"tcp", none, IPPROTO_TCP}, {"udp", none, IPPROTO_UDP}};
    for (size_t at = 0; at < sizeof known / sizeof *known; ++at)
        if (strcmp(known[at].p_name, name) == 0)
            return &known[at];
    return NULL;
}

// The addresses of a name, of this family or of any: how many, or an error of getaddrinfo.
static int addresses_of(const char *name, int family, int flags, struct host_address *into)
{
    struct in_addr v4;
    int count = 1;
    memset(into, 0, sizeof *into);
    if (inet_aton(name, &v4) != 0) {
        memcpy(into->address, &v4, sizeof v4);
        into->version = 4;
    } else if (inet_pton(AF_INET6, name, into->address) == 1) {
        into->version = 6;
    } else if ((flags & AI_NUMERICHOST) != 0) {
        return EAI_NONAME;
    } else {
        count = host_resolve(name, strlen(name), into, MOST);
    }
    if (count < 0) {
        errno = -count;
        return errno == ENOENT ? EAI_NONAME : errno == EAGAIN ? EAI_AGAIN : EAI_SYSTEM;
    }
    int kept = 0;
    for (int at = 0; at < count; ++at)
        if (family == AF_UNSPEC || into[at].version == (family == AF_INET ? 4 : 6))
            into[kept++] = into[at];
    return kept > 0 ? kept : EAI_NONAME;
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

static int port_of(const char *name, int flags)
{
    if (name == NULL)
        return 0;
    char *end;
    const long port = strtol(name, &end, 10);
    if (*name != '\0' && *end == '\0')
        return port >= 0 && port <= 65535 ? (int)port : EAI_SERVICE;
    const struct servent *known = (flags & AI_NUMERICSERV) != 0 ? NULL : getservbyname(name, NULL);
    return known == NULL ? EAI_SERVICE : ntohs((uint16_t)known->s_port);
}

int getaddrinfo(const char *__restrict name, const char *__restrict service_name,
                const struct addrinfo *__restrict hints, struct addrinfo **__restrict found)
{
    static const struct addrinfo any = {0};
    const struct addrinfo *asked = hints == NULL ? &any : hints;
    const int type = asked->ai_socktype, family = asked->ai_family, flags = asked->ai_flags;
    struct host_address addresses[MOST];
    *found = NULL;
    if (name == NULL && service_name == NULL)
        return EAI_NONAME;
    if (family != AF_UNSPEC && family != AF_INET && family != AF_INET6)
        return EAI_FAMILY;
    if (type != 0 && type != SOCK_STREAM && type != SOCK_DGRAM)
        return EAI_SOCKTYPE;
    const int port = port_of(service_name, flags);
    if (port < 0)
        return port;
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
        addresses[at].port = (uint16_t)port;
        for (int kind = 0; kind < 2; ++kind) {
            const int this_type = kind == 0 ? SOCK_STREAM : SOCK_DGRAM;
            const int protocol = kind == 0 ? IPPROTO_TCP : IPPROTO_UDP;
            if ((type != 0 && type != this_type) ||
                (asked->ai_protocol != 0 && asked->ai_protocol != protocol))
                continue;
            *last = entry(&addresses[at], this_type, canonical);
            if (*last == NULL) {
                freeaddrinfo(*found);
                *found = NULL;
                return EAI_MEMORY;
            }
            canonical = NULL;
            last = &(*last)->ai_next;
        }
    }
    return *found == NULL ? EAI_SOCKTYPE : 0;
}

void freeaddrinfo(struct addrinfo *found)
{
    while (found != NULL) {
        struct addrinfo *next = found->ai_next;
        free(found);
        found = next;
    }
}

// Addresses have no names here: they are shown as numbers.
int getnameinfo(const struct sockaddr *__restrict address, socklen_t length,
                char *__restrict name, socklen_t name_size, char *__restrict service_name,
                socklen_t service_size, int flags)
{
    const int is_v4 = length >= sizeof(struct sockaddr_in) && address->sa_family == AF_INET;
    const int is_v6 = length >= sizeof(struct sockaddr_in6) && address->sa_family == AF_INET6;
    const struct sockaddr_in *v4 = (const struct sockaddr_in *)address;
    const struct sockaddr_in6 *v6 = (const struct sockaddr_in6 *)address;
    if (!is_v4 && !is_v6)
        return EAI_FAMILY;
    if ((flags & NI_NAMEREQD) != 0)
        return EAI_NONAME;
    const void *bytes = is_v4 ? (const void *)&v4->sin_addr : &v6->sin6_addr;
    if (name != NULL && name_size > 0 &&
        inet_ntop(address->sa_family, bytes, name, name_size) == NULL)
        return EAI_OVERFLOW;
    if (service_name == NULL || service_size == 0)
        return 0;
    const int port = is_v4 ? v4->sin_port : v6->sin6_port;
    const struct servent *known =
        (flags & NI_NUMERICSERV) != 0 ? NULL : getservbyport(port, NULL);
    const int written = known != NULL
                            ? snprintf(service_name, service_size, "%s", known->s_name)
                            : snprintf(service_name, service_size, "%d", ntohs((uint16_t)port));
    return written < (int)service_size ? 0 : EAI_OVERFLOW;
}

const char *gai_strerror(int error)
{
    switch (error) {
    case 0: return "Success";
    case EAI_NONAME: return "Name or service not known";
    case EAI_AGAIN: return "Temporary failure in name resolution";
    case EAI_FAMILY: return "Address family not supported";
    case EAI_SOCKTYPE: return "Socket type not supported";
    case EAI_SERVICE: return "Service not known";
    case EAI_MEMORY: return "Out of memory";
    case EAI_SYSTEM: return "System error (see errno)";
    case EAI_OVERFLOW: return "Argument buffer overflow";
    default: return "Name resolution failed";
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
        *error = count == EAI_NONAME ? HOST_NOT_FOUND : count == EAI_AGAIN ? TRY_AGAIN : NO_RECOVERY;
        return 0;
    }
    // The lists, which must be aligned; the addresses; the name.
    const size_t skipped = -(uintptr_t)room % sizeof(char *);
    const size_t lists = ((size_t)count + 2) * sizeof(char *);
    if (size < skipped + lists + (size_t)count * each + text)
        return ERANGE;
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
    if (gethostbyname2_r(name, family, &host, room, sizeof room, &found, &h_errno) != 0)
        h_errno = NO_RECOVERY;
    return found;
}

struct hostent *gethostbyname(const char *name) { return gethostbyname2(name, AF_INET); }

struct hostent *gethostbyaddr(const void *address, socklen_t length, int type)
{
    (void)address, (void)length, (void)type;
    h_errno = HOST_NOT_FOUND;
    return NULL;
}

const char *hstrerror(int error)
{
    return error == HOST_NOT_FOUND ? "Unknown host"
           : error == TRY_AGAIN    ? "Host name lookup failure"
                                   : "Unknown server error";
}

void herror(const char *message) { fprintf(stderr, "%s: %s\n", message, hstrerror(h_errno)); }
