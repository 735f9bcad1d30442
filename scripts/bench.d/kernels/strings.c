// Measures, compares, copies and searches strings of up to 127 characters.
#include <string.h>

#include "kernel.h"

enum { LINES = 1024, CAPACITY = 128 };
static char lines[LINES][CAPACITY];

int main(int argc, char **argv) {
    int rounds = repetitions(argc, argv, 2000);
    for (int i = 0; i < LINES; i++) {
        int length = 4 + random_u32() % (CAPACITY - 4);
        for (int j = 0; j < length; j++) lines[i][j] = 'a' + random_u32() % 26;
    }
    start_timer();
    uint64_t checksum = 0;
    for (int round = 0; round < rounds; round++) {
        char needle[] = {'a' + round % 26, 'a' + round % 23, 'a' + round % 19, '\0'}, copy[CAPACITY];
        for (int i = 0; i < LINES; i++) {
            const char *line = lines[i], *letter = strchr(line, needle[0]), *word = strstr(line, needle);
            size_t length = strlen(line);
            strcpy(copy, line);
            copy[length - 1] = needle[1];
            checksum = mix(checksum, length + (strcmp(line, copy) < 0));
            checksum = mix(checksum, (letter ? letter - line : CAPACITY) + (word ? word - line : CAPACITY));
        }
    }
    return report(checksum);
}
