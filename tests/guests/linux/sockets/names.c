// Name lookups that need no name server, and no file other than /etc/hosts.
#include "report.h"

#include <arpa/inet.h>
#include <netdb.h>

static void look_up(const char *name, const char *service, struct addrinfo hints)
{
    struct addrinfo *found;
    const int error = getaddrinfo(name, service, &hints, &found);
    printf("%s, %s: ", name != NULL ? name : "no name", service != NULL ? service : "no service");
    if (error != 0) {
        printf("%s\n", gai_strerror(error));
        return;
    }
    char host[NI_MAXHOST], port[NI_MAXSERV];
    getnameinfo(found->ai_addr, found->ai_addrlen, host, sizeof host, port, sizeof port,
                NI_NUMERICHOST | NI_NUMERICSERV);
    printf("%s port %s, protocol %d\n", host, port, found->ai_protocol);
    freeaddrinfo(found);
}

#define LOOK_UP(name, service, ...) look_up(name, service, (struct addrinfo){__VA_ARGS__})

int main(void)
{
    LOOK_UP("localhost", "80", .ai_family = AF_INET);
    LOOK_UP("127.1", "", .ai_socktype = SOCK_DGRAM);
    LOOK_UP(NULL, "80", .ai_family = AF_INET6, .ai_flags = AI_PASSIVE);
    LOOK_UP("127.0.0.1", "80", .ai_family = AF_INET6, .ai_flags = AI_V4MAPPED);
    LOOK_UP("fe80::1%99999", "80", .ai_flags = AI_NUMERICHOST);
    LOOK_UP(NULL, NULL, 0);
    LOOK_UP("localhost", "80", .ai_flags = AI_NUMERICHOST);
    LOOK_UP("127.0.0.1", "http", .ai_flags = AI_NUMERICSERV);
    LOOK_UP("127.0.0.1", "no-such-service", 0);
    LOOK_UP("127.0.0.1", "80", .ai_family = AF_INET6);
    LOOK_UP("::1", "80", .ai_family = AF_INET);
    LOOK_UP("127.0.0.1", "80", .ai_family = AF_UNIX);
    LOOK_UP("127.0.0.1", "80", .ai_socktype = SOCK_STREAM, .ai_protocol = IPPROTO_UDP);
    LOOK_UP("127.0.0.1", "80", .ai_flags = 1 << 20);
    LOOK_UP(NULL, "80", .ai_flags = AI_CANONNAME);

    const struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr = {htonl(INADDR_LOOPBACK)}};
    char name[NI_MAXHOST];
    const struct sockaddr *generic = (const struct sockaddr *)&address;
    REPORT(getnameinfo(generic, sizeof address, name, sizeof name, NULL, 0, NI_NAMEREQD) == 0);
    REPORT(getnameinfo(generic, sizeof address, name, 4, NULL, 0, NI_NUMERICHOST) == EAI_OVERFLOW);
    puts(gai_strerror(getnameinfo(generic, 2, name, sizeof name, NULL, 0, NI_NUMERICHOST)));
    REPORT(gethostbyaddr(&address.sin_addr, sizeof address.sin_addr, AF_INET) != NULL);

    struct hostent host, *found;
    int error = 0;
    puts(error_name(gethostbyname_r("127.0.0.1", &host, name, 1, &found, &error)));
    REPORT(error == NETDB_INTERNAL);
    REPORT(gethostbyname2("127.0.0.1", AF_INET6) == NULL && h_errno == HOST_NOT_FOUND);
    for (error = HOST_NOT_FOUND; error <= NO_DATA; ++error)
        puts(hstrerror(error));
    puts(gai_strerror(EAI_AGAIN));
    puts(gai_strerror(EAI_FAIL));
    puts(gai_strerror(EAI_NODATA));
    REPORT(getservbyname("http", "no-such-protocol") == NULL);
}
