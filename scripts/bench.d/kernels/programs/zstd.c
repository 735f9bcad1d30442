// Compresses generated text with zstd at three levels, and decompresses it.
#include <string.h>
#include <zstd.h>

#include "../kernel.h"

enum { SIZE = 1 << 20, WORDS = 4096, MAX_WORD = 12 };
static char words[WORDS][MAX_WORD], text[SIZE], restored[SIZE];
static unsigned char compressed[ZSTD_COMPRESSBOUND(SIZE)];

static void generate_text(void) {
    for (int i = 0; i < WORDS; i++) {
        int length = 2 + random_u32() % (MAX_WORD - 2);
        for (int j = 0; j < length; j++) words[i][j] = 'a' + random_u32() % 26;
    }
    for (int at = 0; at < SIZE;) {
        // The second draw favours the first words, as in natural language.
        uint32_t bound = 1 + random_u32() % WORDS;
        for (const char *c = words[random_u32() % bound]; *c && at < SIZE; c++) text[at++] = *c;
        if (at < SIZE) text[at++] = ' ';
    }
}

static size_t check(size_t result) {
    require(!ZSTD_isError(result), ZSTD_getErrorName(result));
    return result;
}

int main(int argc, char **argv) {
    int rounds = repetitions(argc, argv, 10);
    const int levels[] = {1, 3, 7};
    generate_text();
    start_timer();
    uint64_t checksum = 0;
    for (int round = 0; round < rounds; round++)
        for (int i = 0; i < 3; i++) {
            size_t size = check(ZSTD_compress(compressed, sizeof compressed, text, SIZE, levels[i]));
            size_t restored_size = check(ZSTD_decompress(restored, SIZE, compressed, size));
            require(restored_size == SIZE && memcmp(text, restored, SIZE) == 0, "decompression changed the text");
            for (size_t at = 0; at < size; at += 16) checksum = mix(checksum, compressed[at]);
        }
    return report(checksum);
}
