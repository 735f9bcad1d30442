//go:build wasip1

package faasm

import (
	"io"
	"net/http"
	"runtime"
	"strconv"
	"strings"
	"unsafe"
)

const (
	// A body up to this size is passed at the start, so that the node can resend it if a pooled
	// connection turns out to be closed.
	maxInlineBody = 1 << 20
	// The flag of a request whose body follows in writes.
	flagStream = 1
)

// Transport is an http.RoundTripper that sends requests through the node, which resolves names,
// applies the --net rules, verifies certificates and pools connections.
//
//	client := &http.Client{Transport: faasm.Transport{}, Timeout: 5 * time.Second}
//
// Bodies stream, and several goroutines can have requests in flight. A request's body is sent
// completely before its response is returned.
type Transport struct{}

type hostSlice struct{ start, size uint32 }

type hostRequest struct {
	method, url, headers, body hostSlice
	flags, maxRedirects        uint32
	streamLen, timeoutMs       int64
}

// RoundTrip implements http.RoundTripper. Redirects and timeouts are left to http.Client.
func (Transport) RoundTrip(request *http.Request) (*http.Response, error) {
	if request.Body != nil {
		defer request.Body.Close()
	}
	var inline []byte
	isStreamed := request.Body != nil && request.Body != http.NoBody
	if isStreamed && request.ContentLength > 0 && request.ContentLength <= maxInlineBody {
		inline, isStreamed = make([]byte, request.ContentLength), false
		if _, err := io.ReadFull(request.Body, inline); err != nil {
			return nil, err
		}
	}
	x, err := start(request, inline, isStreamed)
	if err != nil {
		return nil, err
	}
	if isStreamed {
		if _, err = io.Copy(x, request.Body); err == nil {
			err = x.check(httpFinish(x.handle))
		}
	}
	var response *http.Response
	if err == nil || err == io.ErrShortWrite {
		response, err = x.response(request)
	}
	if err != nil {
		x.Close()
	}
	return response, err
}

func start(request *http.Request, inline []byte, isStreamed bool) (*exchange, error) {
	headers := request.Header.Clone()
	if headers == nil {
		headers = http.Header{}
	}
	// As in net/http, the Host field decides, and a Host header is ignored.
	headers.Del("Host")
	if request.Host != "" && request.Host != request.URL.Host {
		headers.Set("Host", request.Host)
	}
	var packed []byte
	for name, values := range headers {
		for _, value := range values {
			if strings.ContainsRune(name+value, 0) {
				return nil, &requestError{ErrInvalid, "invalid header " + strconv.Quote(name)}
			}
			packed = append(packed, name+"\x00"+value+"\x00"...)
		}
	}
	method := request.Method
	if method == "" {
		method = http.MethodGet
	}
	// http.Client has already turned the URL's credentials into a header.
	url := *request.URL
	url.User = nil

	// The request holds addresses as numbers, so their targets must not move.
	var pinner runtime.Pinner
	defer pinner.Unpin()
	pin := func(bytes []byte) hostSlice {
		if len(bytes) == 0 {
			return hostSlice{}
		}
		pinner.Pin(&bytes[0])
		return hostSlice{uint32(uintptr(pointer(bytes))), uint32(len(bytes))}
	}
	host := hostRequest{
		method: pin([]byte(method)), url: pin([]byte(url.String())),
		headers: pin(packed), body: pin(inline), streamLen: -1,
	}
	if isStreamed {
		host.flags = flagStream
		if request.ContentLength > 0 {
			host.streamLen = request.ContentLength
		}
	}
	handle := httpStart(unsafe.Pointer(&host))
	return &exchange{handle: handle, ctx: request.Context()}, check(handle)
}

func (x *exchange) response(request *http.Request) (*http.Response, error) {
	if err := x.await(eventResponse); err != nil {
		return nil, err
	}
	status := httpResponse(x.handle)
	if err := x.check(status); err != nil {
		return nil, err
	}
	header := http.Header{}
	for parts := strings.Split(x.info(infoHeaders), "\x00"); len(parts) >= 2; parts = parts[2:] {
		header.Add(parts[0], parts[1])
	}
	length, err := strconv.ParseInt(header.Get("Content-Length"), 10, 64)
	if err != nil {
		length = -1
	}
	return &http.Response{
		Status:     strconv.Itoa(int(status)) + " " + http.StatusText(int(status)),
		StatusCode: int(status),
		Proto:      "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1,
		Header: header, ContentLength: length, Body: x, Request: request,
	}, nil
}
