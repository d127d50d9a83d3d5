// This file probes whether nodes are reachable, directly or through another node.

package link

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
)

// probePath is the path at which a node probes another on request. The target's ID follows.
const probePath = "/v1/internal/reach/"

// probeTimeout limits a probe.
const probeTimeout = 800 * time.Millisecond

// Probe reports whether a new connection to the node's port 4647 succeeds.
func (d *Dialer) Probe(ctx context.Context, id cluster.ID) bool {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	conn, err := d.DialNode(context.WithValue(ctx, failureProbe{}, true), id, ProtocolHTTP1)
	if err != nil {
		return false
	}
	conn.Close()
	return true
}

const (
	// dialStagger is the delay between the attempts of [Dialer.FirstReachable].
	dialStagger = 150 * time.Millisecond
	// firstReachableTimeout limits all attempts of [Dialer.FirstReachable] together.
	firstReachableTimeout = 2500 * time.Millisecond
)

// FirstReachable returns the first of the nodes to which a new connection succeeds, or zero. Nodes
// are tried in order, each shortly after the previous one, or immediately if all previous attempts
// have failed. failures holds the error of each failed attempt.
func (d *Dialer) FirstReachable(ctx context.Context, nodes []cluster.ID) (first cluster.ID, failures map[cluster.ID]error) {
	type outcome struct {
		node cluster.ID
		err  error
	}
	outcomes := make(chan outcome, len(nodes))
	var trying sync.WaitGroup
	defer trying.Wait()
	ctx, cancel := context.WithTimeout(ctx, firstReachableTimeout)
	defer cancel()
	ticker := time.NewTicker(dialStagger)
	defer ticker.Stop()
	failures = map[cluster.ID]error{}
	for tried := 0; len(failures) < len(nodes); {
		if tried < len(nodes) {
			node := nodes[tried]
			tried++
			trying.Go(func() {
				conn, err := d.DialNode(ctx, node, ProtocolHTTP1)
				if err == nil {
					conn.Close()
				}
				outcomes <- outcome{node, err}
			})
		}
		for waiting := true; waiting && len(failures) < len(nodes); {
			select {
			case <-ticker.C:
				waiting = tried == len(nodes)
			case out := <-outcomes:
				if out.err == nil {
					return out.node, failures
				}
				failures[out.node] = out.err
				waiting = len(failures) < tried
			}
		}
	}
	return cluster.ID{}, failures
}

// ProbeVia asks the node via whether it can reach target. An error means that via could not be
// asked.
func (d *Dialer) ProbeVia(ctx context.Context, via, target cluster.ID) (bool, error) {
	ctx, cancel := context.WithTimeout(context.WithValue(ctx, failureProbe{}, true), 2*probeTimeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, URL(via)+probePath+target.String(), nil)
	if err != nil {
		return false, fmt.Errorf("ask node %s to probe node %s: %w", via, target, err)
	}
	response, err := d.http.RoundTrip(request)
	if err != nil {
		return false, fmt.Errorf("ask node %s to probe node %s: %w", via, target, err)
	}
	response.Body.Close()
	switch response.StatusCode {
	case http.StatusNoContent:
		return true, nil
	case http.StatusGone:
		return false, nil
	}
	return false, fmt.Errorf("ask node %s to probe node %s: it returned %s", via, target, response.Status)
}

// ProbeHandler returns the handler for [Dialer.ProbeVia]. It must be served only to cluster members,
// because it connects to a node of the caller's choice.
func (d *Dialer) ProbeHandler() (path string, handler http.Handler) {
	return probePath, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		id, err := cluster.ParseID(strings.TrimPrefix(r.URL.Path, probePath))
		switch {
		case err != nil || r.Method != http.MethodGet:
			http.Error(w, errors.Join(err, errors.New("expected GET with a node ID")).Error(), http.StatusBadRequest)
		case d.Probe(r.Context(), id):
			w.WriteHeader(http.StatusNoContent)
		default:
			w.WriteHeader(http.StatusGone)
		}
	})
}
