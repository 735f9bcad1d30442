// The databases of services, protocols and networks. They are built in, so that all nodes give the same answers.
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <netdb.h>
#include <string.h>

#define COUNT(array) (sizeof(array) / sizeof *(array))

enum { TCP = 1, UDP = 2 };

static struct service {
    char *name;
    uint16_t port;
    uint8_t protocols;
    char *aliases[2];
} services[] = {
    {"echo", 7, TCP | UDP, {0}},
    {"discard", 9, TCP | UDP, {0}},
    {"daytime", 13, TCP | UDP, {0}},
    {"chargen", 19, TCP | UDP, {0}},
    {"ftp-data", 20, TCP, {0}},
    {"ftp", 21, TCP, {0}},
    {"ssh", 22, TCP, {0}},
    {"telnet", 23, TCP, {0}},
    {"smtp", 25, TCP, {"mail"}},
    {"time", 37, TCP | UDP, {0}},
    {"whois", 43, TCP, {"nicname"}},
    {"domain", 53, TCP | UDP, {0}},
    {"tftp", 69, UDP, {0}},
    {"gopher", 70, TCP, {0}},
    {"finger", 79, TCP, {0}},
    {"http", 80, TCP, {"www"}},
    {"kerberos", 88, TCP | UDP, {0}},
    {"pop3", 110, TCP, {"pop-3"}},
    {"sunrpc", 111, TCP | UDP, {"portmapper"}},
    {"auth", 113, TCP, {"ident"}},
    {"nntp", 119, TCP, {0}},
    {"ntp", 123, UDP, {0}},
    {"imap2", 143, TCP, {"imap"}},
    {"snmp", 161, TCP | UDP, {0}},
    {"snmp-trap", 162, TCP | UDP, {"snmptrap"}},
    {"ldap", 389, TCP | UDP, {0}},
    {"https", 443, TCP | UDP, {0}},
    {"microsoft-ds", 445, TCP, {0}},
    {"submissions", 465, TCP, {"smtps"}},
    {"syslog", 514, UDP, {0}},
    {"rtsp", 554, TCP | UDP, {0}},
    {"submission", 587, TCP, {0}},
    {"ipp", 631, TCP, {0}},
    {"ldaps", 636, TCP | UDP, {0}},
    {"domain-s", 853, TCP | UDP, {0}},
    {"rsync", 873, TCP, {0}},
    {"ftps", 990, TCP, {0}},
    {"imaps", 993, TCP, {0}},
    {"pop3s", 995, TCP, {0}},
    {"socks", 1080, TCP, {0}},
    {"ms-sql-s", 1433, TCP, {0}},
    {"radius", 1812, TCP | UDP, {0}},
    {"nfs", 2049, TCP | UDP, {0}},
    {"mysql", 3306, TCP, {0}},
    {"svn", 3690, TCP, {"subversion"}},
    {"sip", 5060, TCP | UDP, {0}},
    {"xmpp-client", 5222, TCP, {0}},
    {"postgresql", 5432, TCP, {"postgres"}},
    {"amqp", 5672, TCP, {0}},
    {"redis", 6379, TCP, {0}},
    {"http-alt", 8080, TCP, {"webcache"}},
    {"git", 9418, TCP, {0}},
};

// Each service has two entries, the first for TCP and the second for UDP. Returns whether this one exists.
static int get_service(size_t index, struct servent *into)
{
    struct service *service = &services[index / 2];
    const int is_tcp = index % 2 == 0;
    *into = (struct servent){service->name, service->aliases, htons(service->port),
                             is_tcp ? "tcp" : "udp"};
    return (service->protocols & (is_tcp ? TCP : UDP)) != 0;
}

static int has_name(const char *official, char *const *aliases, const char *name)
{
    return strcmp(official, name) == 0 || (aliases[0] != NULL && strcmp(aliases[0], name) == 0);
}

// Searches by name, or by port if `name` is NULL.
static struct servent *find_service(const char *name, int port, const char *protocol,
                                    struct servent *into)
{
    for (size_t index = 0; index < 2 * COUNT(services); ++index) {
        struct servent entry;
        if (!get_service(index, &entry) || (protocol != NULL && strcmp(entry.s_proto, protocol) != 0))
            continue;
        if (name != NULL ? has_name(entry.s_name, entry.s_aliases, name) : entry.s_port == port) {
            *into = entry;
            return into;
        }
    }
    return NULL;
}

// All strings are static, so the reentrant functions do not need their buffer.
int getservbyname_r(const char *name, const char *protocol, struct servent *into, char *buffer,
                    size_t size, struct servent **found)
{
    (void)buffer, (void)size;
    *found = find_service(name, 0, protocol, into);
    return 0;
}

int getservbyport_r(int port, const char *protocol, struct servent *into, char *buffer, size_t size,
                    struct servent **found)
{
    (void)buffer, (void)size;
    *found = find_service(NULL, port, protocol, into);
    return 0;
}

static _Thread_local struct servent last_service;
static size_t next_service;

struct servent *getservbyname(const char *name, const char *protocol)
{
    return find_service(name, 0, protocol, &last_service);
}

struct servent *getservbyport(int port, const char *protocol)
{
    return find_service(NULL, port, protocol, &last_service);
}

struct servent *getservent(void)
{
    while (next_service < 2 * COUNT(services))
        if (get_service(next_service++, &last_service))
            return &last_service;
    return NULL;
}

void endservent(void) { next_service = 0; }

void setservent(int stay_open)
{
    (void)stay_open;
    endservent();
}

static struct protoent protocols[] = {
    {"ip", (char *[]){"IP", NULL}, 0},
    {"icmp", (char *[]){"ICMP", NULL}, 1},
    {"igmp", (char *[]){"IGMP", NULL}, 2},
    {"tcp", (char *[]){"TCP", NULL}, 6},
    {"udp", (char *[]){"UDP", NULL}, 17},
    {"ipv6", (char *[]){"IPv6", NULL}, 41},
    {"ipv6-icmp", (char *[]){"IPv6-ICMP", NULL}, 58},
    {"sctp", (char *[]){"SCTP", NULL}, 132},
};
static size_t next_protocol;

struct protoent *getprotobyname(const char *name)
{
    for (size_t index = 0; index < COUNT(protocols); ++index)
        if (has_name(protocols[index].p_name, protocols[index].p_aliases, name))
            return &protocols[index];
    return NULL;
}

struct protoent *getprotobynumber(int number)
{
    for (size_t index = 0; index < COUNT(protocols); ++index)
        if (protocols[index].p_proto == number)
            return &protocols[index];
    return NULL;
}

struct protoent *getprotoent(void)
{
    return next_protocol < COUNT(protocols) ? &protocols[next_protocol++] : NULL;
}

void endprotoent(void) { next_protocol = 0; }

void setprotoent(int stay_open)
{
    (void)stay_open;
    endprotoent();
}

static struct netent loopback_network = {"loopback", (char *[]){NULL}, AF_INET, 0x7f000000};
static int has_listed_networks;

struct netent *getnetbyname(const char *name)
{
    return strcmp(name, loopback_network.n_name) == 0 ? &loopback_network : NULL;
}

struct netent *getnetbyaddr(uint32_t network, int family)
{
    return network == loopback_network.n_net && family == AF_INET ? &loopback_network : NULL;
}

struct netent *getnetent(void)
{
    struct netent *next = has_listed_networks ? NULL : &loopback_network;
    has_listed_networks = 1;
    return next;
}

void endnetent(void) { has_listed_networks = 0; }

void setnetent(int stay_open)
{
    (void)stay_open;
    endnetent();
}
