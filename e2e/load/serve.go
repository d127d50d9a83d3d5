package load

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"time"
)

// serve serves HTTP on the port until ctx is cancelled, and then shuts down gracefully.
func serve(ctx context.Context, port string) error {
	listener, err := net.Listen("tcp", ":"+port)
	if err != nil {
		return err
	}
	self := fmt.Sprintf("%s of %s on %s\n", os.Getenv("NOMAD_ALLOC_ID"), os.Getenv("NOMAD_GROUP_NAME"), os.Getenv("NODE"))
	mux := http.NewServeMux()
	mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, self) })
	mux.HandleFunc("GET /download", func(w http.ResponseWriter, r *http.Request) { download(w, r, self) })
	server := &http.Server{Handler: mux, ReadHeaderTimeout: 10 * time.Second}
	failed := make(chan error, 1)
	go func() { failed <- server.Serve(listener) }()
	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
	}
	return errors.Join(server.Shutdown(context.Background()), <-failed)
}

const (
	chunkSize     = 16 << 10              // bytes per chunk of a download
	chunkInterval = 10 * time.Millisecond // default time between chunks
)

// download streams 1.6 MB per second until the client disconnects. A positive duration in the query
// parameter "interval" overrides chunkInterval.
func download(w http.ResponseWriter, r *http.Request, self string) {
	interval, err := time.ParseDuration(r.FormValue("interval"))
	if err != nil || interval <= 0 {
		interval = chunkInterval
	}
	w.Header().Set(fromHeader, self[:len(self)-1])
	out := http.NewResponseController(w)
	tick := time.NewTicker(interval)
	defer tick.Stop()
	text := make([]byte, chunkSize)
	for {
		if _, err := w.Write(text); err != nil {
			return
		}
		if out.Flush() != nil {
			return
		}
		select {
		case <-tick.C:
		case <-r.Context().Done():
			return
		}
	}
}

// fromHeader names the allocation that serves a download.
const fromHeader = "From-Instance"
