// Helpers that measure and read whole files.
#ifndef FAASM_FAASM_FILES_H
#define FAASM_FAASM_FILES_H

#ifdef __cplusplus

#include <cstdio>
#include <sys/stat.h>

namespace faasm {

// Returns the size in bytes, or -1 if the file does not exist.
inline long getFileLength(const char* path)
{
    struct stat about{};
    return stat(path, &about) == 0 ? static_cast<long>(about.st_size) : -1;
}

// Returns the NUL-terminated contents, to be freed with delete[], or nullptr if the file is unreadable.
inline char* readFileToString(const char* path)
{
    const long length = getFileLength(path);
    FILE* file = length < 0 ? nullptr : std::fopen(path, "rb");
    if (file == nullptr) {
        return nullptr;
    }
    char* text = new char[static_cast<size_t>(length) + 1];
    const size_t count = std::fread(text, 1, static_cast<size_t>(length), file);
    std::fclose(file);
    text[count] = '\0';
    return text;
}

} // namespace faasm

#endif

#endif
