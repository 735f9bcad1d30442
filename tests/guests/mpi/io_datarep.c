/* external32 and user-defined data representations. MPICH has no conversion functions, and ignores the sizes
   of external32 in views. */
#include "io.h"

#include <stddef.h>
#include <wchar.h>

static void read_raw(MPI_File file, MPI_Offset at, void *bytes, int count) {
    sync_all(file);
    set_view(file, 0, MPI_BYTE, MPI_BYTE);
    OK(MPI_File_read_at(file, at, bytes, count, MPI_BYTE, IGNORE));
}

static void external_scalars(void) {
    MPI_File file = scratch_file("scalars", MPI_INFO_NULL);
    MPI_Aint extent;
    const wchar_t text[] = {0x1234, 0x41 + rank};
    wchar_t back[2];
    unsigned char raw[6];
    MPI_Datatype alternate;
    MPI_Type_vector(2, 1, 2, MPI_WCHAR, &alternate);
    OK(MPI_File_set_view(file, 6 * rank, MPI_WCHAR, committed(alternate), "external32", MPI_INFO_NULL));
    CHECK(MPI_File_get_type_extent(file, alternate, &extent) == MPI_SUCCESS && extent == 6);
    CHECK(MPI_File_get_type_extent(file, MPI_AINT, &extent) == MPI_SUCCESS && extent == 8);
    OK(MPI_File_write_all(file, text, 2, MPI_WCHAR, IGNORE));
    OK(MPI_File_read_at(file, 0, back, 2, MPI_WCHAR, IGNORE));
    CHECK(memcmp(text, back, sizeof text) == 0);
    read_raw(file, 6 * rank, raw, 6);
    CHECK(memcmp(raw, (unsigned char[]){0x12, 0x34, 0, 0, 0, 0x41 + rank}, 6) == 0);
    close_file(&file);
}

/* Records of 9 bytes, so that the windows of collective buffering end within elements. */
static void external_records(void) {
    enum { RECORDS = 9000 };
    static struct record {
        char tag;
        double value;
    } data[RECORDS], back[RECORDS + 1];
    const int lengths[] = {1, 1};
    const MPI_Aint in_memory[] = {0, offsetof(struct record, value)}, in_file[] = {0, 1};
    const MPI_Datatype types[] = {MPI_CHAR, MPI_DOUBLE};
    MPI_Datatype record, packed, filetype;
    MPI_Status status;
    unsigned char raw[3];
    MPI_Type_create_struct(2, lengths, in_memory, types, &record);
    MPI_Type_create_struct(2, lengths, in_file, types, &packed);
    MPI_Type_create_resized(packed, 0, 9 * size, &filetype);
    for (int i = 0; i < RECORDS; i++)
        data[i].tag = (char)(i + rank), data[i].value = i + 1;
    MPI_File file = scratch_file("records", MPI_INFO_NULL);
    OK(MPI_File_set_view(file, 9 * rank, committed(packed), committed(filetype), "external32", MPI_INFO_NULL));
    OK(MPI_File_write_all(file, data, RECORDS, committed(record), IGNORE));
    OK(MPI_File_read_at_all(file, 0, back, RECORDS + 1, record, &status));
    CHECK(count_of(&status, record) == RECORDS && memcmp(data, back, sizeof data) == 0);
    read_raw(file, 9 * rank, raw, 3);
    CHECK(memcmp(raw, (unsigned char[]){rank, 0x3f, 0xf0}, 3) == 0);
    CHECK(size_of(file) == 9 * RECORDS * size);
    close_file(&file);
}

/* Stores an int as a long long, plus the number in the extra state. */
static int wide_extent(MPI_Datatype datatype, MPI_Aint *extent, void *state) {
    (void)state;
    *extent = 8;
    return datatype == MPI_INT ? MPI_SUCCESS : MPI_ERR_TYPE;
}

static int widen(void *user, MPI_Datatype datatype, int count, void *file, MPI_Offset position, void *state) {
    CHECK(datatype == MPI_INT);
    for (int i = 0; i < count; i++)
        ((long long *)file)[i] = ((int *)user)[position + i] + *(int *)state;
    return ((int *)user)[position] < 0 ? MPI_ERR_OTHER : MPI_SUCCESS;
}

static int narrow(void *user, MPI_Datatype datatype, int count, void *file, MPI_Offset position, void *state) {
    CHECK(datatype == MPI_INT);
    for (int i = 0; i < count; i++)
        ((int *)user)[position + i] = (int)(((long long *)file)[i] - *(int *)state);
    return MPI_SUCCESS;
}

static void user_defined(void) {
    enum { COUNT = 70000 };
    static int data[COUNT], back[COUNT + 5], bias = 1000;
    MPI_Request request;
    MPI_Status status;
    MPI_Aint extent;
    long long raw;
    OK(MPI_Register_datarep("wide", narrow, widen, wide_extent, &bias));
    FAILS(MPI_ERR_DUP_DATAREP, MPI_Register_datarep("wide", narrow, widen, wide_extent, NULL));
    FAILS(MPI_ERR_DUP_DATAREP, MPI_Register_datarep("native", narrow, widen, wide_extent, NULL));
    for (int i = 0; i < COUNT; i++)
        data[i] = i + rank;
    MPI_File file = scratch_file("user", MPI_INFO_NULL);
    OK(MPI_File_set_view(file, 0, MPI_INT, MPI_INT, "wide", MPI_INFO_NULL));
    CHECK(MPI_File_get_type_extent(file, MPI_INT, &extent) == MPI_SUCCESS && extent == 8);
    FAILS(MPI_ERR_CONVERSION, MPI_File_get_type_extent(file, MPI_FLOAT, &extent));
    FAILS(MPI_ERR_CONVERSION, MPI_File_write(file, &(int){-1}, 1, MPI_INT, IGNORE));
    OK(MPI_File_write_ordered(file, data, COUNT, MPI_INT, IGNORE));
    sync_all(file);
    OK(MPI_File_iread_at_all(file, rank * COUNT, back, COUNT + 5, MPI_INT, &request));
    OK(MPI_Wait(&request, &status));
    CHECK(count_of(&status, MPI_INT) == COUNT + (rank == size - 1 ? 0 : 5));
    CHECK(memcmp(data, back, sizeof data) == 0);
    read_raw(file, 8 * (COUNT - 1), &raw, 8);
    CHECK(raw == COUNT - 1 + bias);
    close_file(&file);
}

int main(void) {
    start();
    external_scalars();
    external_records();
    user_defined();
    MPI_Finalize();
    return 0;
}
