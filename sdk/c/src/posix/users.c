// The one user and the one group.
#define _GNU_SOURCE
#include <errno.h>
#include <grp.h>
#include <pwd.h>
#include <string.h>
#include <unistd.h>

static int refuse(int error)
{
    errno = error;
    return -1;
}

uid_t getuid(void) { return 1000; }

uid_t geteuid(void) { return 1000; }

gid_t getgid(void) { return 1000; }

gid_t getegid(void) { return 1000; }

int setuid(uid_t uid) { return uid == getuid() ? 0 : refuse(EPERM); }

int setgid(gid_t gid) { return gid == getgid() ? 0 : refuse(EPERM); }

int seteuid(uid_t uid) { return setuid(uid); }

int setegid(gid_t gid) { return setgid(gid); }

// An id of -1 leaves the current one unchanged.
static int is_kept(id_t id, id_t current) { return id == (id_t)-1 || id == current; }

int setresuid(uid_t real, uid_t effective, uid_t saved)
{
    return is_kept(real, getuid()) && is_kept(effective, getuid()) && is_kept(saved, getuid()) ? 0 : refuse(EPERM);
}

int setresgid(gid_t real, gid_t effective, gid_t saved)
{
    return is_kept(real, getgid()) && is_kept(effective, getgid()) && is_kept(saved, getgid()) ? 0 : refuse(EPERM);
}

int setreuid(uid_t real, uid_t effective) { return setresuid(real, effective, (uid_t)-1); }

int setregid(gid_t real, gid_t effective) { return setresgid(real, effective, (gid_t)-1); }

int getresuid(uid_t *real, uid_t *effective, uid_t *saved)
{
    *real = *effective = *saved = getuid();
    return 0;
}

int getresgid(gid_t *real, gid_t *effective, gid_t *saved)
{
    *real = *effective = *saved = getgid();
    return 0;
}

int group_member(gid_t gid) { return gid == getgid(); }

int getgroups(int count, gid_t *into)
{
    if (count > 0)
        into[0] = getgid();
    return 1;
}

int getgrouplist(const char *user, gid_t first, gid_t *into, int *count)
{
    (void)user;
    int room = *count;
    *count = 1;
    if (room < 1)
        return -1;
    into[0] = first;
    return 1;
}

int setgroups(size_t count, const gid_t *groups)
{
    for (size_t i = 0; i < count; i++)
        if (setgid(groups[i]) != 0)
            return -1;
    return 0;
}

int initgroups(const char *user, gid_t first)
{
    return getpwnam(user) != NULL ? setgid(first) : refuse(EPERM);
}

char *getlogin(void) { return "user"; }

int getlogin_r(char *name, size_t size)
{
    if (size < sizeof "user")
        return ERANGE;
    strcpy(name, "user");
    return 0;
}

struct passwd *getpwuid(uid_t uid)
{
    static struct passwd user = {.pw_name = "user", .pw_passwd = "", .pw_gecos = "",
                                 .pw_dir = "/", .pw_shell = "/bin/sh"};
    user.pw_uid = getuid();
    user.pw_gid = getgid();
    return uid == user.pw_uid ? &user : NULL;
}

struct passwd *getpwnam(const char *name)
{
    return strcmp(name, "user") == 0 ? getpwuid(getuid()) : NULL;
}

// All that its members point to lives as long as the program.
static int give_user(const struct passwd *known, struct passwd *user, struct passwd **found)
{
    *found = known != NULL ? user : NULL;
    if (known != NULL)
        *user = *known;
    return 0;
}

int getpwuid_r(uid_t uid, struct passwd *user, char *room, size_t size, struct passwd **found)
{
    (void)room, (void)size;
    return give_user(getpwuid(uid), user, found);
}

int getpwnam_r(const char *name, struct passwd *user, char *room, size_t size,
               struct passwd **found)
{
    (void)room, (void)size;
    return give_user(getpwnam(name), user, found);
}

static int users_told, groups_told;

struct passwd *getpwent(void) { return users_told++ == 0 ? getpwuid(getuid()) : NULL; }

void setpwent(void) { users_told = 0; }

void endpwent(void) { users_told = 0; }

struct group *getgrgid(gid_t gid)
{
    static char *members[] = {"user", NULL};
    static struct group group = {.gr_name = "user", .gr_passwd = "", .gr_mem = members};
    group.gr_gid = getgid();
    return gid == group.gr_gid ? &group : NULL;
}

struct group *getgrnam(const char *name)
{
    return strcmp(name, "user") == 0 ? getgrgid(getgid()) : NULL;
}

static int give_group(const struct group *known, struct group *group, struct group **found)
{
    *found = known != NULL ? group : NULL;
    if (known != NULL)
        *group = *known;
    return 0;
}

int getgrgid_r(gid_t gid, struct group *group, char *room, size_t size, struct group **found)
{
    (void)room, (void)size;
    return give_group(getgrgid(gid), group, found);
}

int getgrnam_r(const char *name, struct group *group, char *room, size_t size,
               struct group **found)
{
    (void)room, (void)size;
    return give_group(getgrnam(name), group, found);
}

struct group *getgrent(void) { return groups_told++ == 0 ? getgrgid(getgid()) : NULL; }

void setgrent(void) { groups_told = 0; }

void endgrent(void) { groups_told = 0; }
