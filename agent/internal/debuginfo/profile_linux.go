// This file serves Go profiles.

package debuginfo

import (
	"cmp"
	"io"
	"net/http"
	"os"
	"runtime"
	"runtime/pprof"
	"runtime/trace"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/web"
)

// maxSeconds limits the duration of a CPU profile or a trace.
const maxSeconds = 600

// Register adds the routes for profiles and host data. The caller is responsible for authorization.
func Register(mux *http.ServeMux, self cluster.ID) {
	mux.HandleFunc("GET "+api.NodeHost.Path, func(w http.ResponseWriter, _ *http.Request) { serveHost(w, self) })
	mux.HandleFunc("GET "+api.NodeProfile.Path, func(w http.ResponseWriter, r *http.Request) {
		if err := serveProfile(w, r); err != nil {
			web.WriteError(w, err)
		}
	})
}

// serveProfile has the profile names and parameters of net/http/pprof, which is not used because it
// registers global handlers and adds HTML templates to the binary.
func serveProfile(w http.ResponseWriter, r *http.Request) error {
	name, query := r.PathValue("profile"), r.URL.Query()
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	switch name {
	case "profile":
		return record(w, r, pprof.StartCPUProfile, pprof.StopCPUProfile)
	case "trace":
		return record(w, r, trace.Start, trace.Stop)
	case "cmdline":
		io.WriteString(w, strings.Join(os.Args, "\x00"))
		return nil
	}
	profile := pprof.Lookup(name)
	if profile == nil {
		return cluster.Errorf(cluster.CodeNotFound, "Pprof profile not found profile: %.100s: use profile, trace, heap, allocs, goroutine, threadcreate or cmdline", name)
	}
	if gc, _ := strconv.Atoi(query.Get("gc")); gc > 0 && name == "heap" {
		runtime.GC()
	}
	debug, _ := strconv.Atoi(query.Get("debug"))
	if debug > 0 {
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	}
	profile.WriteTo(w, debug) // fails only if the caller is gone
	return nil
}

// record streams a recording of ?seconds, by default one.
func record(w io.Writer, r *http.Request, start func(io.Writer) error, stop func()) error {
	seconds, err := strconv.Atoi(cmp.Or(r.URL.Query().Get("seconds"), "0"))
	if err != nil || seconds < 0 || seconds > maxSeconds {
		return cluster.Errorf(cluster.CodeInvalid, "record profile: seconds must be a number from 1 to %d", maxSeconds)
	}
	if err := start(w); err != nil {
		return cluster.Errorf(cluster.CodeInvalid, "record profile: %v: wait for the other recording to finish", err)
	}
	defer stop()
	timeutil.Sleep(r.Context(), time.Duration(max(seconds, 1))*time.Second)
	return nil
}
