/* Process creation, ports and names. The first argument selects a case; without one, all run.
 * Children run the same program, with the case that their parent passes. */
#include "check.h"

#include <sys/stat.h>
#include <unistd.h>

enum { LARGE = 100000 };

/* MPICH's launcher cannot pass an empty argument. */
#ifdef __wasm__
#define LAST_ARGUMENT ""
#else
#define LAST_ARGUMENT "last"
#endif

static char *program;
static int rank, size;
static MPI_Comm parent;

static int attribute(int key) {
    int *value, flag;
    MPI_Comm_get_attr(MPI_COMM_WORLD, key, &value, &flag);
    CHECK(flag);
    return *value;
}

static int remote_size(MPI_Comm comm) {
    int count;
    MPI_Comm_remote_size(comm, &count);
    return count;
}

/* Returns the parent in a child. In a parent, spawns children that run this case. */
static MPI_Comm connect_family(char *name, int count, MPI_Info info, int root, MPI_Comm comm) {
    if (parent != MPI_COMM_NULL) return parent;
    char *argv[] = {name, NULL};
    MPI_Comm children;
    CHECK(MPI_Comm_spawn(program, argv, count, info, root, comm, &children, MPI_ERRCODES_IGNORE) ==
          MPI_SUCCESS);
    return children;
}

/* Checks that an intracommunicator has this size and works. */
static void check_intracomm(MPI_Comm comm, int expected) {
    int own, count, sum;
    MPI_Comm_rank(comm, &own);
    MPI_Comm_size(comm, &count);
    MPI_Allreduce(&own, &sum, 1, MPI_INT, MPI_SUM, comm);
    CHECK(count == expected && sum == count * (count - 1) / 2);
}

static void basics(void) {
    const int is_child = parent != MPI_COMM_NULL;
    MPI_Comm inter = connect_family("basics", 3, MPI_INFO_NULL, size - 1, MPI_COMM_WORLD), merged;
    const int others = remote_size(inter);
    int flag, length, sum, one = 1, own;
    MPI_Comm_test_inter(inter, &flag);
    CHECK(flag && (is_child ? size : others) == 3);
    check_intracomm(MPI_COMM_WORLD, size);
    if (is_child) {
        char name[MPI_MAX_OBJECT_NAME];
        MPI_Comm_get_name(parent, name, &length);
        CHECK(strcmp(name, "MPI_COMM_PARENT") == 0 && attribute(MPI_APPNUM) == 0);
        const char *variable = getenv("PMI_RANK") ? getenv("PMI_RANK") : getenv("OMPI_COMM_WORLD_RANK");
        CHECK(variable && atoi(variable) == rank);
    }
    MPI_Allreduce(&one, &sum, 1, MPI_INT, MPI_SUM, inter);
    CHECK(sum == others);
    int *data = calloc(LARGE, sizeof *data);
    data[LARGE - 1] = is_child ? 0 : 7;
    MPI_Bcast(data, LARGE, MPI_INT, is_child ? 0 : rank == 0 ? MPI_ROOT : MPI_PROC_NULL, inter);
    CHECK(data[LARGE - 1] == 7);
    free(data);
    MPI_Intercomm_merge(inter, is_child, &merged);
    MPI_Comm_rank(merged, &own);
    CHECK(own == (is_child ? others + rank : rank));
    check_intracomm(merged, size + others);
    MPI_Group world, remote, both;
    MPI_Comm_group(MPI_COMM_WORLD, &world);
    MPI_Comm_remote_group(inter, &remote);
    MPI_Group_intersection(world, remote, &both);
    MPI_Group_size(both, &length);
    CHECK(length == 0);
    MPI_Comm_free(&merged);
    MPI_Comm_disconnect(&inter);
    MPI_Comm_get_parent(&merged);
    CHECK(inter == MPI_COMM_NULL && merged == MPI_COMM_NULL);
}

