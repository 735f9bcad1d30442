module faasm

go 1.21
