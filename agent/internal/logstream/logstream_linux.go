// This file streams the agent's log to API subscribers.

package logstream

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/web"
)

const (
	// bufferLines is how many lines a reader can fall behind. Further lines are dropped and
	// counted.
	bufferLines = 1024
	// keepaliveInterval is the time between empty frames. Plain text streams have none.
	keepaliveInterval = 10 * time.Second
)

// broadcastHandler is a slog.Handler that also writes to subscribers, each with its own level.
// Without subscribers, its overhead is one comparison.
type broadcastHandler struct {
	slog.Handler
	subscribers *subscriberSet
	derivations []func(slog.Handler) slog.Handler // the WithAttrs and WithGroup calls so far
}

// subscriberSet holds the subscribers of one log.
type subscriberSet struct {
	minLevel atomic.Int64 // lowest level of any subscriber, or levelNone
	mu       sync.Mutex   // guards the field all
	all      []*subscriber
}

const levelNone = slog.Level(1 << 20)

// subscriber buffers log lines for one reader.
type subscriber struct {
	handler slog.Handler
	level   slog.Level
	lines   chan []byte
	dropped atomic.Int64
}

// NewHandler wraps h so that its records can also be streamed by the route that [Register] adds.
func NewHandler(h slog.Handler) slog.Handler {
	b := &broadcastHandler{Handler: h, subscribers: new(subscriberSet)}
	b.subscribers.minLevel.Store(int64(levelNone))
	return b
}

// Enabled reports whether the wrapped handler or any subscriber wants the level.
func (b *broadcastHandler) Enabled(ctx context.Context, level slog.Level) bool {
	return int64(level) >= b.subscribers.minLevel.Load() || b.Handler.Enabled(ctx, level)
}

// Handle writes a record to the wrapped handler and to the subscribers.
func (b *broadcastHandler) Handle(ctx context.Context, record slog.Record) (err error) {
	if b.Handler.Enabled(ctx, record.Level) {
		err = b.Handler.Handle(ctx, record)
	}
	if int64(record.Level) < b.subscribers.minLevel.Load() {
		return err
	}
	b.subscribers.mu.Lock()
	defer b.subscribers.mu.Unlock()
	for _, sub := range b.subscribers.all {
		if record.Level < sub.level {
			continue
		}
		h := sub.handler
		for _, add := range b.derivations {
			h = add(h)
		}
		h.Handle(ctx, record.Clone()) // writes to memory and cannot fail
	}
	return err
}

// WithAttrs implements slog.Handler.
func (b *broadcastHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return b.derive(func(h slog.Handler) slog.Handler { return h.WithAttrs(attrs) })
}

// WithGroup implements slog.Handler.
func (b *broadcastHandler) WithGroup(name string) slog.Handler {
	return b.derive(func(h slog.Handler) slog.Handler { return h.WithGroup(name) })
}

func (b *broadcastHandler) derive(add func(slog.Handler) slog.Handler) slog.Handler {
	return &broadcastHandler{Handler: add(b.Handler), subscribers: b.subscribers, derivations: append(slices.Clip(b.derivations), add)}
}

// subscribe buffers lines of the given level and above until the returned function is called.
func (s *subscriberSet) subscribe(level slog.Level, asJSON bool) (*subscriber, func()) {
	sub := &subscriber{level: level, lines: make(chan []byte, bufferLines)}
	options := &slog.HandlerOptions{Level: level}
	if sub.handler = slog.NewTextHandler(sub, options); asJSON {
		sub.handler = slog.NewJSONHandler(sub, options)
	}
	s.update(func(all []*subscriber) []*subscriber { return append(all, sub) })
	return sub, func() {
		s.update(func(all []*subscriber) []*subscriber {
			return slices.DeleteFunc(all, func(other *subscriber) bool { return other == sub })
		})
	}
}

func (s *subscriberSet) update(edit func([]*subscriber) []*subscriber) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.all = edit(s.all)
	lowest := levelNone
	for _, sub := range s.all {
		lowest = min(lowest, sub.level)
	}
	s.minLevel.Store(int64(lowest))
}

// Write buffers a line, or drops it if the buffer is full. It never blocks.
func (s *subscriber) Write(line []byte) (int, error) {
	select {
	case s.lines <- bytes.Clone(line):
	default:
		s.dropped.Add(1)
	}
	return len(line), nil
}

// serveLog streams new log lines until the client disconnects.
func serveLog(w http.ResponseWriter, r *http.Request, logger *slog.Logger, nodeName string) {
	log, ok := logger.Handler().(*broadcastHandler)
	if !ok {
		web.WriteError(w, cluster.Errorf(cluster.CodeUnavailable, "read log of node %s: log streaming is not available", nodeName))
		return
	}
	query := r.URL.Query()
	level, err := parseLevel(query.Get("log_level"))
	if err != nil {
		web.WriteError(w, err)
		return
	}
	plain := query.Get("plain") == "true"
	sub, unsubscribe := log.subscribers.subscribe(level, query.Get("log_json") == "true")
	defer unsubscribe()
	rc := http.NewResponseController(w)
	contentType := "application/json"
	if plain {
		contentType = "text/plain; charset=utf-8"
	}
	w.Header().Set("Content-Type", contentType)
	w.WriteHeader(http.StatusOK)
	send := func(line []byte) bool {
		if !plain {
			frame := cluster.FileFrame{Data: line}
			line, _ = json.Marshal(&frame) // cannot fail
		}
		_, err := w.Write(line)
		return err == nil && rc.Flush() == nil
	}
	keepalive := time.NewTicker(keepaliveInterval)
	defer keepalive.Stop()
	for alive := rc.Flush() == nil; alive; {
		select {
		case line := <-sub.lines:
			if !plain {
				line = nomadLayout(line)
			}
			if dropped := sub.dropped.Swap(0); dropped > 0 {
				line = fmt.Appendf(nil, "(%d log lines dropped: the reader is too slow)\n%s", dropped, line)
			}
			alive = send(line)
		case <-keepalive.C:
			alive = plain || send(nil)
		case <-r.Context().Done():
			return
		}
	}
}

// nomadLayout rewrites a line of slog's text format as "TIME [LEVEL] MESSAGE: KEY=VALUE", which
// Nomad's clients display and search. Other lines, such as JSON, are returned unchanged.
func nomadLayout(line []byte) []byte {
	rest, isText := strings.CutPrefix(strings.TrimSuffix(string(line), "\n"), "time=")
	when, rest, hasLevel := strings.Cut(rest, " level=")
	level, rest, hasMessage := strings.Cut(rest, " msg=")
	if !isText || !hasLevel || !hasMessage {
		return line
	}
	message, fields, _ := strings.Cut(rest, " ")
	if quoted, err := strconv.QuotedPrefix(rest); err == nil && rest[0] == '"' {
		message, fields = quoted[1:len(quoted)-1], strings.TrimPrefix(rest[len(quoted):], " ") // escapes stay, so it is one line
	}
	if fields != "" {
		message += ": " + fields
	}
	return fmt.Appendf(nil, "%s %-7s %s\n", when, "["+level+"]", message)
}

// parseLevel parses a requested log level. The default is INFO.
func parseLevel(text string) (slog.Level, error) {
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
