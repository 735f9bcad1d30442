//go:build wasip1

// Package faasm gives Go functions outgoing HTTP and the shared state.
//
// Build with GOOS=wasip1 GOARCH=wasm. To serve HTTP, use net/http/cgi from the standard library.
package faasm

import "strconv"

// Error is an error code of the host. The values are those of the FAASM_E* constants in C.
type Error int32

// The errors of the state and of HTTP requests. Test for them with errors.Is.
const (
	ErrInvalid      Error = -1
	ErrNotFound     Error = -2
	ErrExists       Error = -3
	ErrNoMemory     Error = -4
	ErrFull         Error = -5
	ErrTimeout      Error = -6
	ErrCancelled    Error = -7
	ErrLimit        Error = -10
	ErrQuota        Error = -11
	ErrNotPermitted Error = -12
	ErrLocked       Error = -13
	ErrLockLost     Error = -14
	ErrDeadlock     Error = -15
	ErrStale        Error = -16
	ErrTryAgain     Error = -17
	ErrTooBig       Error = -18
	ErrUnavailable  Error = -19
	ErrIO           Error = -20
	ErrDNS          Error = -101
	ErrConnect      Error = -102
	ErrTLS          Error = -103
	ErrProtocol     Error = -104
	ErrClosed       Error = -105
)

func (e Error) Error() string {
	if text, ok := descriptions[e]; ok {
		return text
	}
	return "host error " + strconv.Itoa(int(e))
}

// Timeout reports whether a timeout expired, as net.Error does.
func (e Error) Timeout() bool { return e == ErrTimeout }

var descriptions = map[Error]string{
	ErrInvalid:      "invalid argument",
	ErrNotFound:     "not found",
	ErrExists:       "already exists",
	ErrNoMemory:     "out of memory",
	ErrFull:         "at capacity",
	ErrTimeout:      "the timeout or deadline expired",
	ErrCancelled:    "cancelled",
	ErrLimit:        "a limit of the function was exceeded",
	ErrQuota:        "the user's quota is exhausted",
	ErrNotPermitted: "operation not permitted",
	ErrLocked:       "the lock is held by another caller",
	ErrLockLost:     "the lock was lost",
	ErrDeadlock:     "waiting would deadlock",
	ErrStale:        "the value was deleted and recreated",
	ErrTryAgain:     "try again",
	ErrTooBig:       "too large",
	ErrUnavailable:  "too few nodes are up",
	ErrIO:           "I/O error",
	ErrDNS:          "the host name could not be resolved",
	ErrConnect:      "the connection could not be established",
	ErrTLS:          "the TLS handshake failed",
	ErrProtocol:     "the response is not valid HTTP",
	ErrClosed:       "the connection was closed before the response was complete",
}

// check converts the result of a host call, which is negative for an error.
func check(returned int32) error {
	if returned < 0 {
		return Error(returned)
	}
	return nil
}
