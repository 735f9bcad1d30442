// A webhook: verifies a delivery's signature, forwards it to a service, counts it in the state, and
// answers with JSON. docs/guides/serving-http.md shows how to run it.
package main

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"io"
	"log"
	"net/http"
	"os"
	"strings"
	"time"

	"faasm"
)

var (
	secret  = os.Getenv("WEBHOOK_SECRET")
	service = os.Getenv("SERVICE_URL")
	client  = &http.Client{Transport: faasm.Transport{}, Timeout: 10 * time.Second}
)

func main() {
	if secret == "" || service == "" {
		log.Fatal("WEBHOOK_SECRET and SERVICE_URL must be set")
	}
	if err := faasm.Serve(http.HandlerFunc(handle)); err != nil {
		log.Fatal(err)
	}
}

func handle(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodPost {
		w.Header().Set("Allow", "POST")
		reply(w, 405, map[string]any{"error": "use POST"})
		return
	}
	body, err := io.ReadAll(r.Body)
	if err != nil || !isSigned(r.Header.Get("X-Hub-Signature-256"), body) {
		reply(w, 401, map[string]any{"error": "invalid signature"})
		return
	}
	status, err := forward(body)
	if err != nil {
		log.Print(err)
		reply(w, 502, map[string]any{"error": "the service failed"})
		return
	}
	count, err := increment("deliveries")
	if err != nil {
		log.Print("failed to count the delivery: ", err)
		reply(w, 500, map[string]any{"error": "the state failed"})
		return
	}
	reply(w, 202, map[string]any{"count": count, "service": status})
}

func reply(w http.ResponseWriter, status int, value any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	if err := json.NewEncoder(w).Encode(value); err != nil {
		log.Print(err)
	}
}

func isSigned(header string, body []byte) bool {
	digits, ok := strings.CutPrefix(header, "sha256=")
	signature, err := hex.DecodeString(digits)
	mac := hmac.New(sha256.New, []byte(secret))
	mac.Write(body)
	return ok && err == nil && hmac.Equal(signature, mac.Sum(nil))
}

func forward(body []byte) (int, error) {
	response, err := client.Post(service, "application/json", bytes.NewReader(body))
	if err != nil {
		return 0, err
	}
	defer response.Body.Close()
	if response.StatusCode > 299 {
		return 0, errors.New(service + ": " + response.Status)
	}
	return response.StatusCode, nil
}

func increment(value faasm.Value) (count uint64, err error) {
	err = value.Update(func(old []byte) ([]byte, error) {
		if len(old) == 8 {
			count = binary.LittleEndian.Uint64(old)
		}
		count++
		return binary.LittleEndian.AppendUint64(nil, count), nil
	})
	return count, err
}
