// This file implements the client's HTTP API under /v1/client.

package work

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/agent/work/internal/allocfs"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// Handler serves the routes that only this node can handle: /v1/client/stats, /v1/client/history,
// /v1/client/metadata, /v1/client/allowance/…, /v1/client/gc, /v1/client/fs/…, /v1/client/logs, /v1/client/volume/:id,
// /v1/client/volume-size/:id, /v1/client/anonymous-volume/:id and /v1/client/allocation/:id/… It neither
// authenticates nor forwards: the caller must do both.
func (n *Node) Handler() http.Handler {
	mux := http.NewServeMux()
	const get, put, anyMethod = "GET", "PUT POST", ""
	mux.Handle("/v1/client/stats", handleRoute(get, func(w http.ResponseWriter, r *http.Request) error {
		return writeJSON(w, r, n.HostStats())
	}))
	mux.Handle("/v1/client/history", handleRoute(get, func(w http.ResponseWriter, r *http.Request) error {
		return writeJSON(w, r, n.history.read(cluster.ID{}))
	}))
	mux.Handle("/v1/client/usage", handleRoute(get, n.serveTasksUsage))
	mux.Handle("/v1/client/metadata", handleRoute("GET "+put, n.serveMeta))
	mux.Handle("/v1/client/allowance/{namespace}", handleRoute(put+" DELETE", n.serveAllowance))
	mux.Handle("/v1/client/anonymous-volume/{id}", handleRoute("DELETE", n.serveAnonymousVolumeDelete))
	mux.Handle("/v1/client/volume-size/{id}", handleRoute(get, n.serveVolumeSize))
	mux.Handle("/v1/client/gc", handleRoute(anyMethod, func(w http.ResponseWriter, r *http.Request) error {
		if err := n.gcAll(); err != nil {
			return err
		}
		return writeJSON(w, r, nil)
	}))
	mux.Handle("/v1/client/volume/{volume}/data", handleRoute(get+" "+put, n.withVolume(n.serveVolumeData)))
	mux.Handle("/v1/client/volume/{volume}/files", handleRoute(put, n.withVolume(n.serveVolumeFiles)))
	mux.Handle("/v1/client/volume-files/{volume}/listing", handleRoute(put, n.withVolume(n.serveVolumeListing)))
	mux.Handle("/v1/client/volume-files/{volume}/patch", handleRoute(put, n.withVolume(n.serveVolumePatch)))
	mux.Handle("/v1/client/volume-files/{volume}/directory", handleRoute(get, n.withVolume(n.serveVolumeDirectory)))
	mux.Handle("/v1/client/volume-files/{volume}/file", handleRoute(get, n.withVolume(n.serveVolumeFile)))
	mux.Handle("/v1/client/follow/{node}", handleRoute(get, n.withVolume(n.serveFollow)))
	mux.Handle("/v1/client/volume/{volume}/progress", handleRoute(get, n.withVolume(n.serveProgress)))
	mux.Handle("/v1/client/volume/{volume}", handleRoute(put+" DELETE", n.serveVolume))
	for verb, serve := range map[string]func(*allocRunner, http.ResponseWriter, *http.Request) error{
		"ls": n.serveList, "stat": n.serveStat, "cat": n.serveCat, "readat": n.serveReadAt, "stream": n.serveStream,
	} {
		mux.Handle("/v1/client/fs/"+verb+"/{alloc...}", handleRoute(get, n.withAlloc(serve)))
	}
	mux.Handle("/v1/client/fs/logs/{alloc...}", handleRoute(get, func(w http.ResponseWriter, r *http.Request) error {
		if id, err := cluster.ParseID(r.PathValue("alloc")); err == nil && n.runner(id) == nil {
			return n.serveArchivedLog(id, w, r)
		}
		return n.withAlloc(n.serveLogs)(w, r)
	}))
	mux.Handle("GET /v1/client/logs", handleRoute(get, n.serveLogSearch))
	mux.Handle("DELETE /v1/client/logs", handleRoute("DELETE", n.serveLogPurge))
	mux.Handle("/v1/client/logs/jobs", handleRoute(get, n.serveLogJobs))
	for verb, one := range map[string]struct {
		methods string
		serve   func(*allocRunner, http.ResponseWriter, *http.Request) error
	}{
		"stats": {get, n.serveStats}, "history": {get, n.serveHistory}, "checks": {get, n.serveChecks}, "restart": {put, n.serveRestart},
		"signal": {put, n.serveSignal}, "gc": {anyMethod, n.serveGC}, "exec": {get, n.serveExec}, "snapshot": {get, n.serveSnapshot},
		"attach": {get, n.serveAttach}, "exec-as": {get, n.serveExecAs}, "processes": {get, n.serveProcesses},
		"container-path": {get, n.serveContainerPath}, "copy-from": {get, n.serveCopyFrom}, "copy-to": {get, n.serveCopyTo},
		"freeze": {put, n.serveFreeze}, "frozen": {get, n.serveFrozen},
	} {
		mux.Handle("/v1/client/allocation/{alloc}/"+verb, handleRoute(one.methods, n.withAlloc(one.serve)))
	}
	n.registerBackupTests(mux)
	return mux
}

