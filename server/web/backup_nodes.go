// This file sends requests about backup destinations to nodes.

package web

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/storage/backups"
)

// archiveClient implements volumes.ArchiveClient with the nodes' HTTP API.
type archiveClient struct {
	backups.Sealer
	config *Config
	user   Caller // on whose behalf the routes for users are called
}

func (h *storageHandler) archiveClient(r *request) archiveClient {
	sealer, _ := h.Core.(backups.Sealer) // a backend without one cannot have stored a destination
	return archiveClient{sealer, &h.Config, r.caller}
}

func (c archiveClient) Status(ctx context.Context, v *cluster.Volume) (*api.StoredBackups, error) {
	body, err := c.open(ctx, c.user, v.Holder(), http.MethodGet, api.StoredBackupsList.URL(v.ID.String()), http.NoBody)
	stored, err := decodeResponse[api.StoredBackups](body, err)
	return &stored, err
}

func (c archiveClient) Fill(ctx context.Context, v *cluster.Volume, from io.Reader, replace bool) (string, error) {
	target := api.VolumeDataWrite.URL(v.ID.String())
	if replace {
		target += "?replace=true"
	}
	return c.upload(ctx, v, target, from)
}

func (c archiveClient) CopyIn(ctx context.Context, v *cluster.Volume, from io.Reader) (string, error) {
	return c.upload(ctx, v, api.VolumeFilesWrite.URL(v.ID.String()), from)
}

func (c archiveClient) upload(ctx context.Context, v *cluster.Volume, target string, from io.Reader) (warning string, err error) {
	result, err := decodeResponse[struct{ Warning string }](c.open(ctx, c.user, v.Holder(), http.MethodPut, target, from))
	return result.Warning, err
}

func (c archiveClient) Test(ctx context.Context, node cluster.ID, d *api.DestinationConfig) error {
	_, err := decodeResponse[struct{}](c.Open(ctx, node, api.NodeArchiveTest, api.ArchiveRequest{Destination: d}))
	return err
}

func (c archiveClient) List(ctx context.Context, node cluster.ID, req api.ArchiveRequest) ([]api.StoredBackup, error) {
	route := api.NodeArchiveList
	if req.ByName {
		route = api.NodeArchiveFind
	}
	return decodeResponse[[]api.StoredBackup](c.Open(ctx, node, route, req))
}

func (c archiveClient) Read(ctx context.Context, node cluster.ID, req api.ArchiveRequest) (io.ReadCloser, error) {
	return c.Open(ctx, node, api.NodeArchiveRead, req)
}

func (c archiveClient) Verify(ctx context.Context, node cluster.ID, req api.ArchiveRequest, progress func(int64)) error {
	body, err := c.Open(ctx, node, api.NodeArchiveVerify, req)
	if err != nil {
		return err
	}
	defer body.Close()
	for lines := json.NewDecoder(body); ; {
		var op api.VolumeOperation
		if err := lines.Decode(&op); err != nil {
			return fmt.Errorf("verify backup %s: %w", req.Backup, err)
		}
		if !op.Running() {
			return op.Err()
		}
		progress(op.Bytes)
	}
}

// Open calls one of the routes for servers.
func (c archiveClient) Open(ctx context.Context, node cluster.ID, route api.Route, req api.ArchiveRequest) (io.ReadCloser, error) {
	body, err := json.Marshal(req)
	if err != nil {
		return nil, err
	}
	self := c.config.ID
	return c.open(ctx, Caller{Node: self, Server: true}, cmp.Or(node, self), route.Method, route.Path, bytes.NewReader(body))
}

// open sends an authorized request to a node, and streams the body of a successful response. It
// returns when ctx is done even if the node is this one and its disk hangs.
func (c archiveClient) open(ctx context.Context, caller Caller, node cluster.ID, method, target string, body io.Reader) (io.ReadCloser, error) {
	forward, err := c.config.Reach(node)
	if err != nil {
		return nil, cluster.Errorf(cluster.CodeUnavailable, "reach node: %w", err)
	}
	ctx = asServer(context.WithValue(ctx, http.LocalAddrContextKey, nil), c.config.ID)
	out, err := http.NewRequestWithContext(ctx, method, target, body)
	if err != nil {
		return nil, err
	}
	caller.setForwardHeaders(out.Header)
	out.Header.Set(headerNode, node.String())
	from, to := io.Pipe()
	w := &pipedResponse{PipeWriter: to, header: http.Header{}}
	go func() { // ends with the response, or when from is closed
		defer context.AfterFunc(ctx, func() { to.CloseWithError(fmt.Errorf("no response: %w", context.Cause(ctx))) })()
		defer func() {
			if reason := recover(); reason == http.ErrAbortHandler { // how handlers abort a response
				to.CloseWithError(fmt.Errorf("node %s aborted the transfer", node.Short()))
			} else if reason != nil {
				to.CloseWithError(fmt.Errorf("node %s aborted the transfer: %v", node.Short(), reason))
			}
		}()
		to.CloseWithError(forward(w, out))
	}()
	content := bufio.NewReader(from)
	if _, err := content.Peek(1); err != nil && err != io.EOF {
		return nil, err
	}
	if w.status >= http.StatusBadRequest {
		defer from.Close()
		text, _ := io.ReadAll(io.LimitReader(content, api.MaxBody)) // a partial message is better than none
		return nil, nodeResponseError(w.status, w.header, text)
	}
	return struct {
		io.Reader
		io.Closer
	}{content, from}, nil
}

// decodeResponse decodes and closes a body, which can be empty.
func decodeResponse[T any](body io.ReadCloser, err error) (out T, _ error) {
	if err != nil {
		return out, err
	}
	defer body.Close()
	if err := json.NewDecoder(body).Decode(&out); err != io.EOF {
		return out, err
	}
	return out, nil
}

// pipedResponse is an http.ResponseWriter whose body goes to a pipe. The reader can use status and
// header after its first read.
type pipedResponse struct {
	*io.PipeWriter
	header http.Header
	status int
}

func (w *pipedResponse) Header() http.Header    { return w.header }
func (w *pipedResponse) WriteHeader(status int) { w.status = status }
func (w *pipedResponse) Flush()                 {}
