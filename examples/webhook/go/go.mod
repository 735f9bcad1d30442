module webhook

go 1.21

require faasm v0.0.0

replace faasm => ../../../sdk/go
