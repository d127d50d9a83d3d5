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

// serve answers on the port until ctx ends, and then finishes what it is answering.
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
	chunkSize     = 16 << 10              // bytes of a download at once
	chunkInterval = 10 * time.Millisecond // between two of them
)

// download answers for as long as it is asked, 1.6 MB a second.
func download(w http.ResponseWriter, r *http.Request, self string) {
	w.Header().Set(fromHeader, self[:len(self)-1])
	out := http.NewResponseController(w)
	tick := time.NewTicker(chunkInterval)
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

// fromHeader says which instance answers a download.
const fromHeader = "From-Instance"
