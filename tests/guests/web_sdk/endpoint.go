// The routes /variables, /ticks and /download of endpoint.rs. Any other prints its path, the body's declared length
// and its size.
package main

import (
	"crypto/rand"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"time"

	"faasm"
)

func main() {
	os.Setenv("HTTP_ASSIGNED", "variable")
	http.HandleFunc("/variables", func(w http.ResponseWriter, r *http.Request) {
		for _, name := range []string{"Password", "Assigned", "Content-Type", "Cookie"} {
			fmt.Fprint(w, append(r.Header.Values(name), "none")[0], " ")
		}
		fmt.Fprint(w, os.Getenv("HTTP_PASSWORD"))
	})
	http.HandleFunc("/ticks", func(w http.ResponseWriter, r *http.Request) {
		for r.Context().Err() == nil {
			fmt.Fprint(w, "data: tick\n\n")
			w.(http.Flusher).Flush()
			time.Sleep(10 * time.Millisecond)
		}
	})
	http.HandleFunc("/download", func(w http.ResponseWriter, r *http.Request) {
		io.Copy(w, rand.Reader)
	})
	http.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		size, err := io.Copy(io.Discard, r.Body)
		if err != nil {
			log.Fatal(err)
		}
		w.WriteHeader(http.StatusCreated)
		fmt.Fprintln(w, r.URL.EscapedPath(), r.ContentLength, size)
	})
	if err := faasm.Serve(nil); err != nil {
		log.Fatal(err)
	}
}
