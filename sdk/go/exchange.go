//go:build wasip1

package faasm

import (
	"context"
	"io"
	"runtime"
	"slices"
	"sync"
	"unsafe"
)

//go:wasmimport faasm http_start
func httpStart(request unsafe.Pointer) int32

//go:wasmimport faasm http_write
func httpWrite(handle int32, data unsafe.Pointer, size uint32) int32

//go:wasmimport faasm http_finish
func httpFinish(handle int32) int32

//go:wasmimport faasm http_response
func httpResponse(handle int32) int32

//go:wasmimport faasm http_info
func httpInfo(handle int32, what uint32, into unsafe.Pointer, capacity uint32) int32

//go:wasmimport faasm http_read
func httpRead(handle int32, into unsafe.Pointer, capacity uint32) int32

//go:wasmimport faasm http_poll
func httpPoll(entries unsafe.Pointer, count uint32, timeoutMs int64) int32

//go:wasmimport faasm http_close
func httpClose(handle int32) int32

// What http_info returns.
const (
	infoHeaders = 0
	infoError   = 2
)

// What http_poll waits for.
const (
	eventResponse = 0
	eventReadable = 1
	eventWritable = 2
)

// A host call blocks all goroutines, so a wait returns to the scheduler at least this often.
const maxPollMs = 8

type pollEntry struct {
	handle int32
	event  uint32
}

// The events that goroutines are waiting for. Each of them polls for all, so that none delays
// another's response.
var waiting struct {
	sync.Mutex
	entries []pollEntry
}

// requestError is a host error with the host's explanation.
type requestError struct {
	code    Error
	message string
}

func (e *requestError) Error() string { return e.message }
func (e *requestError) Unwrap() error { return e.code }
func (e *requestError) Timeout() bool { return e.code.Timeout() }

// exchange is an open request. It is also the body of its response.
type exchange struct {
	handle int32
	ctx    context.Context
	closed bool
}

// await returns when the host call for an event would not block, or the request is cancelled.
func (x *exchange) await(event uint32) error {
	own := pollEntry{x.handle, event}
	waiting.Lock()
	waiting.entries = append(waiting.entries, own)
	waiting.Unlock()
	defer func() {
		waiting.Lock()
		defer waiting.Unlock()
		at := slices.Index(waiting.entries, own)
		waiting.entries = slices.Delete(waiting.entries, at, at+1)
	}()
	for timeoutMs := int64(0); ; timeoutMs = min(timeoutMs+1, maxPollMs) {
		if x.closed {
			return ErrCancelled
		}
		if x.ctx.Err() != nil {
			return context.Cause(x.ctx)
		}
		if ready := httpPoll(unsafe.Pointer(&own), 1, 0); ready != int32(ErrTimeout) {
			return check(ready)
		}
		waiting.Lock()
		// The result does not matter: each goroutine checks its own entry.
		httpPoll(unsafe.Pointer(&waiting.entries[0]), uint32(len(waiting.entries)), timeoutMs)
		waiting.Unlock()
		runtime.Gosched()
	}
}

func (x *exchange) info(what uint32) string {
	text := make([]byte, max(httpInfo(x.handle, what, nil, 0), 0))
	httpInfo(x.handle, what, pointer(text), uint32(len(text)))
	return string(text)
}

func (x *exchange) check(returned int32) error {
	if returned >= 0 {
		return nil
	}
	if message := x.info(infoError); message != "" {
		return &requestError{Error(returned), message}
	}
	return Error(returned)
}

// Write sends a part of the request's body. It fails with io.ErrShortWrite if the server has
// responded and takes no more.
func (x *exchange) Write(data []byte) (written int, err error) {
	for written < len(data) {
		if err := x.await(eventWritable); err != nil {
			return written, err
		}
		count := httpWrite(x.handle, pointer(data[written:]), uint32(len(data)-written))
		if count == 0 {
			return written, io.ErrShortWrite
		}
		if count < 0 {
			return written, x.check(count)
		}
		written += int(count)
	}
	return written, nil
}

func (x *exchange) Read(into []byte) (int, error) {
	if len(into) == 0 {
		return 0, nil
	}
	if err := x.await(eventReadable); err != nil {
		return 0, err
	}
	count := httpRead(x.handle, pointer(into), uint32(len(into)))
	if count == 0 {
		return 0, io.EOF
	}
	return int(max(count, 0)), x.check(count)
}

// Close aborts the request if it is incomplete.
func (x *exchange) Close() error {
	if x.closed {
		return nil
	}
	x.closed = true
	return check(httpClose(x.handle))
}
