// In single precision, the results near the zeros would have no correct digit.
float jnf(int n, float x) { return (float)jn(n, x); }

float ynf(int n, float x) { return (float)yn(n, x); }
