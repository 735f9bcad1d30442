// In single precision, the reflection formula for negative arguments would cancel.
float __lgammaf_r(float x, int *sign) { return (float)__lgamma_r(x, sign); }

weak_alias(__lgammaf_r, lgammaf_r);
