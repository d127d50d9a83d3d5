// This file implements the routes that search and purge task logs on all nodes.

package web

import (
	"context"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/text/logsearch"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/web/internal/logfanout"
)

func (h *apiHandler) logEndpoints() map[api.Route]endpoint {
	return map[api.Route]endpoint{
		api.LogsSearch:     {raw: h.searchLogs},
		api.LogsPurge:      {write: h.purgeLogs, audit: "purge logs"},
		api.NodeLogsSearch: {node: h.nodeOfQuery},
		api.NodeLogsJobs:   {node: h.nodeOfQuery},
		api.NodeLogsPurge:  {node: h.nodeOfQuery},
	}
}

// logSearch is an authorized search.
type logSearch struct {
	*handlerBase
	query      logsearch.Query
	namespace  *cluster.Namespace
	authorizer *acl.Authorizer
}

func (h *apiHandler) searchLogs(r *request, w http.ResponseWriter) error {
	query, err := logsearch.ParseQuery(r.query)
	if err != nil {
		return err
	}
	sn := h.Core.Snapshot()
	s := logSearch{handlerBase: &h.handlerBase, query: query, namespace: sn.Namespace(r.namespace), authorizer: r.authorizer}
	if r.namespace == cluster.AllNamespaces {
		return cluster.Errorf(cluster.CodeInvalid, "search logs: specify one namespace")
	}
	if s.namespace == nil {
		return unknownNamespace(r.namespace)
	}
	nodes := logNodes(sn, query.Alloc)
	for _, job := range query.Jobs {
		if !slices.ContainsFunc(nodes, func(n *cluster.Node) bool { return s.mayRead(job, n.ID) }) {
			if err := h.requireCapability(r, api.ReadLogs, acl.Resource{Namespace: r.namespace, Job: job}); err != nil {
				return err
			}
		}
	}
	revoked := h.revocationCheck(r)
	check := func() error {
		if revoked() {
			return cluster.Errorf(cluster.CodeForbidden, "Permission denied: access was revoked during the search")
		}
		return nil
	}
	search := logfanout.Search{Query: query, Nodes: nodes, Open: s.open, MayRead: s.mayRead, Check: check}
	return search.Run(r.Context(), logsearch.NewWriter(w))
}

// logNodes returns the nodes that may have logs, in a fixed order. The servers forget where a job
// has run, so only a known allocation narrows them.
func logNodes(sn *state.Snapshot, alloc cluster.ID) []*cluster.Node {
	if a := sn.Alloc(alloc); a != nil && sn.Node(a.NodeID) != nil {
		return []*cluster.Node{sn.Node(a.NodeID)}
	}
	return slices.SortedFunc(sn.Nodes(), func(a, b *cluster.Node) int { return a.ID.Compare(b.ID) })
}

func (s logSearch) mayRead(job string, node cluster.ID) bool {
	return s.authorizer.May(api.ReadLogs, acl.Resource{Namespace: s.namespace.Name, Job: job, Node: node})
}

// requestNode sends a request to a node as this server, and streams the response.
func (h *handlerBase) requestNode(ctx context.Context, node cluster.ID, method, url string) (io.ReadCloser, error) {
	return archiveClient{config: &h.Config}.open(ctx, Caller{Node: h.ID, Server: true}, node, method, url, http.NoBody)
}

// nodeURL returns the URL of a node's route for the query.
func (s logSearch) nodeURL(route api.Route, query logsearch.Query, node cluster.ID) string {
	values := query.Values()
	values["deny"] = s.authorizer.DeniedJobs(s.namespace.Name, node)
	values.Set("namespace", s.namespace.Name)
	if s.namespace.Name != cluster.DefaultNamespace { // which cannot be deleted
		values.Set("min_index", strconv.FormatUint(s.namespace.CreateIndex, 10))
	}
	return route.Path + "?" + values.Encode()
}

// open starts the search on a node, for the jobs that the caller may read there. Only the node knows
// the jobs that a project had.
func (s logSearch) open(ctx context.Context, node *cluster.Node) (body io.ReadCloser, denied []logsearch.Gap, err error) {
	query, jobs := s.query, s.query.Jobs
	if len(jobs) == 0 {
		if jobs, err = decodeResponse[[]string](s.requestNode(ctx, node.ID, http.MethodGet, s.nodeURL(api.NodeLogsJobs, query, node.ID))); err != nil {
			return nil, nil, err
		}
	}
	query.Jobs = nil
	for _, job := range jobs {
		if s.mayRead(job, node.ID) {
			query.Jobs = append(query.Jobs, job)
		} else {
			denied = append(denied, s.deniedGap(job))
		}
	}
	if len(query.Jobs) == 0 {
		return nil, denied, nil
	}
	body, err = s.requestNode(ctx, node.ID, http.MethodGet, s.nodeURL(api.NodeLogsSearch, query, node.ID))
	return body, denied, err
}

// deniedGap names the job only to a caller who knows it already, or may list it.
func (s logSearch) deniedGap(job string) logsearch.Gap {
	if len(s.query.Jobs) > 0 || s.authorizer.May(api.ListJobs, acl.Resource{Namespace: s.namespace.Name, Job: job}) {
		return logfanout.DeniedGap(job)
	}
	return logsearch.Gap{Kind: logsearch.GapDenied, Message: "some jobs of the project are left out, because you lack the capability read-logs for them"}
}

// purgeLogs asks every node to delete a job's logs, and responds with the nodes that did not.
func (h *apiHandler) purgeLogs(r *request) (writeResult, error) {
	sn := h.Core.Snapshot()
	if sn.Job(r.namespace, r.arg) != nil {
		return writeResult{}, cluster.Errorf(cluster.CodeRejected, "purge logs of job %.128q: the job still exists: `cluster job stop -purge-logs` removes both", r.arg)
	}
	if r.namespace == cluster.AllNamespaces {
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "purge logs: specify one namespace")
	}
	auditOnly := &state.SwapMeta{At: time.Now().UnixNano()} // it commits the request's audit entry
	if _, err := h.Core.Apply(r.Context(), auditOnly); err != nil {
		return writeResult{}, err
	}
	target := api.NodeLogsPurge.Path + "?" + url.Values{"namespace": {r.namespace}, "job": {r.arg}}.Encode()
	nodes := logNodes(sn, cluster.ID{})
	errs := make([]error, len(nodes))
	var calls errgroup.Group
	calls.SetLimit(64)
	for i, node := range nodes {
		calls.Go(func() error {
			ctx, cancel := context.WithTimeout(r.Context(), logfanout.SilenceTimeout)
			defer cancel()
			if errs[i] = logfanout.ErrDown; !logfanout.IsDown(node) {
				_, errs[i] = decodeResponse[any](h.requestNode(ctx, node.ID, http.MethodDelete, target))
			}
			return nil
		})
	}
	calls.Wait()
	remaining := []logsearch.Gap{}
	for i, err := range errs {
		if err != nil {
			remaining = append(remaining, logfanout.NodeGap(nodes[i], err))
		}
	}
	return writeResult{value: remaining}, nil
}
