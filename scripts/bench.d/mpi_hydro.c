// A proxy application in the style of LULESH: explicit Lagrangian hydrodynamics of a blast wave on an
// unstructured mesh of hexahedra. Each rank owns a slab of the mesh. In every step, neighbours sum
// the forces on the nodes that they share, and all ranks agree on the time step.
//
// usage: mpi_hydro EDGE STEPS
//
// Each rank has EDGE^3 elements. Rank 0 prints the time in seconds and a checksum.
#include <math.h>
#include <mpi.h>
#include <stdio.h>
#include <stdlib.h>

static const double GAMMA = 1.4, COURANT = 0.2;
// The corners of each face, counterclockwise from outside. Bit d of a corner is its offset on axis d.
static const int FACES[6][4] = {{0, 4, 6, 2}, {1, 3, 7, 5}, {0, 1, 5, 4},
                                {2, 6, 7, 3}, {0, 2, 3, 1}, {4, 5, 7, 6}};

// Every element has a mass of 1.
typedef struct {
    int edge, elements, nodes, plane;
    int (*corners)[8];
    double *position[3], *velocity[3], *force[3], *mass;
    double *volume, *energy, *stress;
    double *outgoing, *incoming;
} Mesh;

static int rank, size;

static void *allocate(int count, size_t element_size)
{
    void *memory = calloc((size_t)count, element_size);
    if (!memory)
        MPI_Abort(MPI_COMM_WORLD, 2);
    return memory;
}

// Adds the neighbours' values to the lowest and highest planes of up to three nodal fields.
static void sum_shared_nodes(const Mesh *m, double *const *fields, int field_count)
{
    const int count = field_count * m->plane, first[2] = {0, m->nodes - m->plane};
    const int peers[2] = {rank > 0 ? rank - 1 : MPI_PROC_NULL,
                          rank + 1 < size ? rank + 1 : MPI_PROC_NULL};
    MPI_Request requests[4];
    for (int side = 0; side < 2; side++) {
        double *out = m->outgoing + side * count, *in = m->incoming + side * count;
        MPI_Irecv(in, count, MPI_DOUBLE, peers[side], 0, MPI_COMM_WORLD, &requests[side]);
        for (int field = 0; field < field_count; field++)
            for (int at = 0; at < m->plane; at++)
                out[field * m->plane + at] = fields[field][first[side] + at];
        MPI_Isend(out, count, MPI_DOUBLE, peers[side], 0, MPI_COMM_WORLD, &requests[2 + side]);
    }
    MPI_Waitall(4, requests, MPI_STATUSES_IGNORE);
    for (int side = 0; side < 2; side++)
        for (int field = 0; peers[side] != MPI_PROC_NULL && field < field_count; field++)
            for (int at = 0; at < m->plane; at++)
                fields[field][first[side] + at] += m->incoming[side * count + field * m->plane + at];
}

static Mesh new_mesh(int edge)
{
    const int line = edge + 1;
    Mesh m = {.edge = edge, .elements = edge * edge * edge, .plane = line * line};
    m.nodes = m.plane * line;
    m.corners = allocate(m.elements, sizeof *m.corners);
    for (int axis = 0; axis < 3; axis++) {
        m.position[axis] = allocate(m.nodes, sizeof(double));
        m.velocity[axis] = allocate(m.nodes, sizeof(double));
        m.force[axis] = allocate(m.nodes, sizeof(double));
    }
    m.mass = allocate(m.nodes, sizeof(double));
    m.volume = allocate(m.elements, sizeof(double));
    m.energy = allocate(m.elements, sizeof(double));
    m.stress = allocate(m.elements, sizeof(double));
    m.outgoing = allocate(6 * m.plane, sizeof(double));
    m.incoming = allocate(6 * m.plane, sizeof(double));
    for (int node = 0; node < m.nodes; node++) {
        m.position[0][node] = node % line;
        m.position[1][node] = node / line % line;
        m.position[2][node] = node / m.plane + rank * edge;
    }
    for (int element = 0; element < m.elements; element++) {
        const int x = element % edge, y = element / edge % edge, z = element / (edge * edge);
        for (int corner = 0; corner < 8; corner++) {
            const int node =
                x + (corner & 1) + (y + (corner >> 1 & 1)) * line + (z + (corner >> 2)) * m.plane;
            m.corners[element][corner] = node;
            m.mass[node] += 0.125;
        }
        const double depth = z + rank * edge, distance_squared = x * x + y * y + depth * depth;
        m.volume[element] = 1;
        m.energy[element] = 1 + 4 / (1 + 16 * distance_squared / (edge * edge));
    }
    sum_shared_nodes(&m, &m.mass, 1);
    return m;
}

