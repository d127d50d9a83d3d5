// This file transfers standby images between nodes.

package imagedist

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/cluster/cluster/agent/internal/peers"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver/image"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/web"
)

// standbyPath returns a standbyOffer for the standbyQuery in the parameter query. With the parameter
// layer, it returns that layer of the image.
const standbyPath = "/v1/internal/standby-image"

// standbyQuery selects an image as imageLedger.find does. A starting task sets Name.
type standbyQuery struct {
	api.ServiceImage
	Name string `json:",omitempty"`
}

func (q standbyQuery) params(layer digest.Digest) url.Values {
	text, _ := json.Marshal(q) // it has only strings
	return url.Values{"query": {string(text)}, "layer": {layer.String()}}
}

// standbyOffer describes a job's image. It is zero if the node has no registry image for the task.
type standbyOffer struct {
	Image, Name string // as in keptImage
	Metadata    *image.Shared
	Refusal     string // why the node does not send the layers
}

// RegisterPeer adds the route that other nodes call on the RPC port.
func (s *Standby) RegisterPeer(mux *http.ServeMux) {
	mux.HandleFunc(standbyPath, func(w http.ResponseWriter, request *http.Request) {
		peer, _ := peers.Caller(request)
		if err := s.servePeer(w, request, peer); err != nil {
			web.WriteError(w, err)
		}
	})
}

func (s *Standby) servePeer(w http.ResponseWriter, request *http.Request, peer cluster.ID) error {
	ctx, params := request.Context(), request.URL.Query()
	var q standbyQuery
	if err := json.Unmarshal([]byte(params.Get("query")), &q); err != nil {
		return cluster.Errorf(cluster.CodeInvalid, "read image query: %w", err)
	}
	s.mu.Lock()
	tasks := s.tasks
	s.mu.Unlock()
	if tasks == nil {
		return cluster.Errorf(cluster.CodeUnavailable, "this node does not run tasks yet")
	}
	if status, err := s.status(ctx, peer, q.ServiceImage); err != nil {
		return cluster.Errorf(cluster.CodeUnavailable, "check whether node %s may have the image: %w", peer.Short(), err)
	} else if !status.Allowed {
		return cluster.Errorf(cluster.CodeForbidden, "Permission denied: node %s neither runs job %.128q nor is its standby node", peer.Short(), q.JobID)
	}
	if layer := digest.Digest(params.Get("layer")); layer != "" {
		kept, ok := s.ledger.find(q.ServiceImage, q.Name)
		if !ok || !slices.Contains(kept.Metadata.Layers(), layer) {
			return cluster.Errorf(cluster.CodeNotFound, "this node does not have the layer")
		}
		sendLayer(w, func(to io.Writer) error { return s.runtime.WriteImageLayer(ctx, kept.ID, kept.Metadata, layer, to) })
		return nil
	}
	offer, err := s.offer(ctx, q, tasks)
	if err == nil {
		json.NewEncoder(w).Encode(offer) // fails only if the caller has disconnected
	}
	return err
}

// offer gives a starting task whatever the node has. A standby node gets only the image that the
// task runs now, and only if sending it leaves enough disk space.
func (s *Standby) offer(ctx context.Context, q standbyQuery, tasks TaskSource) (standbyOffer, error) {
	inAdvance := q.Name == ""
	if inAdvance {
		if p := s.recordOf(q.ServiceImage, tasks); p.err != nil {
			return standbyOffer{Refusal: "it cannot verify that the job may pull it: " + p.err.Error()}, nil
		} else if !p.done {
			return standbyOffer{}, cluster.Errorf(cluster.CodeUnavailable, "the task is starting or has stopped")
		}
	}
	kept, ok := s.ledger.find(q.ServiceImage, q.Name)
	if !ok {
		return standbyOffer{}, nil
	}
	offer := standbyOffer{Image: kept.Image, Name: kept.Name, Metadata: kept.Metadata}
	if !s.runtime.HasImage(ctx, kept.ID) {
		offer.Refusal = "its container runtime does not have it"
	} else if inAdvance {
		_, dirs, err := s.runtime.ImageDirs(ctx)
		if err = cmp.Or(err, s.checkDisks(dirs, 2*kept.Metadata.EstimatedSize())); err != nil { // the engine's copy and the agent's
			offer.Refusal = "it cannot export it: " + err.Error()
		}
	}
	return offer, nil
}

// recordOf returns how far the image is recorded for the tasks that use it.
func (s *Standby) recordOf(key api.ServiceImage, tasks TaskSource) (p progress) {
	all := tasks.ServiceTasks()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, t := range all {
		if imageKey(t) != key {
			continue
		}
		if p = s.records[t.ID]; !p.done {
			break
		}
	}
	return p
}

// offerTimeout includes the other node's query of the servers.
const offerTimeout = serverTimeout + 2*time.Second

func (s *Standby) requestOffer(ctx context.Context, node cluster.ID, q standbyQuery) (offer standbyOffer, err error) {
	ctx, cancel := context.WithTimeout(ctx, offerTimeout)
	defer cancel()
	body, err := s.node.openOnPeer(ctx, node, standbyPath, q.params(""))
	if err == nil {
		defer body.Close()
		err = json.NewDecoder(io.LimitReader(body, 4*api.MaxBody)).Decode(&offer)
	}
	if err != nil {
		return standbyOffer{}, fmt.Errorf("ask node %s for the image: %w", node.Short(), err)
	}
	return offer, nil
}

// peerImage returns the image that a node has offered.
func (s *Standby) peerImage(node cluster.ID, q standbyQuery, offer standbyOffer) *image.RemoteImage {
	return image.FromPeer(*offer.Metadata, func(ctx context.Context, layer digest.Digest) (io.ReadCloser, error) {
		return s.node.openOnPeer(ctx, node, standbyPath, q.params(layer))
	})
}
