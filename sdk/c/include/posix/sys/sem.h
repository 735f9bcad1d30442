// Ranks share no memory but by MPI: calls fail with ENOSYS.
#ifndef FAASM_POSIX_SYS_SEM_H
#define FAASM_POSIX_SYS_SEM_H

#include <sys/ipc.h>

#ifdef __cplusplus
extern "C" {
#endif

#define SEM_UNDO 0x1000
#define GETPID 11
#define GETVAL 12
#define GETALL 13
#define GETNCNT 14
#define GETZCNT 15
#define SETVAL 16
#define SETALL 17

struct semid_ds {
    struct ipc_perm sem_perm;
    unsigned short sem_nsems;
    time_t sem_otime, sem_ctime;
};

struct sembuf {
    unsigned short sem_num;
    short sem_op, sem_flg;
};

int semget(key_t key, int count, int flags);
int semop(int id, struct sembuf *operations, size_t count);
int semctl(int id, int number, int command, ...);

#ifdef __cplusplus
}
#endif

#endif