/* Parents and children finalize while they are connected. */
static void multiple(void) {
    if (parent != MPI_COMM_NULL) {
        CHECK(size == 3 && attribute(MPI_APPNUM) == (rank > 0));
        MPI_Barrier(parent);
        return;
    }
    char *first[] = {"multiple", NULL}, *second[] = {"multiple", "two words", LAST_ARGUMENT, NULL};
    char *commands[] = {program, program}, **argvs[] = {first, second};
    int counts[] = {1, 2}, codes[] = {-1, -1, -1, -1};
    MPI_Info infos[] = {MPI_INFO_NULL, MPI_INFO_NULL};
    MPI_Comm children;
    /* The arguments are significant only at the root. */
    MPI_Comm_spawn_multiple(rank == 0 ? 2 : 0, rank == 0 ? commands : NULL, argvs, counts, infos, 0,
                            MPI_COMM_WORLD, &children, codes);
    CHECK(codes[0] == MPI_SUCCESS && codes[2] == MPI_SUCCESS && codes[3] == -1);
    MPI_Barrier(children);
}

/* Parents and children spawn together, so the new ranks meet ranks of two earlier worlds. */
static void generations(void) {
    MPI_Comm inter = connect_family("generations", 2, MPI_INFO_NULL, 0, MPI_COMM_WORLD), two, three;
    int count;
    MPI_Intercomm_merge(inter, parent != MPI_COMM_NULL, &two);
    MPI_Comm_size(two, &count);
    char *argv[] = {"youngest", NULL};
    MPI_Comm_spawn(program, argv, 2, MPI_INFO_NULL, count - 1, two, &inter, MPI_ERRCODES_IGNORE);
    MPI_Intercomm_merge(inter, 0, &three);
    check_intracomm(three, count + 2);
}

static void youngest(void) {
    MPI_Comm all;
    MPI_Intercomm_merge(parent, 1, &all);
    check_intracomm(all, remote_size(parent) + 2);
}

/* Two sets of children find each other by a service name. */
static void server(void) {
    char port[MPI_MAX_PORT_NAME] = "";
    MPI_Comm client, merged;
    if (rank == 1) {
        MPI_Open_port(MPI_INFO_NULL, port);
        MPI_Publish_name("ocean", MPI_INFO_NULL, port);
    }
    MPI_Barrier(parent);
    MPI_Comm_disconnect(&parent);
    MPI_Comm_accept(port, MPI_INFO_NULL, 1, MPI_COMM_WORLD, &client);
    MPI_Intercomm_merge(client, 0, &merged);
    check_intracomm(merged, 3);
    MPI_Comm_free(&merged);
    if (rank == 1) {
        MPI_Unpublish_name("ocean", MPI_INFO_NULL, port);
        MPI_Close_port(port);
    }
    MPI_Comm_disconnect(&client);
}

static void client(void) {
    char port[MPI_MAX_PORT_NAME];
    MPI_Comm inter, merged;
    MPI_Lookup_name("ocean", MPI_INFO_NULL, port);
    MPI_Comm_connect(port, MPI_INFO_NULL, 0, MPI_COMM_WORLD, &inter);
    MPI_Intercomm_merge(inter, 1, &merged);
    check_intracomm(merged, 3);
    MPI_Comm_free(&merged);
    MPI_Comm_disconnect(&inter);
    MPI_Comm_disconnect(&parent);
}

static void ports(void) {
    MPI_Comm inter = connect_family("server", 2, MPI_INFO_NULL, 0, MPI_COMM_WORLD);
    MPI_Barrier(inter);
    MPI_Comm_disconnect(&inter);
    inter = connect_family("client", 1, MPI_INFO_NULL, 0, MPI_COMM_WORLD);
    MPI_Comm_disconnect(&inter);
}

