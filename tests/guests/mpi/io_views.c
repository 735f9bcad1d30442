/* Views and all forms of access with individual pointers and explicit offsets, against a model of the file. */
#include "io.h"

enum { ELEMENTS = 6000, FORMS = 7, HOLE = -1 };

/* The same sequence on all ranks. */
static int next_random(int bound) {
    static unsigned state = 1;
    return (int)(((state = state * 1664525 + 1013904223) >> 8) % (unsigned)bound);
}

/* Accesses the first `count` elements of the view, in one of the forms. */
static int access_in_form(MPI_File file, int form, int is_write, void *buffer, int count, MPI_Datatype type) {
    MPI_Status status;
    MPI_Request request = MPI_REQUEST_NULL;
    OK(MPI_File_seek(file, 0, MPI_SEEK_SET));
#define EITHER(prefix, suffix, ...)                                                                \
    OK(is_write ? MPI_File_##prefix##write##suffix(file, __VA_ARGS__)                              \
                : MPI_File_##prefix##read##suffix(file, __VA_ARGS__))
    switch (form) {
    case 0: EITHER(, , buffer, count, type, &status); break;
    case 1: EITHER(, _all, buffer, count, type, &status); break;
    case 2: EITHER(, _at_all_c, 0, buffer, count, type, &status); break;
    case 3: EITHER(i, _at, 0, buffer, count, type, &request); break;
    case 4: EITHER(i, _all, buffer, count, type, &request); break;
    case 5:
        EITHER(, _all_begin, buffer, count, type);
        EITHER(, _all_end, buffer, &status);
        break;
    default:
        EITHER(, _at_all_begin, 0, buffer, count, type);
        EITHER(, _at_all_end, buffer, &status);
    }
    if (request != MPI_REQUEST_NULL)
        OK(MPI_Wait(&request, &status));
    return count_of(&status, MPI_INT);
}

/* Deals blocks of random lengths to the ranks, or to nobody. */
static void random_views(int round) {
    static int model[ELEMENTS], whole[ELEMENTS], lengths[ELEMENTS], starts[ELEMENTS];
    static int data[2 * ELEMENTS], back[ELEMENTS];
    MPI_Info info;
    MPI_Info_create(&info);
    MPI_Info_set(info, "cb_buffer_size", round % 2 ? "4096" : "1048576");
    MPI_File file = scratch_file("random", info);
    MPI_Info_free(&info);
    for (int i = 0; i < ELEMENTS; i++)
        model[i] = HOLE;
    if (rank == 0)
        OK(MPI_File_write(file, model, ELEMENTS, MPI_INT, IGNORE));
    sync_all(file);
    int blocks = 0, count = 0;
    const int idle = round % 3 == 2 && size > 1 ? round % size : -1;
    for (int at = 0, length; at < ELEMENTS; at += length) {
        const int owner = next_random(size + 1);
        length = 1 + next_random(round % 4 == 3 ? 40 : 4);
        length = at + length > ELEMENTS ? ELEMENTS - at : length;
        if (owner == size || owner == idle)
            continue;
        if (owner == rank)
            lengths[blocks] = length, starts[blocks++] = at;
        for (int i = at; i < at + length; i++) {
            model[i] = i + round;
            if (owner == rank)
                data[2 * count++] = model[i];
        }
    }
    MPI_Datatype filetype, spread = periodic(1, 2, MPI_INT);
    MPI_Type_indexed(blocks, lengths, starts, MPI_INT, &filetype);
    set_view(file, 0, MPI_INT, filetype = committed(filetype));
    MPI_Type_free(&filetype);
    CHECK(access_in_form(file, round % FORMS, 1, data, count, spread) == count);
    /* A rank sees its own writes without a sync. */
    CHECK(access_in_form(file, round / 2 % FORMS, 0, back, count, MPI_INT) == count);
    for (int i = 0; i < count; i++)
        CHECK(back[i] == data[2 * i]);
    sync_all(file);
    set_view(file, 0, MPI_INT, MPI_INT);
    OK(MPI_File_read(file, whole, ELEMENTS, MPI_INT, IGNORE));
    CHECK(memcmp(whole, model, sizeof model) == 0);
    MPI_Type_free(&spread);
    close_file(&file);
}

/* Writes a cyclically distributed array, and reads it back in blocks of rows. */
static void arrays(void) {
    enum { ROWS = 24, COLUMNS = 420 };
    static int data[ROWS * COLUMNS];
    const int sizes[] = {ROWS, COLUMNS}, grid[] = {1, size}, arguments[] = {MPI_DISTRIBUTE_DFLT_DARG, 1};
    const int distributions[] = {MPI_DISTRIBUTE_NONE, MPI_DISTRIBUTE_CYCLIC};
    const int subsizes[] = {2, 5}, starts[] = {rank % 20, 7};
    MPI_Datatype cyclic, part;
    int count = 0;
    MPI_Type_create_darray(size, rank, 2, sizes, distributions, arguments, grid, MPI_ORDER_C, MPI_INT, &cyclic);
    MPI_Type_create_subarray(2, sizes, subsizes, starts, MPI_ORDER_C, MPI_INT, &part);
    for (int i = 0; i < ROWS * COLUMNS; i++)
        if (i % COLUMNS % size == rank)
            data[count++] = i;
    MPI_File file = scratch_file("arrays", MPI_INFO_NULL);
    const MPI_Offset far = (4LL << 30) - 1001;
    set_view(file, far, MPI_INT, committed(cyclic));
    OK(MPI_File_write_all(file, data, count, MPI_INT, IGNORE));
    sync_all(file);
    set_view(file, far, MPI_INT, committed(part));
    OK(MPI_File_read_all(file, data, 10, MPI_INT, IGNORE));
    for (int i = 0; i < 10; i++)
        CHECK(data[i] == (starts[0] + i / 5) * COLUMNS + 7 + i % 5);
    close_file(&file);
}

static void positions(void) {
    MPI_File file = scratch_file("positions", MPI_INFO_NULL);
    MPI_Datatype shifted, tiled, etype, filetype;
    MPI_Offset offset;
    MPI_Aint lb, extent;
    char representation[MPI_MAX_DATAREP_STRING];
    const int two = 2, one = 1, data[5] = {0};
    MPI_Type_indexed(1, &two, &one, MPI_INT, &shifted);
    MPI_Type_create_resized(shifted, IS_FAASM ? -8 : 0, 20, &tiled);
    set_view(file, 100, MPI_INT, committed(tiled));
    OK(MPI_File_get_byte_offset(file, 3, &offset));
    CHECK(offset == 100 + 20 + 8);
    OK(MPI_File_write(file, data, 5, MPI_INT, IGNORE));
    sync_all(file);
    CHECK(size_of(file) == 100 + 40 + 8);
    OK(MPI_File_seek(file, -2, MPI_SEEK_END));
    OK(MPI_File_seek(file, 1, MPI_SEEK_CUR));
    OK(MPI_File_get_position(file, &offset));
    CHECK(offset == 4);
    OK(MPI_File_get_view(file, &offset, &etype, &filetype, representation));
    MPI_Type_get_extent(filetype, &lb, &extent);
    CHECK(offset == 100 && etype == MPI_INT && extent == 20 && strcmp(representation, "native") == 0);
    set_view(file, 0, etype, filetype);
    MPI_Type_free(&filetype);
    OK(MPI_File_get_position(file, &offset));
    CHECK(offset == 0);
    close_file(&file);
}

/* Several interleaved collectives at once, and then a read that passes the end of the file. */
static void outstanding_collectives(void) {
    enum { PARTS = 6, PART = 1500 };
    static int data[PARTS * PART], back[(PARTS + 1) * PART];
    MPI_Request requests[PARTS];
    MPI_Status status;
    MPI_File file = scratch_file("outstanding", MPI_INFO_NULL);
    set_view(file, 12 * rank, MPI_INT, periodic(3, 3 * size, MPI_INT));
    for (int i = 0; i < PARTS * PART; i++)
        data[i] = i * size + rank;
    for (int part = 0; part < PARTS; part++)
        OK(MPI_File_iwrite_all(file, data + part * PART, PART, MPI_INT, &requests[part]));
    for (int part = PARTS; part-- > 0;)
        OK(MPI_Wait(&requests[part], IGNORE));
    sync_all(file);
    OK(MPI_File_read_at_all(file, 0, back, (PARTS + 1) * PART, MPI_INT, &status));
    CHECK(memcmp(data, back, sizeof data) == 0);
    /* MPICH reports the requested count, and overwrites the rest of the buffer. */
    CHECK(!IS_FAASM || (count_of(&status, MPI_INT) == PARTS * PART && back[PARTS * PART] == 0));
    close_file(&file);
}

int main(void) {
    start();
    for (int round = 0; round < 2 * FORMS; round++)
        random_views(round);
    arrays();
    positions();
    outstanding_collectives();
    MPI_Finalize();
    return 0;
}
