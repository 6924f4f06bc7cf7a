// The Go client of the SDK benchmark. sdk_load.py describes its input and output. The argument selects the SDK: aws or minio.
package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"sync"
	"time"
)

const region = "us-east-1"

type request struct {
	Operation, Key, Range string
	Offset, Length        int
	ContentType           string `json:"content_type"`
	Metadata              map[string]string
}

type job struct {
	Endpoint, Bucket, Pool string
	Concurrency            int
	Requests               []request
}

type result struct {
	Seconds   float64   `json:"seconds"`
	Latencies []float64 `json:"latencies_s"`
}

// A client sends requests for one bucket through an SDK.
type client interface {
	put(r request, body []byte) error
	get(r request) (io.ReadCloser, error)
	// head returns the object's size, or errNotFound.
	head(r request) (int64, error)
	remove(r request) error
}

var errNotFound = errors.New("not found")

// A verifier is a writer that accepts only the expected bytes.
type verifier struct{ rest []byte }

func (v *verifier) Write(received []byte) (int, error) {
	rest, matches := bytes.CutPrefix(v.rest, received)
	if !matches {
		return 0, errors.New("wrong bytes")
	}
	v.rest = rest
	return len(received), nil
}

// send sends a request and verifies the response.
func send(c client, r request, body, buffer []byte) error {
	switch r.Operation {
	case "put":
		return c.put(r, body)
	case "get":
		stream, err := c.get(r)
		if err != nil {
			return err
		}
		defer stream.Close()
		size, err := io.CopyBuffer(&verifier{body}, stream, buffer)
		return errors.Join(err, checkSize(size, body))
	case "delete":
		return c.remove(r)
	case "head":
		size, err := c.head(r)
		return errors.Join(err, checkSize(size, body))
	}
	if _, err := c.head(r); err != errNotFound {
		return fmt.Errorf("expected status 404, got %v", err)
	}
	return nil
}

func checkSize(size int64, body []byte) error {
	if size != int64(len(body)) {
		return fmt.Errorf("%d bytes instead of %d", size, len(body))
	}
	return nil
}

func run(c client, j job, pool []byte) result {
	pending := make(chan int, len(j.Requests))
	for index := range j.Requests {
		pending <- index
	}
	close(pending)
	latencies := make([]float64, len(j.Requests))
	var workers sync.WaitGroup
	started := time.Now()
	for range j.Concurrency {
		workers.Add(1)
		go func() {
			defer workers.Done()
			buffer := make([]byte, 256<<10)
			for index := range pending {
				r, sent := j.Requests[index], time.Now()
				if err := send(c, r, pool[r.Offset:r.Offset+r.Length], buffer); err != nil {
					log.Fatalf("%s %s: %v", r.Operation, r.Key, err)
				}
				latencies[index] = time.Since(sent).Seconds()
			}
		}()
	}
	workers.Wait()
	return result{time.Since(started).Seconds(), latencies}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	connect := map[string]func(job) client{"aws": connectAWS, "minio": connectMinIO}[os.Args[1]]
	clients := map[string]client{}
	var pool []byte
	for input := json.NewDecoder(os.Stdin); input.More(); {
		var j job
		if err := input.Decode(&j); err != nil {
			log.Fatal(err)
		}
		if pool == nil {
			pool = must(os.ReadFile(j.Pool))
		}
		if clients[j.Endpoint] == nil {
			clients[j.Endpoint] = connect(j)
		}
		fmt.Printf("%s\n", must(json.Marshal(run(clients[j.Endpoint], j, pool))))
	}
}
