project('loops', 'c', 'cython')
python = import('python').find_installation(pure: false)
python.extension_module('loops', 'loops.pyx', install: true)
python.extension_module('indices', 'indices.pyx', dependencies: dependency('numpy'), install: true)
