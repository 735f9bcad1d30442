// Calls a member function of a template through a null pointer.
#include <cstdio>
#include <vector>

namespace mesh {
template <typename T> struct Grid {
    std::vector<T> cells;
    __attribute__((always_inline)) T corner() const { return cells[0]; } // corner
};

__attribute__((noinline)) double first(const Grid<double> *grid)
{
    return grid->corner(); // first
}
} // namespace mesh

static mesh::Grid<double> *volatile missing;

int main()
{
    std::printf("%f\n", mesh::first(missing)); // main
}
