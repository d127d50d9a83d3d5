// This file implements live updates by server-sent events.

package ui

import (
	"bytes"
	"cmp"
	"net/http"
	"net/url"
	"strconv"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// changesURL returns the URL of the event stream that signals changes to a page.
func changesURL(l pageInfo) string {
	q := url.Values{"topic": l.topics}
	if l.namespace != "" {
		q.Set("namespace", l.namespace)
	}
	return "/ui/changes?" + q.Encode()
}

// streamChanges sends a server-sent event whenever a page's objects change. The events carry only
// an index, because the script reloads the page.
func streamChanges(v *pageRequest) error {
	query := v.URL.Query()
	q := url.Values{"topic": query["topic"], "namespace": {cluster.AllNamespaces}, "brief": {"true"}}
	if namespace := query.Get("namespace"); namespace != "" {
		q.Set("namespace", namespace)
	}
	from := cmp.Or(v.Header.Get("Last-Event-ID"), query.Get("index"))
	if index, err := strconv.ParseUint(from, 10, 64); err == nil && index > 0 {
		q.Set("index", strconv.FormatUint(index+1, 10))
	}
	v.stream(v.Context(), &sseWriter{dst: v.w, control: http.NewResponseController(v.w)}, api.EventsStream.Path, q)
	return nil
}

// sseWriter converts the API's event stream to server-sent events: one per write, with the last
// index.
type sseWriter struct {
	dst     http.ResponseWriter
	control *http.ResponseController
	started bool
	failed  bool
	line    []byte // the start of the current line
}

// indexPrefix starts each line of events; see api.Events.
var indexPrefix = []byte(`{"Index":`)

func (w *sseWriter) Header() http.Header { return w.dst.Header() }

// Unwrap lets http.ResponseController find Flush and the deadlines.
func (w *sseWriter) Unwrap() http.ResponseWriter { return w.dst }

func (w *sseWriter) WriteHeader(status int) {
	w.started = true
	w.failed = status != http.StatusOK
	if !w.failed {
		w.Header().Set("Content-Type", "text/event-stream")
	}
	w.dst.WriteHeader(status)
}

func (w *sseWriter) Write(p []byte) (int, error) {
	if !w.started {
		w.WriteHeader(http.StatusOK)
	}
	if w.failed {
		return w.dst.Write(p)
	}
	index, beat := "", false
	for _, b := range p {
		if b != '\n' {
			if len(w.line) < 32 {
				w.line = append(w.line, b)
			}
			continue
		}
		if rest, ok := bytes.CutPrefix(w.line, indexPrefix); ok {
			digits, _, _ := bytes.Cut(rest, []byte(","))
			index = string(digits)
		} else {
			beat = true
		}
		w.line = w.line[:0]
	}
	text := ""
	switch {
	case index != "":
		text = "id: " + index + "\ndata: " + index + "\n\n"
	case beat:
		text = ":\n\n"
	default:
		return len(p), nil
	}
	if _, err := w.dst.Write([]byte(text)); err != nil {
		return 0, err
	}
	return len(p), w.control.Flush()
}
