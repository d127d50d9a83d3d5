// Command hello is a small web service for trying out a cluster. Each response identifies the
// allocation that served it.
//
// It listens on the job's port labeled http. /health returns 200, or 500 with -unhealthy. SIGINT
// and SIGTERM trigger a graceful shutdown.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"
)

func main() {
	version := flag.String("version", "1", "the version that responses include")
	unhealthy := flag.Bool("unhealthy", false, "make /health fail")
	failAfter := flag.Duration("fail-after", 0, "exit with status 1 after this time; 0: never")
	get := flag.String("get", "", "fetch this URL and print the response, instead of serving")
	resolve := flag.String("resolve", "", "print the SRV records of this name, instead of serving")
	dns := flag.String("dns", "", "DNS server as host:port; with -get, the URL's host is a service and its port comes from SRV")
	flag.Parse()
	log.SetFlags(log.LstdFlags | log.Lmicroseconds)
	var err error
	switch {
	case *resolve != "":
		err = printEndpoints(os.Stdout, newResolver(*dns), *resolve)
	case *get != "":
		client := http.Client{Timeout: 5 * time.Second}
		if *dns != "" {
			client.Transport = &http.Transport{DialContext: dialService(newResolver(*dns))}
		}
		err = fetch(os.Stdout, &client, *get)
	default:
		err = run(*version, *unhealthy, *failAfter)
	}
	if err != nil {
		log.Fatal(err)
	}
}

// fetch prints the response from a URL, for hosts that lack a tool such as curl.
func fetch(out io.Writer, client *http.Client, url string) error {
	resp, err := client.Get(url)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if _, err := io.Copy(out, io.LimitReader(resp.Body, 1<<20)); err != nil {
		return err
	}
	if resp.StatusCode >= 400 {
		return fmt.Errorf("%s answers %s", url, resp.Status)
	}
	return nil
}

// errFailAfter is the failure that -fail-after triggers.
var errFailAfter = errors.New("failing as told by -fail-after")

func run(version string, unhealthy bool, failAfter time.Duration) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if failAfter > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, failAfter, errFailAfter)
		defer cancel()
	}
	listener, err := net.Listen("tcp", ":"+port())
	if err != nil {
		return err
	}
	server := &http.Server{Handler: handler(version, unhealthy), ReadHeaderTimeout: 10 * time.Second}
	failed := make(chan error, 1)
	go func() { failed <- server.Serve(listener) }()
	log.Printf("hello %s listens on %s", version, listener.Addr())
	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
	}
	if errors.Is(context.Cause(ctx), errFailAfter) {
		return errFailAfter
	}
	log.Print("asked to end: finishing what is being answered")
	shutdownCtx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
	defer cancel()
	return server.Shutdown(shutdownCtx)
}

// port returns the port that the cluster assigned, or 8080 outside a cluster.
func port() string {
	if p := os.Getenv("NOMAD_PORT_http"); p != "" {
		return p
	}
	return "8080"
}

func handler(version string, unhealthy bool) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, r *http.Request) {
		log.Printf("answering %s", r.RemoteAddr)
		where := ""
		if node := os.Getenv("NODE"); node != "" {
			where = " on node " + node
		}
		fmt.Fprintf(w, "hello from instance %s%s, allocation %s, version %s\n",
			os.Getenv("NOMAD_ALLOC_INDEX"), where, os.Getenv("NOMAD_ALLOC_ID"), version)
	})
	mux.HandleFunc("GET /health", func(w http.ResponseWriter, _ *http.Request) {
		if unhealthy {
			http.Error(w, "unhealthy as told by -unhealthy", http.StatusInternalServerError)
			return
		}
		fmt.Fprintln(w, "ok")
	})
	return mux
}
