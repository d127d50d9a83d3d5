// This file shares the layers of registry images between nodes.

package imagedist

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver/image"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/web"
)

// The routes at which a node queries another's registry images, and downloads a layer (parameter
// digest).
const (
	sharedImagesPath = "/v1/internal/shared-images"
	sharedLayerPath  = "/v1/internal/shared-layer"
)

const (
	// maxPeersQueried is the number of nodes that are asked for an image, and queryTimeout limits
	// the wait for them.
	maxPeersQueried = 32
	queryTimeout    = 2 * time.Second
	// layerWriteTimeout is how long the receiver of a layer may stall, for example on a busy disk.
	layerWriteTimeout = 5 * time.Minute
)

// LayerSource provides registry images to other nodes. [image.Store] documents the methods.
type LayerSource interface {
	Shares(name string, layers []digest.Digest) (*image.Shared, []bool)
	WriteLayer(ctx context.Context, layer digest.Digest, to io.Writer) error
}

// SetLayerSource makes the registry images in source available to other nodes.
func (d *Distributor) SetLayerSource(source LayerSource) { d.layerSource.Store(&source) }

// imageQuery asks a node for an image and its layers, and imageQueryResult is the response.
type (
	imageQuery struct {
		Name   string
		Layers []digest.Digest
	}
	imageQueryResult struct {
		Image *image.Shared
		Has   []bool // one per queried layer
		Slow  bool   `json:",omitempty"` // the engine must export whole images: prefer other nodes
	}
)

// serveShared tells another node which of the requested image and layers this node has.
func (d *Distributor) serveShared(w http.ResponseWriter, request *http.Request) {
	var req imageQuery
	if err := json.NewDecoder(io.LimitReader(request.Body, api.MaxBody)).Decode(&req); err != nil || len(req.Layers) > 2*cluster.MaxImageParts {
		web.WriteError(w, cluster.Errorf(cluster.CodeInvalid, "read image query: %v", err))
		return
	}
	var resp imageQueryResult
	if from := d.layerSource.Load(); from != nil {
		resp.Image, resp.Has = (*from).Shares(req.Name, req.Layers)
		_, resp.Slow = (*from).(*image.Exports)
	}
	json.NewEncoder(w).Encode(resp) // fails only if the caller has disconnected
}

// serveSharedLayer sends a layer to another node.
func (d *Distributor) serveSharedLayer(w http.ResponseWriter, request *http.Request) {
	layer := digest.Digest(request.URL.Query().Get("digest"))
	from := d.layerSource.Load()
	if from == nil || layer.Validate() != nil {
		web.WriteError(w, cluster.Errorf(cluster.CodeNotFound, "this node does not have the layer"))
		return
	}
	sendLayer(w, func(to io.Writer) error { return (*from).WriteLayer(request.Context(), layer, to) })
}

// sendLayer responds with the output of write. An error after the first byte aborts the response.
func sendLayer(w http.ResponseWriter, write func(io.Writer) error) {
	defer http.NewResponseController(w).SetWriteDeadline(time.Time{}) // the connection is reused
	writer := &layerWriter{ResponseWriter: w}
	err := write(writer)
	switch {
	case err == nil:
	case !writer.started:
		web.WriteError(w, cluster.Errorf(cluster.CodeNotFound, "this node does not have the layer: %w", err))
	default:
		panic(http.ErrAbortHandler)
	}
}

// layerWriter extends the write deadline on each write, and records whether the response has
// started.
type layerWriter struct {
	http.ResponseWriter
	started bool
}

func (w *layerWriter) Write(text []byte) (int, error) {
	w.started = true
	http.NewResponseController(w.ResponseWriter).SetWriteDeadline(time.Now().Add(layerWriteTimeout))
	return w.ResponseWriter.Write(text)
}

// Flush implements http.Flusher.
func (w *layerWriter) Flush() { http.NewResponseController(w.ResponseWriter).Flush() }

// Look implements image.Peers.
func (d *Distributor) Look(ctx context.Context, name string, layers []digest.Digest) image.PeerImages {
	if d.depot.Load() == nil {
		return image.PeerImages{}
	}
	var nodes []cluster.ID
	for _, m := range d.members() {
		if m.Node != d.self && m.Client && m.State == cluster.MemberAlive && !m.Restarting {
			nodes = append(nodes, m.Node)
		}
	}
	rand.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	query, err := json.Marshal(imageQuery{name, layers})
	if err != nil {
		return image.PeerImages{}
	}
	timeoutCtx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	var mu sync.Mutex // guards the results below
	var sight image.PeerImages
	holders, slow := map[digest.Digest][]cluster.ID{}, map[cluster.ID]int{}
	var wg sync.WaitGroup
	for _, node := range nodes[:min(len(nodes), maxPeersQueried)] {
		wg.Go(func() {
			resp, err := d.queryPeer(timeoutCtx, node, query)
			if err != nil { // the node may run an older version
				return
			}
			mu.Lock()
			defer mu.Unlock()
			if resp.Image != nil && sight.Image == nil && resp.Image.Matches(name) {
				sight.Image = resp.Image
			}
			if resp.Slow {
				slow[node] = 1
			}
			for i, has := range resp.Has[:min(len(resp.Has), len(layers))] {
				if has {
					holders[layers[i]] = append(holders[layers[i]], node)
				}
			}
		})
	}
	wg.Wait()
	for layer, nodes := range holders {
		lists.SortStable(nodes, func(a, b cluster.ID) int { return slow[a] - slow[b] })
		if slow[nodes[0]] > 0 {
			sight.Costly = append(sight.Costly, layer)
		} else {
			sight.Ready = true
		}
	}
	if len(holders) > 0 {
		sight.Open = func(ctx context.Context, layer digest.Digest) (io.ReadCloser, error) {
			return d.openLayer(ctx, holders[layer], layer)
		}
	}
	return sight
}

func (d *Distributor) queryPeer(ctx context.Context, node cluster.ID, query []byte) (result imageQueryResult, err error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, link.URL(node)+sharedImagesPath, bytes.NewReader(query))
	if err != nil {
		return result, err
	}
	resp, err := d.http.Do(request)
	if err != nil {
		return result, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return result, fmt.Errorf("node %s returned %s", node, resp.Status)
	}
	return result, json.NewDecoder(io.LimitReader(resp.Body, 4*api.MaxBody)).Decode(&result)
}

// openLayer opens a layer on the first of the nodes that provides it.
func (d *Distributor) openLayer(ctx context.Context, nodes []cluster.ID, layer digest.Digest) (io.ReadCloser, error) {
	err := fmt.Errorf("layer %s: no other node has it: %w", layer, fs.ErrNotExist)
	for _, node := range slices.Clone(nodes) {
		body, getErr := d.openOnPeer(ctx, node, sharedLayerPath, url.Values{"digest": {layer.String()}})
		if getErr == nil {
			return body, nil
		}
		err = errors.Join(err, getErr)
	}
	return nil, err
}
