// In single precision, the results near the zeros would have no correct digit.
float j0f(float x) { return (float)j0(x); }

float y0f(float x) { return (float)y0(x); }
