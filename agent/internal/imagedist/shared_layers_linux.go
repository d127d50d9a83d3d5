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
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/web"
)

// The paths where a node asks another what that has of registries' images, and for a layer: ?digest.
const (
	sharedImagesPath = "/v1/internal/shared-images"
	sharedLayerPath  = "/v1/internal/shared-layer"
)

const (
	// mostLooked is how many nodes are asked for images, and lookPatience how long they are waited for.
	mostLooked   = 32
	lookPatience = 2 * time.Second
	// readPatience is how long a node that gets a layer may take to read on: its disk may be busy.
	readPatience = 5 * time.Minute
)

// LayerSource has images of registries that other nodes may have. How its methods behave [image.Store] says.
type LayerSource interface {
	Shares(name string, layers []digest.Digest) (*image.Shared, []bool)
	WriteLayer(ctx context.Context, layer digest.Digest, to io.Writer) error
}

// SetLayerSource makes the registry images in source available to other nodes.
func (p *Distributor) SetLayerSource(source LayerSource) { p.from.Store(&source) }

// lookedFor is what a node asks, and lookedAt what it hears.
type (
	lookedFor struct {
		Name   string
		Layers []digest.Digest
	}
	lookedAt struct {
		Image *image.Shared
		Has   []bool // each of the layers
		Slow  bool   `json:",omitempty"` // an engine has to write whole images for that: better ask others
	}
)

// serveShared tells another node what it may have from here.
func (p *Distributor) serveShared(w http.ResponseWriter, request *http.Request) {
	var asked lookedFor
	if err := json.NewDecoder(io.LimitReader(request.Body, api.MaxBody)).Decode(&asked); err != nil || len(asked.Layers) > 2*cluster.MaxImageParts {
		web.Refuse(w, cluster.Errorf(cluster.CodeInvalid, "read image query: %v", err))
		return
	}
	var answer lookedAt
	if from := p.from.Load(); from != nil {
		answer.Image, answer.Has = (*from).Shares(asked.Name, asked.Layers)
		_, answer.Slow = (*from).(*image.Exports)
	}
	json.NewEncoder(w).Encode(answer) // the caller has gone if this fails
}

// serveSharedLayer gives another node a layer. What is wrong after its beginning breaks the answer off.
func (p *Distributor) serveSharedLayer(w http.ResponseWriter, request *http.Request) {
	layer := digest.Digest(request.URL.Query().Get("digest"))
	from := p.from.Load()
	if from == nil || layer.Validate() != nil {
		web.Refuse(w, cluster.Errorf(cluster.CodeNotFound, "this node does not have the layer"))
		return
	}
	defer http.NewResponseController(w).SetWriteDeadline(time.Time{}) // the connection goes on
	sent := &opening{ResponseWriter: w}
	err := (*from).WriteLayer(request.Context(), layer, sent)
	switch {
	case err == nil:
	case !sent.any:
		web.Refuse(w, cluster.Errorf(cluster.CodeNotFound, "this node does not have the layer: %w", err))
	default:
		panic(http.ErrAbortHandler)
	}
}

// opening knows whether an answer has begun.
type opening struct {
	http.ResponseWriter
	any bool
}

func (b *opening) Write(text []byte) (int, error) {
	b.any = true
	http.NewResponseController(b.ResponseWriter).SetWriteDeadline(time.Now().Add(readPatience))
	return b.ResponseWriter.Write(text)
}

// Flush sends what was written.
func (b *opening) Flush() { http.NewResponseController(b.ResponseWriter).Flush() }

// Look implements image.Neighbours.
func (p *Distributor) Look(ctx context.Context, name string, layers []digest.Digest) image.Sight {
	if p.depot.Load() == nil {
		return image.Sight{}
	}
	var nodes []cluster.ID
	for _, m := range p.others() {
		if m.Node != p.self && m.Client && m.State == cluster.MemberAlive && !m.Restarting {
			nodes = append(nodes, m.Node)
		}
	}
	rand.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	question, err := json.Marshal(lookedFor{name, layers})
	if err != nil {
		return image.Sight{}
	}
	limited, cancel := context.WithTimeout(ctx, lookPatience)
	defer cancel()
	var mu sync.Mutex // guards what follows
	var sight image.Sight
	who, slow := map[digest.Digest][]cluster.ID{}, map[cluster.ID]int{}
	var asking sync.WaitGroup
	for _, node := range nodes[:min(len(nodes), mostLooked)] {
		asking.Go(func() {
			answer, err := p.look(limited, node, question)
			if err != nil { // it may be of an older version
				return
			}
			mu.Lock()
			defer mu.Unlock()
			if answer.Image != nil && sight.Image == nil && answer.Image.Suits(name) {
				sight.Image = answer.Image
			}
			if answer.Slow {
				slow[node] = 1
			}
			for i, has := range answer.Has[:min(len(answer.Has), len(layers))] {
				if has {
					who[layers[i]] = append(who[layers[i]], node)
				}
			}
		})
	}
	asking.Wait()
	for layer, nodes := range who {
		slices.SortStableFunc(nodes, func(a, b cluster.ID) int { return slow[a] - slow[b] })
		if slow[nodes[0]] > 0 {
			sight.Costly = append(sight.Costly, layer)
		} else {
			sight.Ready = true
		}
	}
	if len(who) > 0 {
		sight.Open = func(ctx context.Context, layer digest.Digest) (io.ReadCloser, error) {
			return p.layer(ctx, who[layer], layer)
		}
	}
	return sight
}

func (p *Distributor) look(ctx context.Context, node cluster.ID, question []byte) (answer lookedAt, err error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, link.URL(node)+sharedImagesPath, bytes.NewReader(question))
	if err != nil {
		return answer, err
	}
	got, err := p.http.Do(request)
	if err != nil {
		return answer, err
	}
	defer got.Body.Close()
	if got.StatusCode != http.StatusOK {
		return answer, fmt.Errorf("node %s returned %s", node, got.Status)
	}
	return answer, json.NewDecoder(io.LimitReader(got.Body, 4*api.MaxBody)).Decode(&answer)
}

// layer reads a layer from one of the nodes.
func (p *Distributor) layer(ctx context.Context, nodes []cluster.ID, layer digest.Digest) (io.ReadCloser, error) {
	err := fmt.Errorf("layer %s: no other node has it: %w", layer, fs.ErrNotExist)
	for _, node := range slices.Clone(nodes) {
		reader := &partReader{ctx: ctx, from: p}
		body, fault := reader.get(node, sharedLayerPath, url.Values{"digest": {layer.String()}})
		if fault == nil {
			reader.body = body
			return reader, nil
		}
		reader.Close()
		err = errors.Join(err, fault)
	}
	return nil, err
}
