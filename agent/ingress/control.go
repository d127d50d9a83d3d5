// This file serves the control socket, through which the agent configures and queries the process.

package ingress

import (
	"context"
	"encoding/json"
	"errors"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster/route"
)

// listenControl opens the control socket in dir and atomically replaces the previous one, so that a
// socket always exists. Agents reach the new socket only after take returns nil. After an error
// they still reach the previous one.
func listenControl(dir string, take func() error) (*net.UnixListener, error) {
	path, done, err := shortSocketPath(dir)
	if err != nil {
		return nil, err
	}
	defer done()
	next := path + ".next"
	if err := os.Remove(next); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	listener, err := net.ListenUnix("unix", &net.UnixAddr{Name: next, Net: "unix"})
	if err != nil {
		return nil, err
	}
	listener.SetUnlinkOnClose(false) // the path may belong to the next process by then
	if err = os.Chmod(next, 0o600); err == nil {
		err = take()
	}
	if err == nil {
		err = os.Rename(next, path)
	}
	if err != nil {
		listener.Close()
		os.Remove(next)
		return nil, err
	}
	return listener, nil
}

// controlHandler returns the handler of the control socket. Blocking requests return when ctx is
// done.
func (p *process) controlHandler(ctx context.Context) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("/feed", func(w http.ResponseWriter, r *http.Request) {
		var f RoutingConfig
		if err := json.NewDecoder(r.Body).Decode(&f); err != nil {
			writeError(w, http.StatusBadRequest, err.Error())
			return
		}
		if err := p.applyAgentConfig(f); err != nil {
			writeError(w, http.StatusServiceUnavailable, err.Error())
		}
	})
	mux.HandleFunc("/update", func(w http.ResponseWriter, r *http.Request) {
		var u configUpdate
		if err := json.NewDecoder(r.Body).Decode(&u); err != nil {
			writeError(w, http.StatusBadRequest, err.Error())
			return
		}
		if err := p.applyUpdate(u); err != nil {
			writeError(w, http.StatusConflict, err.Error())
		}
	})
	mux.HandleFunc("/state", func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Has("brief") {
			json.NewEncoder(w).Encode(State{Version: p.Version, PID: os.Getpid(), Since: p.startTime})
			return
		}
		json.NewEncoder(w).Encode(p.state())
	})
	mux.HandleFunc("/count", func(w http.ResponseWriter, r *http.Request) { json.NewEncoder(w).Encode(p.groupCounts()) })
	mux.HandleFunc("/needs", func(w http.ResponseWriter, r *http.Request) {
		waitCtx, cancel := context.WithCancel(r.Context())
		defer cancel()
		defer context.AfterFunc(ctx, cancel)()
		json.NewEncoder(w).Encode(p.pending.wait(waitCtx))
	})
	mux.HandleFunc("/succeed", p.handleHandover)
	return mux
}

func (p *process) state() State {
	p.configMu.Lock()
	defer p.configMu.Unlock()
	t := p.table.Load()
	s := State{Version: p.Version, PID: os.Getpid(), Since: p.startTime, Fed: p.configuredAt, Problems: t.problems, Requests: p.unmatched.snapshot(), Needs: p.pending.snapshot()}
	if err := p.accessLog.lastError(); err != nil {
		s.Problems = append(slices.Clip(s.Problems), route.Problem{Place: "access log", Text: err.Error()})
	}
	for _, e := range p.listeners {
		s.Entries = append(s.Entries, e.state())
	}
	for _, l := range t.routes {
		r := RouteState{Name: l.Name, Protocol: l.Protocol, Rule: l.Rule, Service: l.Service, Entries: l.Entries, Middlewares: l.Middlewares, Origin: l.Origin, Requests: l.stats.snapshot()}
		r.Redirects = len(l.Middlewares) > 0 && p.lastConfig.Table.Middlewares[l.Middlewares[len(l.Middlewares)-1]].RedirectRegex != nil
		for _, e := range l.pool.current.Load().backends {
			r.Endpoints = append(r.Endpoints, e.state())
		}
		s.Routes = append(s.Routes, r)
	}
	slices.SortFunc(s.Routes, func(a, b RouteState) int { return strings.Compare(a.Name, b.Name) })
	return s
}
