// This file serves the API routes that list, create and restore stored backups.

package autobackup

import (
	"cmp"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/web"
)

const (
	// resultWait is how long a request waits for its operation, so that refusals and short
	// operations need no polling.
	resultWait = 3 * time.Second
	// listTimeout limits listing a destination for a request. A bucket is otherwise retried for
	// minutes.
	listTimeout = 10 * time.Second
	// maxRestoreRequest limits the body of a restore, in bytes.
	maxRestoreRequest = 64 << 10
)

// Register adds the routes for stored backups to mux. The caller is responsible for authorization.
func (o *Operations) Register(mux *http.ServeMux) {
	type serveFunc func(*operationEnv, cluster.Volume, *http.Request) (any, error)
	respond := func(serve serveFunc, r *http.Request) (any, error) {
		env, err := o.environment()
		if err != nil {
			return nil, err
		}
		id, err := cluster.ParseID(r.PathValue("volume"))
		if err != nil {
			return nil, err
		}
		v, err := env.node.Volume(id)
		if err != nil {
			return nil, err
		}
		return serve(env, v, r)
	}
	for route, serve := range map[api.Route]serveFunc{api.StoredBackupsList: o.serveList, api.StoredBackupCreate: o.serveBackup, api.StoredBackupRestore: o.serveRestore} {
		handler := func(w http.ResponseWriter, r *http.Request) {
			value, err := respond(serve, r)
			if err != nil {
				web.WriteError(w, err)
				return
			}
			w.Header().Set("Content-Type", "application/json")
			json.NewEncoder(w).Encode(value) // fails only if the caller has disconnected
		}
		mux.HandleFunc(route.Method+" "+route.Path, handler)
		if route.Accepts(http.MethodPost) {
			mux.HandleFunc("POST "+route.Path, handler)
		}
	}
}

func (o *Operations) serveList(env *operationEnv, v cluster.Volume, r *http.Request) (any, error) {
	ctx, cancel := context.WithTimeout(r.Context(), listTimeout)
	defer cancel()
	plan := env.plan(ctx, v)
	stored := api.StoredBackups{Destination: plan.destination.Location, Recipients: plan.destination.Recipients,
		Format: plan.destination.Format, Backups: []api.StoredBackup{}, ListError: plan.err, Operation: o.latestState(v.ID)}
	if !plan.policy.Off {
		stored.Schedule, stored.Due = plan.policy.DescribeSchedule(), env.tracker.status(v.ID).Due
	}
	if r.URL.Query().Get("list") == "false" || stored.Destination == "" {
		return stored, nil
	}
	var history []api.StoredBackup
	at, err := plan.reader(env.restic)
	if err == nil {
		defer at.Close()
		history, err = at.history(ctx, api.ArchiveRequest{Volume: v}) // only the leader looks for forgotten replacements
	}
	if stored.Backups = append(stored.Backups, history...); err != nil {
		stored.ListError = err.Error()
	}
	return stored, nil
}

func (o *Operations) serveBackup(env *operationEnv, v cluster.Volume, r *http.Request) (any, error) {
	if !slices.ContainsFunc(env.node.Volumes(), func(other cluster.Volume) bool { return other.ID == v.ID }) {
		return nil, cluster.Errorf(cluster.CodeRejected, "back up volume %q: it is being moved, or waits for a restore: try again when that is done", v.Name)
	}
	maxPause, err := time.ParseDuration(cmp.Or(r.URL.Query().Get("max_pause"), "0"))
	if err != nil || maxPause < 0 {
		return nil, cluster.Errorf(cluster.CodeInvalid, "back up volume %q: max_pause must be a positive duration, such as 5m", v.Name)
	}
	op, err := o.startBackup(env, v, maxPause)
	if err != nil {
		return nil, err
	}
	return o.await(r.Context(), op)
}

func (o *Operations) serveRestore(env *operationEnv, v cluster.Volume, r *http.Request) (any, error) {
	var req api.StoredBackupRestoreRequest
	if err := json.NewDecoder(io.LimitReader(r.Body, maxRestoreRequest)).Decode(&req); err != nil && err != io.EOF {
		// The decoder's error may quote the identity.
		return nil, cluster.Errorf(cluster.CodeInvalid, `read request: expected {"Replace": true, "Identity": "…"}, of at most %d KB`, maxRestoreRequest>>10)
	}
	op, err := o.startRestore(env, v, r.URL.Query().Get("backup"), req)
	if err != nil {
		return nil, err
	}
	return o.await(r.Context(), op)
}

// await returns the operation's error if it fails within resultWait, and otherwise its state.
func (o *Operations) await(ctx context.Context, op *operation) (any, error) {
	select {
	case <-op.done:
		if cluster.CodeOf(op.err) == cluster.CodeUnavailable { // forwarding agents would repeat the request
			return nil, cluster.Errorf(cluster.CodeRejected, "%v", op.err)
		}
		if op.err != nil {
			return nil, op.err
		}
	case <-time.After(resultWait):
	case <-ctx.Done():
	}
	return o.stateOf(op), nil
}
