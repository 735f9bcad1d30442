// In single precision, the results near the zeros would have no correct digit.
float j1f(float x) { return (float)j1(x); }

float y1f(float x) { return (float)y1(x); }
