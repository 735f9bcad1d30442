from libc.stdlib cimport labs

ctypedef fused integer:
    long
    long long


cdef integer twice(integer value):
    return 2 * value


def total(long[:] values):
    cdef long result = 0, index
    for index in range(values.shape[0]):
        result += labs(values[index])
    return twice(result)