// handleRoute checks the method, and writes errors as plain text with the status and header of
// their code. methods is space-separated; "" allows all.
func handleRoute(methods string, serve func(http.ResponseWriter, *http.Request) error) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		err := error(nil)
		if methods != "" && !slices.Contains(strings.Fields(methods), r.Method) {
			err = cluster.Errorf(cluster.CodeMethod, "Invalid method")
		} else {
			err = serve(w, r)
		}
		if err != nil && r.Context().Err() == nil {
			w.Header().Set("Content-Type", "text/plain; charset=utf-8")
			w.Header().Set("X-Content-Type-Options", "nosniff")
			cluster.SetErrorHeaders(w.Header(), err)
			w.WriteHeader(cluster.CodeOf(err).Status())
			io.WriteString(w, err.Error())
		}
	})
}

func writeJSON(w http.ResponseWriter, r *http.Request, value any) error {
	w.Header().Set("Content-Type", "application/json")
	encoder := json.NewEncoder(w)
	encoder.SetEscapeHTML(false)
	if pretty := r.URL.Query(); pretty.Has("pretty") && pretty.Get("pretty") != "0" {
		encoder.SetIndent("", "    ")
	}
	encoder.Encode(value) // fails only if the client has disconnected
	return nil
}

func unknownAlloc(id cluster.ID) error {
	return cluster.Errorf(cluster.CodeNotFound, "Unknown allocation %q", id)
}

// withAlloc looks up the allocation in the path, and protects it from garbage collection during the
// request.
func (n *Node) withAlloc(serve func(*allocRunner, http.ResponseWriter, *http.Request) error) func(http.ResponseWriter, *http.Request) error {
	return func(w http.ResponseWriter, r *http.Request) error {
		text := r.PathValue("alloc")
		if text == "" {
			return cluster.Errorf(cluster.CodeInvalid, "the path must end with an allocation ID")
		}
		id, err := cluster.ParseID(text)
		if err != nil {
			return err
		}
		found := n.runner(id)
		if found == nil {
			return unknownAlloc(id)
		}
		found.readers.Add(1)
		defer found.readers.Add(-1)
		return serve(found, w, r)
	}
}

func (n *Node) serveStats(run *allocRunner, w http.ResponseWriter, r *http.Request) error {
	found, err := n.allocStats(r.Context(), run, r.URL.Query().Get("task"))
	if err != nil {
		return err
	}
	return writeJSON(w, r, found)
}

func (n *Node) serveChecks(run *allocRunner, w http.ResponseWriter, r *http.Request) error {
	return writeJSON(w, r, run.checkStatuses())
}

func (n *Node) serveGC(run *allocRunner, w http.ResponseWriter, r *http.Request) error {
	if err := n.gcAlloc(run.id); err != nil {
		return err
	}
	return writeJSON(w, r, nil)
}

func (n *Node) serveRestart(run *allocRunner, w http.ResponseWriter, r *http.Request) error {
	var req cluster.AllocRestartRequest
	if err := readJSON(r, &req); err != nil {
		return err
	}
	if req.TaskName != "" && req.AllTasks {
		return cluster.Errorf(cluster.CodeInvalid, "restart allocation: specify TaskName or AllTasks, not both")
	}
	skipDelay, err := boolParam(r.URL.Query(), "no_shutdown_delay", false)
	if err != nil {
		return err
	}
	id := commandID(r, "restart", req)
	err = run.call(r.Context(), func() error { return run.restartTasks(id, req.TaskName, req.AllTasks, skipDelay) })
	if _, seen := run.record().findCommand(id, now()); err != nil && !seen {
		return err
	}
	return writeJSON(w, r, cluster.IndexResponse{})
}

