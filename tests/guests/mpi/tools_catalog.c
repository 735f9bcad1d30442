/* The life cycle of MPI_T, and its descriptions of variables and categories. */
#include "check.h"

static void check_strings(void) {
    char name[256], small[4];
    int length = 0;
    CHECK(MPI_T_category_get_info(0, NULL, &length, NULL, NULL, NULL, NULL, NULL) == MPI_SUCCESS);
    int needed = length;
    length = sizeof name;
    CHECK(MPI_T_category_get_info(0, name, &length, NULL, NULL, NULL, NULL, NULL) == MPI_SUCCESS);
    CHECK(length == needed && (int)strlen(name) + 1 == needed);
    length = sizeof small;
    CHECK(MPI_T_category_get_info(0, small, &length, NULL, NULL, NULL, NULL, NULL) == MPI_SUCCESS);
    CHECK(strlen(small) == 3 && memcmp(small, name, 3) == 0 && length == sizeof small);
    small[0] = '?';
    length = 0;
    CHECK(MPI_T_category_get_info(0, small, &length, NULL, NULL, NULL, NULL, NULL) == MPI_SUCCESS);
    CHECK(small[0] == '?' && length == needed);
}

static void check_control_variables(void) {
    int count, found, integers = 0;
    CHECK(MPI_T_cvar_get_num(&count) == MPI_SUCCESS);
    for (int index = 0; index < count; index++) {
        char name[256];
        int length = sizeof name, verbosity, bind, scope, elements, value[2];
        MPI_Datatype type;
        MPI_T_enum enumeration;
        MPI_T_cvar_handle handle;
        CHECK(MPI_T_cvar_get_info(index, name, &length, &verbosity, &type, &enumeration, NULL, NULL,
                                  &bind, &scope) == MPI_SUCCESS);
        CHECK(MPI_T_cvar_get_index(name, &found) == MPI_SUCCESS && found == index);
        if (type != MPI_INT || bind != MPI_T_BIND_NO_OBJECT) continue;
        CHECK(MPI_T_cvar_handle_alloc(index, NULL, &handle, &elements) == MPI_SUCCESS);
        CHECK(elements <= 2 && MPI_T_cvar_read(handle, value) == MPI_SUCCESS);
        if (scope == MPI_T_SCOPE_CONSTANT) {
            CHECK(MPI_T_cvar_write(handle, value) == MPI_T_ERR_CVAR_SET_NEVER);
        }
        CHECK(MPI_T_cvar_handle_free(&handle) == MPI_SUCCESS && handle == MPI_T_CVAR_HANDLE_NULL);
        CHECK(MPI_T_cvar_read(handle, value) == MPI_T_ERR_INVALID_HANDLE);
        integers++;
    }
    CHECK(integers > 0);
    CHECK(MPI_T_cvar_get_index("no such name", &found) == MPI_T_ERR_INVALID_NAME);
    CHECK(MPI_T_cvar_get_info(count, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL) ==
          MPI_T_ERR_INVALID_INDEX);
}

static void check_categories(void) {
    static int indices[4096];
    int count, found, controls, measures, listed = 0, before, after;
    CHECK(MPI_T_category_changed(&before) == MPI_SUCCESS);
    CHECK(MPI_T_category_get_num(&count) == MPI_SUCCESS && count > 0);
    CHECK(MPI_T_cvar_get_num(&controls) == MPI_SUCCESS);
    CHECK(MPI_T_pvar_get_num(&measures) == MPI_SUCCESS);
    for (int index = 0; index < count; index++) {
        char name[256];
        int length = sizeof name, cvars, pvars, categories;
        CHECK(MPI_T_category_get_info(index, name, &length, NULL, NULL, &cvars, &pvars,
                                      &categories) == MPI_SUCCESS);
        CHECK(MPI_T_category_get_index(name, &found) == MPI_SUCCESS && found == index);
        memset(indices, -1, sizeof indices);
        CHECK(MPI_T_category_get_cvars(index, 1, indices) == MPI_SUCCESS && indices[1] == -1);
        CHECK(MPI_T_category_get_cvars(index, 4096, indices) == MPI_SUCCESS);
        for (int i = 0; i < cvars; i++) CHECK(indices[i] >= 0 && indices[i] < controls);
        memset(indices, -1, sizeof indices);
        CHECK(MPI_T_category_get_pvars(index, 4096, indices) == MPI_SUCCESS);
        for (int i = 0; i < pvars; i++) CHECK(indices[i] >= 0 && indices[i] < measures);
        listed += cvars + pvars;
    }
    CHECK(listed > 0);
    CHECK(MPI_T_category_get_cvars(count, 1, indices) == MPI_T_ERR_INVALID_INDEX);
    CHECK(MPI_T_category_get_index("no such name", &found) == MPI_T_ERR_INVALID_NAME);
    CHECK(MPI_T_category_changed(&after) == MPI_SUCCESS && after == before);
}

int main(int argc, char **argv) {
    int provided, count;
    CHECK(MPI_T_cvar_get_num(&count) == MPI_T_ERR_NOT_INITIALIZED);
    CHECK(MPI_T_finalize() == MPI_T_ERR_NOT_INITIALIZED);
    CHECK(MPI_T_init_thread(MPI_THREAD_SINGLE, &provided) == MPI_SUCCESS);
    CHECK(provided == MPI_THREAD_SINGLE);
    check_strings();
    CHECK(MPI_T_init_thread(MPI_THREAD_SINGLE, &provided) == MPI_SUCCESS);
    MPI_Init(&argc, &argv);
    CHECK(MPI_T_finalize() == MPI_SUCCESS);

    /* The default error handler is fatal, but MPI_T does not invoke it. */
    check_control_variables();
    check_categories();
    CHECK(MPI_T_cvar_get_num(NULL) == MPI_T_ERR_INVALID);
    CHECK(MPI_T_source_get_num(&count) == MPI_SUCCESS);
    CHECK(MPI_T_event_get_num(&count) == MPI_SUCCESS);
    CHECK(MPI_T_event_get_index("no such name", &count) == MPI_T_ERR_INVALID_NAME);

    MPI_Finalize();
    CHECK(MPI_T_pvar_get_num(&count) == MPI_SUCCESS);
    CHECK(MPI_T_finalize() == MPI_SUCCESS);
    CHECK(MPI_T_pvar_get_num(&count) == MPI_T_ERR_NOT_INITIALIZED);
    return 0;
}
