// Reports what a Go reactor sees after its initialization.
package main

import (
	"crypto/rand"
	"faasm"
	"fmt"
	"io"
	"os"
	"time"
)

var squares = map[int]int{}

func init() {
	for number := range 1000 {
		squares[number] = number * number
	}
	os.Setenv("ADDED", "init")
	if err := faasm.Value("initializations").Append([]byte("+")); err != nil {
		panic(err)
	}
}

//go:wasmexport _faasm_restore
func restore() { faasm.Restore() }

//go:wasmexport main
func call() int32 {
	input, err := io.ReadAll(os.Stdin)
	if err != nil {
		panic(err)
	}
	if string(input) == "random" {
		fmt.Print(rand.Text())
		return 0
	}
	if string(input) == "pid" {
		fmt.Print(os.Getpid())
		return 0
	}
	done := make(chan int)
	go func() {
		time.Sleep(time.Millisecond)
		done <- squares[9]
	}()
	fmt.Printf("%d %s %v %s %s", <-done, input, os.Args[1:], os.Getenv("ADDED"), os.Getenv("OWN"))
	squares[9]++
	return 2
}

func main() {}
