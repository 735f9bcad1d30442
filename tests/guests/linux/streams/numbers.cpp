// C++ streams write and read numbers as those of libstdc++ do, both in the classic locale and through other facets.
#include <iomanip>
#include <iostream>
#include <sstream>
#include <stdexcept>

#include "../libc/conversions.h"

using std::ios_base;

template <class Number> static void write(Number value)
{
    static const ios_base::fmtflags adjustments[] = {{}, ios_base::left, ios_base::right, ios_base::internal};
    static const ios_base::fmtflags styles[] = {ios_base::dec, ios_base::dec | ios_base::fixed, ios_base::scientific,
                                                ios_base::hex | ios_base::uppercase, ios_base::dec | ios_base::showpos};
    std::ostringstream stream;
    stream.flags(PICK(adjustments));
    stream.setf(PICK(styles));
    stream.precision(below(20));
    stream.width(below(2) ? 0 : below(80));
    stream.fill(below(2) ? ' ' : '*');
    stream << value << '|' << value;
    record("", stream.str().c_str(), stream.rdstate() == ios_base::goodbit);
}

static void write_all()
{
    uint64_t bits = random_integer();
    bits = below(2) ? bits : -bits;
    write(short(bits));
    write(int(bits));
    write(int64_t(bits));
    write(uint16_t(bits));
    write(unsigned(bits));
    write(bits);
    write(random_double());
    write(float(bits));
}

template <class Number> static void read(const std::string &text)
{
    std::istringstream stream(text);
    if (below(8) == 0)
        stream >> std::noskipws;
    if (text.find('x') != std::string::npos && !std::is_integral<Number>())
        return; // Unlike libstdc++, libc++ reads hexadecimal fractions.
    if (below(4) == 0)
        stream >> (below(2) ? std::hex : std::oct);
    Number value = 1;
    stream >> value;
    const int state = stream.eof() + 2 * stream.fail() + 4 * stream.bad();
    stream.clear();
    uint64_t bits = 0;
    memcpy(&bits, &value, sizeof value);
    record(text.c_str(), (std::to_string(state) + " " + std::to_string(stream.peek())).c_str(), bits);
}

static void read_all()
{
    static const char *const pieces[] = {
        " ", "\n", "-", "+", "0", "1", "42", ".", ".", "e", "e-3", "f", "0x", ",", "32768", "2147483648",
        "9223372036854775808", "18446744073709551616", "00000000000000000000000000000000000000000000000000000000000000",
    };
    std::string text;
    for (int i = below(6); i > 0; i--)
        text += PICK(pieces);
    read<short>(text);
    read<int>(text);
    read<int64_t>(text);
    read<uint16_t>(text);
    read<unsigned>(text);
    read<uint64_t>(text);
    read<float>(text);
    read<double>(text);
}

struct German : std::numpunct<char> {
    char do_decimal_point() const override { return ','; }
    char do_thousands_sep() const override { return '.'; }
    std::string do_grouping() const override { return "\3"; }
};

// Has no buffer, accepts no output, and throws after one digit of input.
struct Broken : std::streambuf {
    bool is_consumed = false;
    int underflow() override { return is_consumed ? throw std::runtime_error("broken") : '1'; }
    int uflow() override { return is_consumed = true, '1'; }
};

// cin and stdin share their position, also across the boundaries of buffers.
static void read_standard_input()
{
    FILE *const file = fopen("numbers", "w");
    for (int i = 0; i < 1000; i++)
        fprintf(file, "%*d %.17g;%d\n", i % 20, i * i, i / 7.0, i);
    fprintf(file, "12345");
    fclose(file);
    if (freopen("numbers", "r", stdin) == nullptr)
        exit(1);
    int integer, last;
    double real;
    while (std::cin >> integer >> real) {
        std::cin.unget();
        std::cin >> last;
        record("", std::to_string(real).c_str(), integer + last);
        record("", "", getchar());
        record("", "", scanf("%d", &last) + ftell(stdin));
    }
    std::cout << integer << ' ' << std::cin.eof() << '\n';
}

int main()
{
    run("standard input", read_standard_input, 1);
    run("output", write_all, 300);
    run("input", read_all, 500);

    std::stringstream german;
    german.imbue(std::locale(german.getloc(), new German));
    german << 1234567 << ' ' << 1234.5 << ' ' << std::hex << 255 << ' ' << 0x10000;
    int integer;
    short small;
    double real;
    german >> std::dec >> integer >> real;
    std::cout << german.str() << ' ' << integer << ' ' << real << '\n';
    german >> std::hex >> integer >> small;
    std::cout << integer << ' ' << small << ' ' << german.fail() << '\n';

    for (const ios_base::iostate thrown : {ios_base::goodbit, ios_base::badbit}) {
        Broken broken;
        std::istream input(&broken);
        std::ostream output(&broken);
        input.exceptions(thrown);
        try {
            input >> real;
        } catch (const std::runtime_error &error) {
            std::cout << error.what() << ' ';
        }
        std::cout << input.bad() << (output << 1).bad() << '\n';
    }
    std::cout << std::to_string(0.1) << ' ' << std::to_string(1e60) << ' ' << std::stod("1e-5x") << '\n';
}