/* MPI_Comm_disconnect completes requests that were freed. */
static void pending(void) {
    const int is_child = parent != MPI_COMM_NULL;
    MPI_Comm inter = connect_family("pending", 1, MPI_INFO_NULL, 0, MPI_COMM_SELF);
    int *data = calloc(LARGE, sizeof *data);
    MPI_Request request;
    data[LARGE - 1] = is_child ? 0 : 7;
    if (is_child) MPI_Irecv(data, LARGE, MPI_INT, 0, 0, inter, &request);
    else MPI_Isend(data, LARGE, MPI_INT, 0, 0, inter, &request);
    MPI_Request_free(&request);
    MPI_Comm_disconnect(&inter);
    CHECK(data[LARGE - 1] == 7);
    free(data);
}

#ifdef __wasm__
/* The cases below depend on choices that the standard leaves to the implementation. */

static MPI_Info info_of(const char *key, const char *value) {
    MPI_Info info;
    MPI_Info_create(&info);
    MPI_Info_set(info, key, value);
    return info;
}

static void keys(void) {
    char text[1024];
    int flag, length = sizeof text;
    MPI_Comm inter = parent;
    if (parent != MPI_COMM_NULL) {
        CHECK(size == 4 && strcmp(getenv("COLOUR"), "blue") == 0);
        CHECK(getcwd(text, sizeof text) && strstr(text, "/sub/dir"));
        MPI_Info_get_string(MPI_INFO_ENV, "maxprocs", &length, text, &flag);
        CHECK(flag && strcmp(text, "5") == 0);
        FAILS(MPI_ERR_RANK, MPI_Send(NULL, 0, MPI_INT, 99, 0, parent));
        MPI_Session session;
        MPI_Group group;
        MPI_Session_init(MPI_INFO_NULL, MPI_ERRORS_RETURN, &session);
        MPI_Group_from_session_pset(session, "mpi://WORLD", &group);
        MPI_Group_rank(group, &flag);
        CHECK(flag == rank);
        MPI_Session_finalize(&session);
    } else {
        MPI_Info info = info_of("soft", "2:8:2");
        MPI_Info_set(info, "wdir", "dir");
        MPI_Info_set(info, "env", "COLOUR=blue");
        MPI_Info_set(info, "mpi_initial_errhandler", "mpi_errors_return");
        char *argv[] = {"keys", NULL};
        int codes[5];
        /* `wdir` is relative to the root's current directory. */
        if (rank == 0) CHECK(mkdir("sub", 0755) == 0 && chdir("sub") == 0 && mkdir("dir", 0755) == 0);
        MPI_Comm_spawn(program, argv, 5, info, 0, MPI_COMM_WORLD, &inter, codes);
        CHECK(codes[3] == MPI_SUCCESS && codes[4] == MPI_ERR_SPAWN);
        if (rank == 0) CHECK(chdir("..") == 0);
    }
    MPI_Comm_disconnect(&inter);
}

static int try_spawn(const char *command, int count, MPI_Info info, int root) {
    MPI_Comm inter;
    int codes[] = {-1};
    const int code = MPI_Comm_spawn(command, MPI_ARGV_NULL, count, info, root, MPI_COMM_WORLD,
                                    &inter, count == 1 ? codes : MPI_ERRCODES_IGNORE);
    if (code == MPI_ERR_SPAWN) CHECK(inter == MPI_COMM_NULL && (count != 1 || codes[0] == code));
    return code;
}

