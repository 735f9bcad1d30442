// MPI_Comm_f2c and the other conversions of handles, for Fortran code that calls them through
// BIND(C). In C they are inline functions of mpi.h. A handle is the same number in both languages.

#define DEFINE(name)                                                                               \
    __attribute__((weak)) int name(int handle)                                                     \
    {                                                                                              \
        return handle;                                                                             \
    }
#define DEFINE_BOTH(Kind) DEFINE(MPI_##Kind##_c2f) DEFINE(MPI_##Kind##_f2c)

DEFINE_BOTH(Comm)
DEFINE_BOTH(Errhandler)
DEFINE_BOTH(File)
DEFINE_BOTH(Group)
DEFINE_BOTH(Info)
DEFINE_BOTH(Message)
DEFINE_BOTH(Op)
DEFINE_BOTH(Request)
DEFINE_BOTH(Session)
DEFINE_BOTH(Type)
DEFINE_BOTH(Win)
