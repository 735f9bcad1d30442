cimport numpy as cnp

cnp.import_array()


def last_index(cnp.ndarray[cnp.intp_t] indices):
    return indices[indices.shape[0] - 1]
