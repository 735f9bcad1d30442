// Names of hosts, which the node looks up, and of the usual services.
#ifndef FAASM_POSIX_NETDB_H
#define FAASM_POSIX_NETDB_H

#include <netinet/in.h>
#include <sys/socket.h>

#ifdef __cplusplus
extern "C" {
#endif

struct hostent {
    char *h_name;
    char **h_aliases;
    int h_addrtype, h_length;
    char **h_addr_list;
};
#define h_addr h_addr_list[0]

struct hostent *gethostbyname(const char *name);
struct hostent *gethostbyaddr(const void *address, socklen_t length, int type);
struct hostent *gethostbyname2(const char *name, int family);
int gethostbyname2_r(const char *name, int family, struct hostent *host, char *room, size_t size,
                     struct hostent **found, int *error);
int gethostbyname_r(const char *name, struct hostent *host, char *room, size_t size,
                    struct hostent **found, int *error);
int gethostbyaddr_r(const void *address, socklen_t length, int family, struct hostent *host,
                    char *buffer, size_t size, struct hostent **found, int *error);
struct hostent *gethostent(void);
void sethostent(int stay_open);
void endhostent(void);

const char *hstrerror(int error);
void herror(const char *message);
int *__h_errno_location(void);
#define h_errno (*__h_errno_location())
#define NETDB_INTERNAL (-1)
#define NETDB_SUCCESS 0
#define HOST_NOT_FOUND 1
#define TRY_AGAIN 2
#define NO_RECOVERY 3
#define NO_DATA 4
#define NO_ADDRESS NO_DATA

struct servent {
    char *s_name;
    char **s_aliases;
    int s_port;
    char *s_proto;
};
struct protoent {
    char *p_name;
    char **p_aliases;
    int p_proto;
};
struct netent {
    char *n_name;
    char **n_aliases;
    int n_addrtype;
    uint32_t n_net;
};

struct servent *getservbyname(const char *name, const char *protocol);
struct servent *getservbyport(int port, const char *protocol);
int getservbyname_r(const char *name, const char *protocol, struct servent *into, char *buffer,
                    size_t size, struct servent **found);
int getservbyport_r(int port, const char *protocol, struct servent *into, char *buffer, size_t size,
                    struct servent **found);
struct servent *getservent(void);
void setservent(int stay_open);
void endservent(void);
struct protoent *getprotobyname(const char *name);
struct protoent *getprotobynumber(int number);
struct protoent *getprotoent(void);
void setprotoent(int stay_open);
void endprotoent(void);
struct netent *getnetbyname(const char *name);
struct netent *getnetbyaddr(uint32_t network, int family);
struct netent *getnetent(void);
void setnetent(int stay_open);
void endnetent(void);

struct addrinfo {
    int ai_flags, ai_family, ai_socktype, ai_protocol;
    socklen_t ai_addrlen;
    struct sockaddr *ai_addr;
    char *ai_canonname;
    struct addrinfo *ai_next;
};
#define AI_PASSIVE 0x01
#define AI_CANONNAME 0x02
#define AI_NUMERICHOST 0x04
#define AI_V4MAPPED 0x08
#define AI_ALL 0x10
#define AI_ADDRCONFIG 0x20
#define AI_NUMERICSERV 0x400
#define NI_NUMERICHOST 0x01
#define NI_NUMERICSERV 0x02
#define NI_NOFQDN 0x04
#define NI_NAMEREQD 0x08
#define NI_DGRAM 0x10
#define NI_MAXHOST 1025
#define NI_MAXSERV 32
#define EAI_BADFLAGS (-1)
#define EAI_NONAME (-2)
#define EAI_AGAIN (-3)
#define EAI_FAIL (-4)
#define EAI_NODATA (-5)
#define EAI_FAMILY (-6)
#define EAI_SOCKTYPE (-7)
#define EAI_SERVICE (-8)
#define EAI_ADDRFAMILY (-9)
#define EAI_MEMORY (-10)
#define EAI_SYSTEM (-11)
#define EAI_OVERFLOW (-12)

int getaddrinfo(const char *__restrict name, const char *__restrict service,
                const struct addrinfo *__restrict hints, struct addrinfo **__restrict found);
void freeaddrinfo(struct addrinfo *found);
int getnameinfo(const struct sockaddr *__restrict address, socklen_t length,
                char *__restrict name, socklen_t name_size, char *__restrict service,
                socklen_t service_size, int flags);
const char *gai_strerror(int error);

#ifdef __cplusplus
}
#endif

#endif
