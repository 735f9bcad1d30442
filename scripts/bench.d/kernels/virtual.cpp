// Evaluates an expression tree through virtual calls.
#include <functional>
#include <memory>

#include "kernel.h"

struct Expression {
    virtual ~Expression() = default;
    virtual uint32_t evaluate(uint32_t x) const = 0;
};

struct Constant : Expression {
    uint32_t value = random_u32();
    uint32_t evaluate(uint32_t) const override { return value; }
};

struct Variable : Expression {
    uint32_t evaluate(uint32_t x) const override { return x; }
};

static std::unique_ptr<Expression> random_tree(int depth);

template <typename Operation> struct Binary : Expression {
    std::unique_ptr<Expression> left, right;
    explicit Binary(int depth) : left(random_tree(depth - 1)), right(random_tree(depth - 1)) {}
    uint32_t evaluate(uint32_t x) const override { return Operation()(left->evaluate(x), right->evaluate(x)); }
};

static std::unique_ptr<Expression> random_tree(int depth) {
    if (depth == 0) {
        if (random_u32() % 2) return std::make_unique<Constant>();
        return std::make_unique<Variable>();
    }
    switch (random_u32() % 4) {
    case 0: return std::make_unique<Binary<std::plus<>>>(depth);
    case 1: return std::make_unique<Binary<std::minus<>>>(depth);
    case 2: return std::make_unique<Binary<std::multiplies<>>>(depth);
    default: return std::make_unique<Binary<std::bit_xor<>>>(depth);
    }
}

int main(int argc, char **argv) {
    int rounds = repetitions(argc, argv, 300000);
    auto tree = random_tree(6);
    start_timer();
    uint64_t checksum = 0;
    for (int round = 0; round < rounds; round++) checksum = mix(checksum, tree->evaluate(round));
    return report(checksum);
}