// restartTasks restarts the named task, or all running tasks. With all, it also restarts tasks that
// completed successfully. A repeated command ID is ignored; "" is never a repeat.
func (r *allocRunner) restartTasks(id, only string, all, skipDelay bool) error {
	if _, seen := r.rec.findCommand(id, now()); seen {
		return nil
	}
	if only != "" && r.rec.group().Task(only) == nil {
		return cluster.Errorf(cluster.CodeNotFound, "restart task: unknown task name %q", only)
	}
	rec := r.rec
	for i := range rec.Tasks {
		switch {
		case only != "" && rec.Tasks[i].Name != only:
		case skipDelay && rec.Tasks[i].isServing():
			rec = rec.withShutdown(i, reasonRestart, r.now(), r.now())
		default:
			rec = rec.withUserRestart(i, all, r.now())
		}
	}
	if sameRecord(rec, r.rec) {
		return cluster.Errorf(cluster.CodeRejected, "restart allocation %s: Task not running", r.id)
	}
	return r.persistOrRollBack(rec.withCommand(taskCommand{ID: id, At: now(), Done: true}))
}

func (n *Node) serveSignal(run *allocRunner, w http.ResponseWriter, r *http.Request) error {
	var req cluster.AllocSignalRequest
	if err := readJSON(r, &req); err != nil {
		return err
	}
	if req.Signal == "" {
		return cluster.Errorf(cluster.CodeInvalid, "signal allocation: Signal is required, such as SIGHUP")
	}
	if req.Task != "" && run.record().group().Task(req.Task) == nil {
		return cluster.Errorf(cluster.CodeNotFound, "signal task: unknown task name %q", req.Task)
	}
	err := run.runCommandOnce(r.Context(), commandID(r, "signal", req), func(ctx context.Context) error { return run.signalTasks(ctx, req) })
	if err != nil {
		return err
	}
	return writeJSON(w, r, cluster.IndexResponse{})
}

// signalTasks sends the signal to the named task, or to all running tasks.
func (r *allocRunner) signalTasks(ctx context.Context, req cluster.AllocSignalRequest) error {
	rec, sent := r.record(), 0
	for i, t := range rec.Tasks {
		if t.Stage != stageRunning || req.Task != "" && req.Task != t.Name {
			continue
		}
		if err := r.sendSignal(ctx, rec, i, req.Signal); err != nil {
			return err
		}
		sent++
	}
	if sent == 0 {
		return cluster.Errorf(cluster.CodeRejected, "signal allocation %s: Task not running", r.id)
	}
	return nil
}

func (r *allocRunner) sendSignal(ctx context.Context, rec *allocRecord, i int, signal string) error {
	d := r.node.config.Drivers[rec.spec(i).Driver]
	if d == nil {
		return cluster.Errorf(cluster.CodeInternal, "signal task %q: this node has no driver %q", rec.Tasks[i].Name, rec.spec(i).Driver)
	}
	id := taskID(r.id, rec.Tasks[i].Name, rec.Tasks[i].Attempt)
	r.thawForSignal(ctx, id)
	err := d.Signal(ctx, id, signal)
	if errors.Is(err, driver.ErrInvalid) {
		return cluster.Errorf(cluster.CodeInvalid, "signal task %q: %w", rec.Tasks[i].Name, err)
	}
	if err != nil {
		return fmt.Errorf("signal task %q: %w", rec.Tasks[i].Name, err)
	}
	r.post(ctx, func() {
		r.setRecord(r.rec.withEvent(i, cluster.EventSignaling, "User sent "+signal, now()), persistWrite)
	})
	return nil
}

// readJSON decodes the request body. An empty body leaves into unchanged.
func readJSON(r *http.Request, into any) error {
	const limit = 1 << 16
	text, err := io.ReadAll(io.LimitReader(r.Body, limit+1))
	if err != nil {
		return cluster.Errorf(cluster.CodeInvalid, "read request body: %w", err)
	}
	if len(text) > limit {
		return cluster.Errorf(cluster.CodeTooLarge, "read request body: it exceeds the limit of %d bytes", limit)
	}
	if len(strings.TrimSpace(string(text))) == 0 {
		return nil
	}
	if err := json.Unmarshal(text, into); err != nil {
		return cluster.Errorf(cluster.CodeInvalid, "read request body: %w", err)
	}
	return nil
}

