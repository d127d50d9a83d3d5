package logstream

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/web"
)

const (
	// monitorRoom is how many lines a reader may be behind: he is told how many others he has missed.
	monitorRoom = 1024
	// monitorBeat is how long a stream of the log says nothing at most, where that can be said.
	monitorBeat = 10 * time.Second
)

// overheard is a slog.Handler that others can listen to, each with a level of his own. While nobody does it costs a comparison.
type overheard struct {
	slog.Handler
	ears *ears
	with []func(slog.Handler) slog.Handler // what loggers have added since the first one
}

// ears are those who listen to a log.
type ears struct {
	lowest atomic.Int64 // level that anybody wants; nobody if it is silence
	mu     sync.Mutex   // guards all
	all    []*ear
}

const silence = slog.Level(1 << 20)

// ear is one who listens: it keeps lines until he takes them.
type ear struct {
	handler slog.Handler
	level   slog.Level
	lines   chan []byte
	missed  atomic.Int64
}

// NewHandler wraps h so that its records can also be streamed by the route that [Register] adds.
func NewHandler(h slog.Handler) slog.Handler {
	o := &overheard{Handler: h, ears: new(ears)}
	o.ears.lowest.Store(int64(silence))
	return o
}

// Enabled reports whether anybody wants lines of the level.
func (o *overheard) Enabled(ctx context.Context, level slog.Level) bool {
	return int64(level) >= o.ears.lowest.Load() || o.Handler.Enabled(ctx, level)
}

// Handle writes a line to the log and to who listens.
func (o *overheard) Handle(ctx context.Context, line slog.Record) (err error) {
	if o.Handler.Enabled(ctx, line.Level) {
		err = o.Handler.Handle(ctx, line)
	}
	if int64(line.Level) < o.ears.lowest.Load() {
		return err
	}
	o.ears.mu.Lock()
	defer o.ears.mu.Unlock()
	for _, e := range o.ears.all {
		if line.Level < e.level {
			continue
		}
		h := e.handler
		for _, add := range o.with {
			h = add(h)
		}
		h.Handle(ctx, line.Clone()) // into memory
	}
	return err
}

// WithAttrs is the handler of a logger that says more in each line.
func (o *overheard) WithAttrs(attrs []slog.Attr) slog.Handler {
	return o.and(func(h slog.Handler) slog.Handler { return h.WithAttrs(attrs) })
}

// WithGroup is the handler of a logger whose facts stand under a name.
func (o *overheard) WithGroup(name string) slog.Handler {
	return o.and(func(h slog.Handler) slog.Handler { return h.WithGroup(name) })
}

func (o *overheard) and(add func(slog.Handler) slog.Handler) slog.Handler {
	return &overheard{Handler: add(o.Handler), ears: o.ears, with: append(slices.Clip(o.with), add)}
}

// listen begins to keep lines of the level and above, until the function that it returns is called.
func (e *ears) listen(level slog.Level, asJSON bool) (*ear, func()) {
	one := &ear{level: level, lines: make(chan []byte, monitorRoom)}
	options := &slog.HandlerOptions{Level: level}
	if one.handler = slog.NewTextHandler(one, options); asJSON {
		one.handler = slog.NewJSONHandler(one, options)
	}
	e.change(func(all []*ear) []*ear { return append(all, one) })
	return one, func() {
		e.change(func(all []*ear) []*ear { return slices.DeleteFunc(all, func(other *ear) bool { return other == one }) })
	}
}

func (e *ears) change(edit func([]*ear) []*ear) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.all = edit(e.all)
	lowest := silence
	for _, one := range e.all {
		lowest = min(lowest, one.level)
	}
	e.lowest.Store(int64(lowest))
}

// Write keeps a line. It never waits.
func (e *ear) Write(line []byte) (int, error) {
	select {
	case e.lines <- bytes.Clone(line):
	default:
		e.missed.Add(1)
	}
	return len(line), nil
}

// monitor tells this agent's log from now on, until the reader goes.
func serveLog(w http.ResponseWriter, hr *http.Request, logger *slog.Logger, nodeName string) {
	log, ok := logger.Handler().(*overheard)
	if !ok {
		web.Refuse(w, cluster.Errorf(cluster.CodeUnavailable, "read log of node %s: log streaming is not available", nodeName))
		return
	}
	query := hr.URL.Query()
	level, err := logLevel(query.Get("log_level"))
	if err != nil {
		web.Refuse(w, err)
		return
	}
	plain := query.Get("plain") == "true"
	one, end := log.ears.listen(level, query.Get("log_json") == "true")
	defer end()
	control := http.NewResponseController(w)
	kind := "application/json"
	if plain {
		kind = "text/plain; charset=utf-8"
	}
	w.Header().Set("Content-Type", kind)
	w.WriteHeader(http.StatusOK)
	say := func(line []byte) bool {
		if !plain {
			frame := cluster.FileFrame{Data: line}
			line, _ = json.Marshal(&frame) // of bytes
		}
		_, err := w.Write(line)
		return err == nil && control.Flush() == nil
	}
	beat := time.NewTicker(monitorBeat)
	defer beat.Stop()
	for alive := control.Flush() == nil; alive; {
		select {
		case line := <-one.lines:
			if missed := one.missed.Swap(0); missed > 0 {
				line = fmt.Appendf(nil, "(%d log lines dropped: the reader is too slow)\n%s", missed, line)
			}
			alive = say(line)
		case <-beat.C:
			alive = plain || say(nil)
		case <-hr.Context().Done():
			return
		}
	}
}

// logLevel reads the level that a reader asks for, INFO if he says none.
func logLevel(text string) (slog.Level, error) {
	level := slog.LevelInfo
	if text == "" {
		return level, nil
	}
	if strings.EqualFold(text, "trace") {
		return slog.LevelDebug, nil
	}
	if err := level.UnmarshalText([]byte(text)); err != nil {
		return 0, cluster.Errorf(cluster.CodeInvalid, "Unknown log level %.40q: expected DEBUG, INFO, WARN or ERROR", text)
	}
	return level, nil
}

// Register adds the route that streams the records of logger, whose handler must come from
// [NewHandler]. The caller of mux is responsible for authorization.
func Register(mux *http.ServeMux, logger *slog.Logger, nodeName string) {
	mux.HandleFunc("GET "+api.NodeMonitor.Path, func(w http.ResponseWriter, r *http.Request) { serveLog(w, r, logger, nodeName) })
}
