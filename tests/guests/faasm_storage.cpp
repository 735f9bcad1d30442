// Faasm's S3 imports, faasm:// paths and state from a file. Returns the line of the first failed
// check. With an argument, it does something that must fail the call.
#include <faasm.h>
#include <faasm/emscripten.h>
#include <faasm/files.h>
#include <faasm/host_interface_test.h>

#include <cstdio>
#include <cstdlib>
#include <string>
#include <sys/stat.h>
#include <unistd.h>
#include <vector>

#define CHECK(condition)                                                                           \
    if (!(condition))                                                                              \
    return __LINE__

static int put(const char* key, std::string value, bool overwrite = false)
{
    return __faasm_s3_add_key_bytes("photos", key, &value[0], (int)value.size(), overwrite);
}

static std::string get(const char* key, bool tolerateMissing = false)
{
    char* bytes = nullptr;
    int len = -1;
    __faasm_s3_get_key_bytes("photos", key, &bytes, &len, tolerateMissing);
    std::string value = bytes == nullptr ? "(missing)" : std::string(bytes, (size_t)len);
    free(bytes);
    return value;
}

// Joins the names that `list` returns, or reports that it wrote more than `count`.
template<typename List>
static std::string listed(int count, List list)
{
    std::vector<char*> names((size_t)count + 1);
    std::vector<int> lens((size_t)count + 1);
    list(names.data(), lens.data());
    std::string all;
    for (size_t i = 0; i < (size_t)count; i++) {
        all += std::string(names[i], (size_t)lens[i]) + ";";
        free(names[i]);
    }
    return names.back() == nullptr ? all : "(overflow)";
}

static std::string keys(const char* prefix)
{
    return listed(__faasm_s3_get_num_keys_with_prefix("photos", prefix), [&](char** names, int* lens) {
        __faasm_s3_list_keys_with_prefix("photos", prefix, names, lens);
    });
}

static int objects()
{
    CHECK(__faasm_s3_get_num_buckets() == 0 && __faasm_s3_get_num_keys("photos") == 0);
    CHECK(put("b", "one") == 0 && put("a/2/y", "") == 0 && put("a/1", "x") == 0 && put("ab", "z") == 0);
    CHECK(put("b", "two") == 0 && get("b") == "two");
    CHECK(put("b", "three", true) == 0 && get("b") == "three");
    CHECK(get("a/2/y").empty() && get("c", true) == "(missing)" && get("a", true) == "(missing)");
    CHECK(listed(__faasm_s3_get_num_buckets(), __faasm_s3_list_buckets) == "photos;");
    CHECK(keys("") == "a/1;a/2/y;ab;b;" && keys("a") == "a/1;a/2/y;ab;");
    CHECK(keys("a/2") == "a/2/y;" && keys("c").empty());

    // A list has the size that was counted, whatever happens in between.
    const auto list = [](char** names, int* lens) { __faasm_s3_list_keys("photos", names, lens); };
    std::string large((8 << 20) + 5, 'l');
    large[1 << 20] = large[8 << 20] = 'm';
    int count = __faasm_s3_get_num_keys("photos");
    CHECK(put("large", large) == 0 && get("large") == large);
    CHECK(listed(count, list) == "a/1;a/2/y;ab;b;");
    count = __faasm_s3_get_num_keys("photos");
    CHECK(unlink("faasm://photos/large") == 0 && listed(count, list) == "a/1;a/2/y;ab;b;;");
    return 0;
}

static int paths()
{
    CHECK(mkdir("/elsewhere", 0755) == 0 && chdir("/elsewhere") == 0);
    CHECK(std::string(faasm::readFileToString("faasm://photos/b")) == "three");
    FILE* file = fopen("faasm://photos/new", "w");
    CHECK(file != nullptr && fputs("written", file) >= 0 && fclose(file) == 0);
    CHECK(rename("faasm://photos/new", "faasm://photos/c") == 0 && get("c") == "written");
    CHECK(faasm::getFileLength("/photos/c") == 7 && access("faasm://", F_OK) == 0);
    char directory[64];
    CHECK(chdir("faasm://photos/a") == 0 && access("1", F_OK) == 0);
    CHECK(std::string(getcwd(directory, sizeof directory)) == "/photos/a");

    unsigned char value[8] = {};
    CHECK(__faasm_write_state_from_file("copy", "faasm://photos/c") == 7);
    CHECK(faasmReadState("copy", value, 7) == 7 && std::string((char*)value) == "written");
    CHECK(__faasm_write_state_from_file("copy", "/photos/b") == 5 && faasmReadStateSize("copy") == 5);
    CHECK(faasmWriteStateFromFile("copy", "1") == 1);
    return 0;
}

int main(int argc, char* argv[])
{
    const std::string failure = argc > 1 ? argv[1] : "";
    if (failure == "missing")
        get("absent");
    else if (failure == "escape")
        put("../outside", "x");
    else if (failure == "self-test")
        __faasm_host_interface_test(HostInterfaceTest::ExceptionPropagationTest);
    if (!failure.empty())
        return 0;
    __faasm_host_interface_test(NoTest);
    char text[16];
    CHECK(siprintf(text, "%s=%03d", "x", 7) == 5 && std::string(text) == "x=007");
    const int line = objects();
    return line != 0 ? line : paths();
}
