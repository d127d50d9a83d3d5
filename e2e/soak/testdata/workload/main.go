// Command workload is the only binary in the images of the soak test.
//
//	serve NAME       serves its identity, the records in /data and calls to other services
//	get URL          succeeds if the URL responds with status 200
//	report URL KEY   tells the test that this allocation has run the work KEY
//	fail URL KEY     reports, and then fails
//	write FILE TEXT  creates a file
//	noise            prints 16 MB of random lines
//	crash            fails
package main

import (
	"bufio"
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/url"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"
)

var client = &http.Client{Timeout: 3 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}

func main() {
	stopped := make(chan os.Signal, 1)
	signal.Notify(stopped, syscall.SIGTERM, os.Interrupt)
	done := make(chan error)
	go func() { done <- run(os.Args[1], os.Args[2:]) }()
	select {
	case err := <-done:
		if err != nil {
			log.Fatal(err)
		}
	case <-stopped:
		if os.Args[1] != "serve" {
			log.Fatal("stopped before the work was done")
		}
	}
}

func run(command string, args []string) error {
	switch command {
	case "serve":
		return serve(args[0])
	case "get":
		_, err := get(args[0])
		return err
	case "report":
		report(args[0], args[1])
		return nil
	case "fail":
		report(args[0], args[1])
		return errors.New("failed on purpose")
	case "noise":
		out := bufio.NewWriter(os.Stdout)
		for range 200_000 {
			fmt.Fprintln(out, rand.Text(), rand.Text(), rand.Text())
		}
		return out.Flush()
	case "crash":
		return errors.New("crashed on purpose")
	case "write":
		return os.WriteFile(args[0], []byte(args[1]), 0o644)
	}
	return fmt.Errorf("unknown command %q", command)
}

func get(address string) ([]byte, error) {
	response, err := client.Get(address)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("get %s: %s", address, response.Status)
	}
	return io.ReadAll(response.Body)
}

// report retries until the test responds, which recognizes a repetition by its run ID.
func report(address, key string) {
	query := url.Values{"key": {key}, "run": {fmt.Sprint(time.Now().UnixNano())}}
	for {
		_, err := get(address + "?" + query.Encode())
		if err == nil {
			return
		}
		log.Print(err)
		time.Sleep(500 * time.Millisecond)
	}
}

func serve(name string) error {
	built, _ := os.ReadFile("/built") // only built images have it
	identity := strings.Join(strings.Fields(fmt.Sprintln(name, os.Getenv("VERSION"), os.Getenv("SECRET"), string(built))), " ")
	if err := os.WriteFile("/identity", []byte(identity), 0o644); err != nil {
		return err
	}
	handle := func(pattern string, respond func(argument string) ([]byte, error)) {
		http.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			body, err := respond(r.PathValue("argument"))
			if err != nil {
				http.Error(w, err.Error(), http.StatusInternalServerError)
				return
			}
			w.Write(body)
		})
	}
	handle("GET /{$}", func(string) ([]byte, error) { return []byte(identity), nil })
	handle("GET /call/{argument}", func(host string) ([]byte, error) { return get("http://" + host + ":8080/") })
	handle("GET /records", func(string) ([]byte, error) { return os.ReadFile("/data/records") })
	handle("POST /records/{argument}", func(record string) ([]byte, error) { return []byte(name), store(record) })
	return http.ListenAndServe(":8080", nil)
}

// store makes a record durable. The leading newline ends a record that a power cut has torn.
func store(record string) error {
	file, err := os.OpenFile("/data/records", os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	defer file.Close()
	dir, err := os.Open("/data")
	if err != nil {
		return err
	}
	defer dir.Close()
	_, err = file.WriteString("\n" + record + "\n")
	return cmp.Or(err, file.Sync(), dir.Sync())
}