func (n *Node) fileTree(run *allocRunner) allocfs.Tree { return allocfs.Tree(n.allocDir(run.id)) }

// requestPath returns the path parameter, which is required if the default otherwise is "".
func (n *Node) requestPath(run *allocRunner, q url.Values, fallback string) (string, error) {
	name := cmp.Or(q.Get("path"), fallback)
	if name == "" {
		return "", cluster.Errorf(cluster.CodeInvalid, "parameter path is required")
	}
	if strings.ContainsRune(name, 0) {
		return "", cluster.Errorf(cluster.CodeInvalid, "the path contains a NUL byte")
	}
	return name, n.rejectVolumePath(run, name)
}

func (n *Node) serveList(run *allocRunner, w http.ResponseWriter, r *http.Request) error {
	name, err := n.requestPath(run, r.URL.Query(), "/")
	if err != nil {
		return err
	}
	found, err := n.fileTree(run).List(name)
	if err != nil {
		return err
	}
	return writeJSON(w, r, found)
}

func (n *Node) serveStat(run *allocRunner, w http.ResponseWriter, r *http.Request) error {
	name, err := n.requestPath(run, r.URL.Query(), "")
	if err != nil {
		return err
	}
	found, err := n.fileTree(run).Stat(name)
	if err != nil {
		return err
	}
	return writeJSON(w, r, found)
}

func (n *Node) serveCat(run *allocRunner, w http.ResponseWriter, r *http.Request) error {
	return n.serveBytes(run, w, r, 0, -1)
}

func (n *Node) serveReadAt(run *allocRunner, w http.ResponseWriter, r *http.Request) error {
	q := r.URL.Query()
	offset, err := strconv.ParseInt(q.Get("offset"), 10, 64)
	if err != nil || offset < 0 {
		return cluster.Errorf(cluster.CodeInvalid, "parameter offset must be a non-negative number of bytes")
	}
	limit := int64(-1)
	if text := q.Get("limit"); text != "" && text != "0" { // existing clients send 0 for no limit
		if limit, err = strconv.ParseInt(text, 10, 64); err != nil {
			return cluster.Errorf(cluster.CodeInvalid, "parameter limit must be a number of bytes, or 0 for no limit")
		}
	}
	return n.serveBytes(run, w, r, offset, limit)
}

// serveBytes writes a file's raw content, with a content type that browsers do not render. A
// negative limit means no limit.
func (n *Node) serveBytes(run *allocRunner, w http.ResponseWriter, r *http.Request, offset, limit int64) error {
	name, err := n.requestPath(run, r.URL.Query(), "")
	if err != nil {
		return err
	}
	file, _, err := n.fileTree(run).Open(name)
	if err != nil {
		return err
	}
	defer file.Close()
	head := make([]byte, 512)
	got, _ := file.ReadAt(head, offset)
	kind := http.DetectContentType(head[:got])
	if strings.HasPrefix(kind, "text/") {
		kind = "text/plain; charset=utf-8"
	} else {
		kind = "application/octet-stream"
	}
	w.Header().Set("Content-Type", kind)
	w.Header().Set("X-Content-Type-Options", "nosniff")
	if _, err := file.Seek(offset, io.SeekStart); err != nil {
		return allocfs.FileError(name, err)
	}
	from := io.Reader(file)
	if limit >= 0 {
		from = io.LimitReader(file, limit)
	}
	io.Copy(w, from) // fails only if the client has disconnected
	return nil
}

// boolParam returns the value of a boolean query parameter, or fallback if it is not set.
func boolParam(q url.Values, name string, fallback bool) (bool, error) {
	text := q.Get(name)
	if text == "" {
		return fallback, nil
	}
	value, err := strconv.ParseBool(text)
	if err != nil {
		return false, cluster.Errorf(cluster.CodeInvalid, "parameter %s must be true or false, not %.40q", name, text)
	}
	return value, nil
}