static void errors(void) {
    char port[MPI_MAX_PORT_NAME], found[MPI_MAX_PORT_NAME], service[32];
    MPI_Comm inter;
    MPI_Info hurry = info_of("timeout", "0.05");
    MPI_Comm_set_errhandler(MPI_COMM_WORLD, MPI_ERRORS_RETURN);
    MPI_Comm_set_errhandler(MPI_COMM_SELF, MPI_ERRORS_RETURN);
    FAILS(MPI_ERR_SPAWN, try_spawn("missing", 1, MPI_INFO_NULL, 0));
    FAILS(MPI_ERR_SPAWN, try_spawn("/no/such/file", 1, MPI_INFO_NULL, 0));
    FAILS(MPI_ERR_SPAWN, try_spawn(program, 1, info_of("wdir", "missing"), 0));
    FAILS(MPI_ERR_SPAWN, try_spawn(program, 1, info_of("host", "elsewhere"), 0));
    FAILS(MPI_ERR_SPAWN, try_spawn(program, 1 << 30, MPI_INFO_NULL, 0));
    FAILS(MPI_ERR_INFO_VALUE, try_spawn(program, 1, info_of("soft", "x"), 0));
    FAILS(MPI_ERR_ARG, try_spawn(program, -1, MPI_INFO_NULL, 0));
    FAILS(MPI_ERR_ARG, try_spawn(NULL, 1, MPI_INFO_NULL, 0));
    FAILS(MPI_ERR_ROOT, try_spawn(program, 1, MPI_INFO_NULL, size));
    FAILS(MPI_SUCCESS, try_spawn(program, 0, MPI_INFO_NULL, 0));
    MPI_Info full = info_of("host", "localhost:1");
    MPI_Info_set(full, "timeout", "0.05");
    FAILS(MPI_ERR_SPAWN, try_spawn(program, 2, full, 0));
    MPI_Open_port(MPI_INFO_NULL, port);
    FAILS(MPI_ERR_PORT, MPI_Comm_connect(port, hurry, 0, MPI_COMM_WORLD, &inter));
    FAILS(MPI_ERR_PORT, MPI_Comm_accept(port, hurry, 0, MPI_COMM_WORLD, &inter));
    FAILS(MPI_ERR_PORT, MPI_Comm_connect("nowhere", MPI_INFO_NULL, 0, MPI_COMM_WORLD, &inter));
    snprintf(service, sizeof service, "service %d", rank);
    FAILS(MPI_ERR_NAME, MPI_Lookup_name(service, MPI_INFO_NULL, found));
    FAILS(MPI_SUCCESS, MPI_Publish_name(service, MPI_INFO_NULL, port));
    FAILS(MPI_ERR_SERVICE, MPI_Publish_name(service, MPI_INFO_NULL, "another"));
    CHECK(MPI_Lookup_name(service, MPI_INFO_NULL, found) == MPI_SUCCESS && !strcmp(found, port));
    FAILS(MPI_SUCCESS, MPI_Unpublish_name(service, MPI_INFO_NULL, port));
    FAILS(MPI_ERR_SERVICE, MPI_Unpublish_name(service, MPI_INFO_NULL, port));
    FAILS(MPI_SUCCESS, MPI_Close_port(port));
    FAILS(MPI_ERR_PORT, MPI_Close_port(port));
    FAILS(MPI_ERR_ARG, MPI_Comm_join(0, &inter));
}
#else
static void keys(void) {}
static void errors(void) {}
#endif

/* The cases from `server` on are only for children. */
static const struct {
    const char *name;
    void (*run)(void);
} cases[] = {{"basics", basics}, {"multiple", multiple}, {"generations", generations},
             {"ports", ports},   {"pending", pending},   {"keys", keys},
             {"errors", errors}, {"server", server},     {"client", client},
             {"youngest", youngest}};

int main(int argc, char **argv) {
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    MPI_Comm_size(MPI_COMM_WORLD, &size);
    MPI_Comm_get_parent(&parent);
    program = argv[0];
    if (argc > 2) {
        CHECK(rank > 0 && argc == 4);
        CHECK(strcmp(argv[2], "two words") == 0 && strcmp(argv[3], LAST_ARGUMENT) == 0);
    }
    for (size_t at = 0; at < sizeof cases / sizeof *cases; at++) {
        if (argc == 1 && cases[at].run == server) break;
        if (argc == 1 || strcmp(argv[1], cases[at].name) == 0) cases[at].run();
    }
    return MPI_Finalize();
}
