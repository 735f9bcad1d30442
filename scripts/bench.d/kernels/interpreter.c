// Interprets the bytecode of a stack machine with a `switch` in a loop.
#include "kernel.h"

enum opcode { PUSH, LOAD, STORE, ADD, SUBTRACT, MULTIPLY, AND, XOR, SHIFT, JUMP, JUMP_IF_ZERO, HALT };
enum variable { COUNTER, VALUE, SUM, VARIABLES };

struct instruction {
    enum opcode opcode;
    uint32_t operand;
};

// Volatile, so that the compiler cannot specialise the interpreter for this program.
static const volatile struct instruction PROGRAM[] = {
    // 0: while (counter != 0) {
    {LOAD, COUNTER}, {JUMP_IF_ZERO, 30},
    // 2: value = value * 69069 + 1;
    {LOAD, VALUE}, {PUSH, 69069}, {MULTIPLY, 0}, {PUSH, 1}, {ADD, 0}, {STORE, VALUE},
    // 8: if (counter & 3)
    {LOAD, COUNTER}, {PUSH, 3}, {AND, 0}, {JUMP_IF_ZERO, 19},
    // 12: sum += value >> 7;
    {LOAD, SUM}, {LOAD, VALUE}, {PUSH, 7}, {SHIFT, 0}, {ADD, 0}, {STORE, SUM}, {JUMP, 25},
    // 19: else sum = (sum ^ value) - counter;
    {LOAD, SUM}, {LOAD, VALUE}, {XOR, 0}, {LOAD, COUNTER}, {SUBTRACT, 0}, {STORE, SUM},
    // 25: counter -= 1; }
    {LOAD, COUNTER}, {PUSH, 1}, {SUBTRACT, 0}, {STORE, COUNTER}, {JUMP, 0},
    // 30
    {HALT, 0},
};
enum { LENGTH = sizeof PROGRAM / sizeof *PROGRAM };

static void interpret(const struct instruction *code, uint32_t *variables) {
    uint32_t stack[16] = {0}, *top = stack;
    for (const struct instruction *next = code;;) {
        struct instruction instruction = *next++;
        switch (instruction.opcode) {
        case PUSH: *++top = instruction.operand; break;
        case LOAD: *++top = variables[instruction.operand]; break;
        case STORE: variables[instruction.operand] = *top--; break;
        case ADD: top--, top[0] += top[1]; break;
        case SUBTRACT: top--, top[0] -= top[1]; break;
        case MULTIPLY: top--, top[0] *= top[1]; break;
        case AND: top--, top[0] &= top[1]; break;
        case XOR: top--, top[0] ^= top[1]; break;
        case SHIFT: top--, top[0] >>= top[1]; break;
        case JUMP: next = code + instruction.operand; break;
        case JUMP_IF_ZERO:
            if (*top-- == 0) next = code + instruction.operand;
            break;
        case HALT: return;
        }
    }
}

int main(int argc, char **argv) {
    uint32_t variables[VARIABLES] = {[COUNTER] = repetitions(argc, argv, 4000000)};
    struct instruction code[LENGTH];
    for (int i = 0; i < LENGTH; i++) code[i] = PROGRAM[i];
    start_timer();
    interpret(code, variables);
    return report(mix(variables[VALUE], variables[SUM]));
}
