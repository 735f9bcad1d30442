// Integrates the motion of bodies under gravity, with all pairs interacting.
#include <math.h>

#include "kernel.h"

enum { BODIES = 512 };
// Softening and a short simulated time keep rounding differences from growing.
static const double SOFTENING = 0.05, STEP = 1e-3;

static struct body {
    double position[3], velocity[3], mass;
} bodies[BODIES];

static void accelerate(struct body *body) {
    double acceleration[3] = {0};
    for (int j = 0; j < BODIES; j++) {
        double delta[3], squared = SOFTENING;
        for (int k = 0; k < 3; k++) {
            delta[k] = bodies[j].position[k] - body->position[k];
            squared += delta[k] * delta[k];
        }
        double scale = bodies[j].mass / (squared * sqrt(squared));
        for (int k = 0; k < 3; k++) acceleration[k] += scale * delta[k];
    }
    for (int k = 0; k < 3; k++) body->velocity[k] += STEP * acceleration[k];
}

int main(int argc, char **argv) {
    int steps = repetitions(argc, argv, 120);
    for (int i = 0; i < BODIES; i++) {
        for (int k = 0; k < 3; k++) bodies[i].position[k] = random_unit();
        bodies[i].mass = random_unit() / BODIES;
    }
    start_timer();
    for (int step = 0; step < steps; step++) {
        for (int i = 0; i < BODIES; i++) accelerate(&bodies[i]);
        for (int i = 0; i < BODIES; i++)
            for (int k = 0; k < 3; k++) bodies[i].position[k] += STEP * bodies[i].velocity[k];
    }
    double energy = 0;
    for (int i = 0; i < BODIES; i++)
        for (int k = 0; k < 3; k++) energy += bodies[i].mass * bodies[i].velocity[k] * bodies[i].velocity[k];
    return report_double(energy);
}
