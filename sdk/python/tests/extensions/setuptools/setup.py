from setuptools import Extension, setup

# Without the option, GCC shares the static variables of inline functions between modules.
twins = [
    Extension(name, ["twin.cpp"], define_macros=[("VALUE", value)], extra_compile_args=["-fvisibility=hidden"])
    for name, value in [("twin", "1"), ("own.twin", "2")]
]
setup(name="own", version="1", packages=["own"], ext_modules=twins)