func parseStreamQuery(q url.Values, follow bool) (allocfs.StreamOptions, error) {
	s := allocfs.StreamOptions{Follow: follow}
	var err error
	for name, into := range map[string]*bool{"follow": &s.Follow, "plain": &s.Plain} {
		if *into, err = boolParam(q, name, *into); err != nil {
			return s, err
		}
	}
	if text := q.Get("offset"); text != "" {
		if s.Offset, err = strconv.ParseInt(text, 10, 64); err != nil || s.Offset < 0 {
			return s, cluster.Errorf(cluster.CodeInvalid, "parameter offset must be a non-negative number of bytes, not %.40q", text)
		}
	}
	switch q.Get("origin") {
	case "", "start":
	case "end":
		s.FromEnd = true
	default:
		return s, cluster.Errorf(cluster.CodeInvalid, "parameter origin must be start or end, not %.40q", q.Get("origin"))
	}
	return s, nil
}

func (n *Node) serveStream(run *allocRunner, w http.ResponseWriter, r *http.Request) error {
	name, err := n.requestPath(run, r.URL.Query(), "")
	if err != nil {
		return err
	}
	q, err := parseStreamQuery(r.URL.Query(), true)
	if err != nil {
		return err
	}
	from, err := allocfs.OpenFile(n.fileTree(run), name, q.Offset, q.FromEnd)
	if err != nil {
		return err
	}
	return n.serveSource(run, w, r, from, q)
}

// logQuery is the parameters of a request for one log.
type logQuery struct {
	allocfs.StreamOptions
	task, stream string
}

func parseLogQuery(query url.Values) (q logQuery, err error) {
	if q.StreamOptions, err = parseStreamQuery(query, false); err != nil {
		return q, err
	}
	backlog, err := boolParam(query, "backlog", true)
	if err != nil {
		return q, err
	}
	q.WholeFile = backlog && q.Follow && q.FromEnd && q.Offset == 0 // how `nomad alloc logs -f` asks for the log so far
	if q.Timestamps, err = boolParam(query, "timestamps", false); err != nil {
		return q, err
	}
	if text := query.Get("since"); text != "" {
		if q.Since, err = strconv.ParseInt(text, 10, 64); err != nil {
			return q, cluster.Errorf(cluster.CodeInvalid, "parameter since must be a time in Unix nanoseconds, not %.40q", text)
		}
	}
	q.File, q.task, q.stream = query.Get("file"), query.Get("task"), query.Get("type")
	switch {
	case q.task == "":
		return q, cluster.Errorf(cluster.CodeInvalid, "parameter task is required")
	case q.stream != "stdout" && q.stream != "stderr":
		return q, cluster.Errorf(cluster.CodeInvalid, "parameter type must be stdout or stderr, not %.40q", q.stream)
	}
	return q, nil
}

func (n *Node) serveLogs(run *allocRunner, w http.ResponseWriter, r *http.Request) error {
	parsed, err := parseLogQuery(r.URL.Query())
	if err != nil {
		return err
	}
	q, task, kind := parsed.StreamOptions, parsed.task, parsed.stream
	rec := run.record()
	at := slices.IndexFunc(rec.Tasks, func(t taskRecord) bool { return t.Name == task })
	if at < 0 {
		return cluster.Errorf(cluster.CodeNotFound, "unknown task name %q", task)
	}
	if rec.Tasks[at].StartedAt == 0 {
		return cluster.Errorf(cluster.CodeNotFound, "task %q not started yet. No logs available: see `cluster alloc status %s`", task, run.id.Short())
	}
	from, err := allocfs.OpenLogs(n.fileTree(run), task, kind, q, func() bool {
		return run.record().Tasks[at].State == cluster.TaskDead
	})
	if err != nil {
		return err
	}
	return n.serveSource(run, w, r, from, q)
}

// serveSource streams a source to its end. Once the response has begun, errors can only be logged.
func (n *Node) serveSource(run *allocRunner, w http.ResponseWriter, r *http.Request, from allocfs.Source, q allocfs.StreamOptions) error {
	defer from.Close()
	http.NewResponseController(w).SetWriteDeadline(time.Time{})
	if err := allocfs.Stream(r.Context(), w, from, q); err != nil && r.Context().Err() == nil {
		run.log.Debug("stream interrupted", "err", err)
	}
	return nil
}
