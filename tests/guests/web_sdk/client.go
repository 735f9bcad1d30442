// Uses the Go package's state, and its transport against endpoint.c, whose URL is the argument.
package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"strings"
	"time"

	"faasm"
)

func expect(holds bool, details ...any) {
	if !holds {
		log.Output(2, fmt.Sprint(details...))
		os.Exit(1)
	}
}

func read(response *http.Response, err error) ([]byte, error) {
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	return io.ReadAll(response.Body)
}

func main() {
	log.SetFlags(log.Lshortfile)
	http.DefaultClient.Transport = faasm.Transport{}
	large := bytes.Repeat([]byte("0123456789\x00"), 150_000)
	checkBodies(os.Args[1], large)
	checkFailures(os.Args[1])
	checkState(large)
	fmt.Print("all is well")
}

func checkBodies(base string, large []byte) {
	body, err := read(http.Post(base+"a?a=1", "text/plain", strings.NewReader("text")))
	expect(string(body) == "POST /a\n[a=1]\n1 none\nnone none text/plain\nnone none\ntext", string(body), err)
	response, err := http.Get(base + "login")
	expect(err == nil && response.Request.URL.String() == base+"page", err)
	expect(len(response.Request.Response.Cookies()) == 2)

	piped, pipe := io.Pipe()
	go func() {
		_, err := pipe.Write(large)
		pipe.CloseWithError(err)
	}()
	for _, source := range []io.Reader{bytes.NewReader(large), piped} {
		body, err = read(http.Post(base+"echo", "text/plain", source))
		expect(bytes.Equal(body, large), len(body), err)
	}
}

func checkFailures(base string) {
	// A request that is waiting does not hold up another goroutine's.
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		_, err := read(http.Get(base + "page"))
		expect(err == nil, err)
		cancel()
	}()
	request, _ := http.NewRequestWithContext(ctx, "GET", base+"hang", nil)
	_, err := http.DefaultClient.Do(request)
	expect(errors.Is(err, context.Canceled), err)

	impatient := http.Client{Transport: faasm.Transport{}, Timeout: 50 * time.Millisecond}
	_, err = impatient.Get(base + "hang")
	expect(os.IsTimeout(err), err)
	_, err = http.Get("http://127.0.0.1:1/")
	expect(errors.Is(err, faasm.ErrNotPermitted), err)
	_, err = read(http.Get(base + "truncated"))
	expect(errors.Is(err, faasm.ErrClosed), err)
}

func checkState(large []byte) {
	value := faasm.Value("go")
	_, err := value.Get()
	expect(err == faasm.ErrNotFound, err)
	for _, content := range [][]byte{large, {}, []byte("small")} {
		expect(errors.Join(value.Set(content), value.Push(), value.Pull()) == nil)
		got, err := value.Get()
		expect(err == nil && bytes.Equal(got, content), len(got), err)
	}
	expect(value.Append([]byte("er")) == nil)
	expect(errors.Is(value.Update(func([]byte) ([]byte, error) { return nil, io.EOF }), io.EOF))
	for _, old := range []string{"smaller", ""} {
		err = value.Update(func(got []byte) ([]byte, error) {
			expect(string(got) == old, got)
			return []byte("new"), nil
		})
		expect(err == nil && value.Delete() == nil, err)
	}
}
