//go:build wasip1

package faasm

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/cgi"
	"os"
	"strings"
	"syscall"
	"unsafe"
)

const (
	// The variable in which the node lists the names of the request's variables.
	requestIndex = "FAASM_REQUEST"
	// Precedes the name of a request's variable if the function has one of the same name.
	shadowedPrefix = "FAASM_REQUEST_"
)

// Serve handles this call's HTTP request with a handler, or with http.DefaultServeMux if that is nil. The function must
// have been uploaded with --http.
//
// It differs from cgi.Serve in three ways. The function's variables and secrets are never headers. URL.Path is the path
// below the endpoint's URL, as after http.StripPrefix. ContentLength is -1 for a body of unknown length.
//
// With --on-disconnect finish, once the client has left, a Flush or a Write that fills the buffer fails and cancels the
// request's context.
func Serve(handler http.Handler) error {
	request, err := readRequest(requestVariables())
	if err != nil {
		return fmt.Errorf("faasm: cannot read the HTTP request; upload with --http and use the function's URL: %w", err)
	}
	if handler == nil {
		handler = http.DefaultServeMux
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	response := &responseWriter{header: http.Header{}, cancel: cancel, out: bufio.NewWriter(os.Stdout)}
	handler.ServeHTTP(response, request.WithContext(ctx))
	response.start(nil)
	return response.out.Flush()
}

//go:wasmimport wasi_snapshot_preview1 poll_oneoff
func pollOneoff(subscriptions, events unsafe.Pointer, length uint32, count unsafe.Pointer) uint32

// hasClientLeft does not block, because stdout is always reported as writable or as broken.
func hasClientLeft() bool {
	const fdWrite, stdout = 2, 1
	subscription, event, count := [6]uint64{0, fdWrite, stdout}, [4]uint64{}, uint32(0)
	errno := pollOneoff(unsafe.Pointer(&subscription), unsafe.Pointer(&event), 1, unsafe.Pointer(&count))
	return errno == 0 && syscall.Errno(uint16(event[1])) == syscall.EPIPE
}

// requestVariables asks the host, because os.Environ also has what the program has set.
func requestVariables() map[string]string {
	all := byName(readStrings(environSizesGet, environGet))
	index, hasIndex := all[requestIndex]
	// A node of version 0.3 provides no index.
	if !hasIndex {
		return all
	}
	variables := map[string]string{}
	for _, name := range strings.Fields(index) {
		variables[strings.TrimPrefix(name, shadowedPrefix)] = all[name]
	}
	return variables
}

func readRequest(variables map[string]string) (*http.Request, error) {
	request, err := cgi.RequestFromMap(variables)
	if err != nil {
		return nil, err
	}
	request.RequestURI = variables["REQUEST_URI"]
	request.URL.Path = "/" + strings.TrimPrefix(variables["PATH_INFO"], "/")
	request.URL.RawPath = strings.TrimPrefix(request.URL.RawPath, variables["SCRIPT_NAME"])
	if request.Header.Get("Transfer-Encoding") != "" {
		// CONTENT_LENGTH is only an upper bound.
		request.ContentLength, request.TransferEncoding = -1, []string{"chunked"}
		request.Header.Del("Transfer-Encoding")
	} else if length, hasLength := variables["CONTENT_LENGTH"]; hasLength {
		request.Header.Set("Content-Length", length)
	}
	request.Body = http.NoBody
	if request.ContentLength != 0 {
		request.Body = io.NopCloser(os.Stdin)
	}
	return request, nil
}

// responseWriter writes a CGI response. It holds back the head until the body starts, to detect the content type.
type responseWriter struct {
	header    http.Header
	status    int
	isStarted bool
	cancel    context.CancelFunc
	// It retains its first error, which every later Write and Flush returns.
	out *bufio.Writer
}

func (w *responseWriter) Header() http.Header { return w.header }

// WriteHeader ignores informational statuses, which CGI cannot express.
func (w *responseWriter) WriteHeader(status int) {
	if w.status == 0 && status/100 != 1 {
		w.status = status
	}
}

func (w *responseWriter) Write(data []byte) (int, error) {
	w.start(data)
	isBuffered := len(data) <= w.out.Available()
	written, err := w.out.Write(data)
	if err != nil || isBuffered {
		return written, err
	}
	return written, w.checkClient()
}

// Flush implements http.Flusher.
func (w *responseWriter) Flush() { _ = w.FlushError() }

// FlushError is the Flush of an http.ResponseController.
func (w *responseWriter) FlushError() error {
	w.start(nil)
	if err := w.checkClient(); err != nil {
		return err
	}
	return w.out.Flush()
}

func (w *responseWriter) checkClient() error {
	if hasClientLeft() {
		w.cancel()
		return syscall.EPIPE
	}
	return nil
}

func (w *responseWriter) start(body []byte) {
	if w.isStarted {
		return
	}
	w.isStarted = true
	w.WriteHeader(http.StatusOK)
	if _, hasType := w.header["Content-Type"]; !hasType && len(body) > 0 {
		w.header.Set("Content-Type", http.DetectContentType(body))
	}
	fmt.Fprintf(w.out, "Status: %d\r\n", w.status)
	w.header.Write(w.out)
	w.out.WriteString("\r\n")
}