// Computes the outward area vector of each face, and returns the element's volume.
static double element_geometry(const Mesh *m, int element, double areas[6][3])
{
    double p[8][3], volume = 0;
    for (int corner = 0; corner < 8; corner++)
        for (int axis = 0; axis < 3; axis++)
            p[corner][axis] = m->position[axis][m->corners[element][corner]];
    for (int face = 0; face < 6; face++) {
        const double *a = p[FACES[face][0]], *b = p[FACES[face][1]];
        const double *c = p[FACES[face][2]], *d = p[FACES[face][3]];
        for (int axis = 0; axis < 3; axis++) {
            const int u = (axis + 1) % 3, v = (axis + 2) % 3;
            areas[face][axis] = 0.5 * ((c[u] - a[u]) * (d[v] - b[v]) - (c[v] - a[v]) * (d[u] - b[u]));
            volume += areas[face][axis] * (a[axis] + b[axis] + c[axis] + d[axis]);
        }
    }
    return volume / 12;
}

// Applies the equation of state and artificial viscosity, and returns the largest stable time step.
static double update_elements(Mesh *m, double last_step)
{
    double limit = INFINITY, areas[6][3];
    for (int element = 0; element < m->elements; element++) {
        const double volume = element_geometry(m, element, areas);
        const double change = volume - m->volume[element], length = cbrt(volume);
        const double energy = fmax(m->energy[element] - m->stress[element] * change, 1e-6);
        const double sound = sqrt(GAMMA * (GAMMA - 1) * energy);
        const double jump = change < 0 ? -change / (volume * last_step) * length : 0;
        m->volume[element] = volume;
        m->energy[element] = energy;
        m->stress[element] = ((GAMMA - 1) * energy + jump * (0.5 * sound + 2 * jump)) / volume;
        limit = fmin(limit, COURANT * length / (sound + 4 * jump));
    }
    return limit;
}

static void compute_forces(Mesh *m)
{
    for (int axis = 0; axis < 3; axis++)
        for (int node = 0; node < m->nodes; node++)
            m->force[axis][node] = 0;
    for (int element = 0; element < m->elements; element++) {
        double areas[6][3], normals[8][3] = {{0}};
        element_geometry(m, element, areas);
        for (int face = 0; face < 6; face++)
            for (int corner = 0; corner < 4; corner++)
                for (int axis = 0; axis < 3; axis++)
                    normals[FACES[face][corner]][axis] += 0.25 * areas[face][axis];
        const double stress = m->stress[element];
        for (int corner = 0; corner < 8; corner++)
            for (int axis = 0; axis < 3; axis++)
                m->force[axis][m->corners[element][corner]] += stress * normals[corner][axis];
    }
    sum_shared_nodes(m, m->force, 3);
}

// Nodes on a wall of the box slide along it.
static void move_nodes(Mesh *m, double step)
{
    for (int axis = 0; axis < 3; axis++) {
        const double wall = axis == 2 ? m->edge * size : m->edge;
        double *position = m->position[axis], *velocity = m->velocity[axis];
        for (int node = 0; node < m->nodes; node++) {
            if (position[node] != 0 && position[node] != wall)
                velocity[node] += step * m->force[axis][node] / m->mass[node];
            position[node] += step * velocity[node];
        }
    }
}

int main(int argc, char **argv)
{
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    MPI_Comm_size(MPI_COMM_WORLD, &size);
    if (argc != 3)
        MPI_Abort(MPI_COMM_WORLD, 2);
    Mesh m = new_mesh(atoi(argv[1]));
    double step = 1, local = 0, checksum = 0;
    MPI_Barrier(MPI_COMM_WORLD);
    const double start = MPI_Wtime();
    for (int remaining = atoi(argv[2]); remaining > 0; remaining--) {
        const double limit = update_elements(&m, step);
        MPI_Allreduce(&limit, &step, 1, MPI_DOUBLE, MPI_MIN, MPI_COMM_WORLD);
        compute_forces(&m);
        move_nodes(&m, step);
    }
    for (int element = 0; element < m.elements; element++)
        local += m.energy[element] * m.volume[element] * (1 + element % 5);
    MPI_Reduce(&local, &checksum, 1, MPI_DOUBLE, MPI_SUM, 0, MPI_COMM_WORLD);
    if (rank == 0)
        printf("%.6f %.15e\n", MPI_Wtime() - start, checksum);
    MPI_Finalize();
    return 0;
}
