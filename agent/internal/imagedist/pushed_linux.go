package imagedist

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cluster/cluster/agent/internal/peers"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver/image"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/web"
)

// Distributor is what a node does for images that people gave the cluster: it keeps those that the servers say, hands them to nodes that may have them, and
// finds others for its own drivers. Drivers are made before the node knows others, so they get it as soon as it exists, and ask once it is open.
type Distributor struct {
	depot atomic.Pointer[image.Depot] // nil before the node is open
	from  atomic.Pointer[LayerSource] // what other nodes may have of registries' images; nil: nothing

	self   cluster.ID
	others func() []cluster.Member
	client *api.Client // of this process
	http   *http.Client
	log    *slog.Logger

	mu      sync.Mutex // guards allowed
	allowed map[allowance]time.Time
}

// allowance is that a node may have the images of a namespace.
type allowance struct {
	node      cluster.ID
	namespace string
}

// allowedFor is how long such an answer of the servers holds.
const allowedFor = time.Minute

var _ image.Neighbours = (*Distributor)(nil)

// Config configures a [Distributor].
type Config struct {
	Dir       string // where pushed images are stored
	Self      cluster.ID
	Members   func() []cluster.Member
	API       *api.Client       // authenticated as this node
	Transport http.RoundTripper // connects to other nodes
	Logger    *slog.Logger
}

// Open opens the image store and connects p to the cluster.
func (p *Distributor) Open(c Config) error {
	depot, err := image.OpenDepot(c.Dir)
	if err != nil {
		return err
	}
	p.others = c.Members
	p.self, p.client, p.log, p.allowed = c.Self, c.API, c.Logger, map[allowance]time.Time{}
	p.http = &http.Client{Transport: c.Transport}
	p.depot.Store(depot)
	return nil
}

// imagePartPath is where a node asks another for a part: ?namespace, ?digest, and ?from, the byte of the packed part to begin at.
const imagePartPath = "/v1/internal/image-part"

// RegisterPeer adds the routes that other nodes call on the RPC port.
func (p *Distributor) RegisterPeer(mux *http.ServeMux) {
	mux.HandleFunc(imagePartPath, p.servePart)
	mux.HandleFunc(sharedImagesPath, p.serveShared)
	mux.HandleFunc(sharedLayerPath, p.serveSharedLayer)
}

// Register adds the routes by which servers and people reach this node.
func (p *Distributor) Register(mux *http.ServeMux) {
	answer := func(serve func(*http.Request, *image.Depot) (any, error)) http.HandlerFunc {
		return func(w http.ResponseWriter, request *http.Request) {
			depot := p.depot.Load()
			if depot == nil {
				web.Refuse(w, cluster.Errorf(cluster.CodeRejected, "this node does not store images"))
				return
			}
			value, err := serve(request, depot)
			if err != nil {
				web.Refuse(w, err)
				return
			}
			w.Header().Set("Content-Type", "application/json")
			json.NewEncoder(w).Encode(value) // the caller has gone if this fails
		}
	}
	mux.HandleFunc("GET "+api.ImagePartRead.Path, p.exportPart)
	mux.HandleFunc("PUT "+api.NodeImageParts.Path, answer(func(request *http.Request, depot *image.Depot) (any, error) {
		var asked cluster.PushedImage
		if err := json.NewDecoder(io.LimitReader(request.Body, api.MaxBody)).Decode(&asked); err != nil {
			return nil, cluster.Errorf(cluster.CodeInvalid, "read image: %w", err)
		}
		have := make([]int64, len(asked.Parts))
		for i, part := range asked.Parts {
			have[i] = depot.Has(asked.Namespace, part)
		}
		return have, nil
	}))
	mux.HandleFunc("PUT "+api.ImagePartWrite.Path, answer(func(request *http.Request, depot *image.Depot) (any, error) {
		query := request.URL.Query()
		from, err := strconv.ParseInt(query.Get("from"), 10, 64)
		size, err2 := strconv.ParseInt(query.Get("size"), 10, 64)
		if err := errors.Join(err, err2); err != nil || from < 0 || size <= 0 || size > cluster.MaxImageSize {
			return nil, cluster.Errorf(cluster.CodeInvalid, "append to image blob: ?from and ?size must be numbers of bytes")
		}
		piece, err := io.ReadAll(io.LimitReader(request.Body, 2*api.MaxImagePiece+1))
		if err != nil {
			return nil, cluster.Errorf(cluster.CodeInvalid, "read image blob: %w", err)
		}
		if len(piece) > 2*api.MaxImagePiece {
			return nil, cluster.Errorf(cluster.CodeTooLarge, "read image blob: the chunk exceeds the limit of %d MB", api.MaxImagePiece>>20)
		}
		namespace := query.Get("namespace")
		switch namespace {
		case "":
			namespace = cluster.DefaultNamespace
		case cluster.AllNamespaces:
			return nil, cluster.Errorf(cluster.CodeInvalid, "append to image blob: a single namespace is required")
		}
		return depot.Add(request.Context(), namespace, cluster.ImagePart{Digest: request.PathValue("part"), Size: size}, from, piece)
	}))
}

// servePart gives another node a part of an image, if the servers say that it may have that.
func (p *Distributor) servePart(w http.ResponseWriter, request *http.Request) {
	query, depot := request.URL.Query(), p.depot.Load()
	peer, _ := peers.Caller(request)
	namespace := query.Get("namespace")
	if depot == nil {
		web.Refuse(w, cluster.Errorf(cluster.CodeNotFound, "this node does not store images"))
		return
	}
	if err := p.mayHave(request.Context(), peer, namespace); err != nil {
		web.Refuse(w, err)
		return
	}
	file, err := depot.Open(namespace, query.Get("digest"))
	if err != nil {
		web.Refuse(w, cluster.Errorf(cluster.CodeNotFound, "this node does not have the blob"))
		return
	}
	defer file.Close()
	from, err := strconv.ParseInt(query.Get("from"), 10, 64)
	about, err2 := file.Stat()
	if err == nil && err2 == nil {
		_, err = file.Seek(from, io.SeekStart)
	}
	if err := errors.Join(err, err2); err != nil || from > about.Size() {
		web.Refuse(w, cluster.Errorf(cluster.CodeInvalid, "read image blob from byte %d: %v", from, err))
		return
	}
	http.NewResponseController(w).SetWriteDeadline(time.Time{})
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("Content-Length", strconv.FormatInt(about.Size()-from, 10))
	io.Copy(w, file) // the caller has gone if this fails
}

// mayHave refuses a node to which the servers do not give what belongs to the namespace.
func (p *Distributor) mayHave(ctx context.Context, node cluster.ID, namespace string) error {
	key := allowance{node, namespace}
	p.mu.Lock()
	known := time.Since(p.allowed[key]) < allowedFor
	p.mu.Unlock()
	if known {
		return nil
	}
	may, err := p.client.MayHaveImages(ctx, p.self, node, namespace)
	if err != nil {
		return cluster.Errorf(cluster.CodeUnavailable, "check whether node %s may read images of namespace %q: %w", node, namespace, err)
	}
	if !may {
		return cluster.Errorf(cluster.CodeForbidden, "Permission denied: no allocation of namespace %.128q runs on node %s", namespace, node)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.allowed) > 1000 {
		clear(p.allowed)
	}
	p.allowed[key] = time.Now()
	return nil
}

// pushedTimeout is how long a task's start waits for servers that say what its image is.
const pushedTimeout = 3 * time.Second

// Pushed implements image.Neighbours.
func (p *Distributor) Pushed(ctx context.Context, namespace, name string) (*cluster.PushedImage, error) {
	if p.depot.Load() == nil {
		return nil, nil
	}
	limited, cancel := context.WithTimeout(ctx, pushedTimeout)
	defer cancel()
	found, err := p.client.ImageFor(limited, p.self, namespace, name)
	if err != nil && limited.Err() != nil && ctx.Err() == nil {
		return nil, cluster.Errorf(cluster.CodeUnavailable, "no server responded within %v", pushedTimeout)
	}
	if cluster.CodeOf(err) == cluster.CodeNotFound { // servers of an older version have none
		return nil, nil
	}
	return found, err
}

// Alike implements image.Neighbours. Without servers, and with such of an older version, there are none.
func (p *Distributor) Alike(ctx context.Context, namespace, name string) []string {
	if p.depot.Load() == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, pushedTimeout)
	defer cancel()
	names, err := p.client.ImagesLike(ctx, p.self, namespace, name)
	if err != nil {
		return nil
	}
	return names
}

// Part implements image.Neighbours: from this node's own disk, else from who keeps the image, going on at the next where one breaks off.
func (p *Distributor) Part(ctx context.Context, of *cluster.PushedImage, part cluster.ImagePart) (io.ReadCloser, error) {
	if file, err := p.depot.Load().Open(of.Namespace, part.Digest); err == nil {
		return file, nil
	}
	r := &partReader{ctx: ctx, from: p, of: of, part: part}
	for _, h := range of.Holders {
		if h.Whole && h.NodeID != p.self {
			r.left = append(r.left, h.NodeID)
		}
	}
	rand.Shuffle(len(r.left), func(i, j int) { r.left[i], r.left[j] = r.left[j], r.left[i] })
	return r, r.next(errors.New("no node has it: push it again"))
}

const (
	// keepRest is before the first new try to have images that could not be had; each after that waits twice as long, up to keepRestMost.
	keepRest     = 5 * time.Second
	keepRestMost = 5 * time.Minute
	// cleanInterval is between two looks for what may go.
	cleanInterval = time.Hour
)

// Run keeps what the servers say, until ctx ends.
func (p *Distributor) Run(ctx context.Context) {
	var epoch, index uint64
	var cleaned time.Time
	wait, again := keepRestMost, keepRest
	for ctx.Err() == nil {
		answer, err := p.client.OwnImages(ctx, p.self, api.Query{Index: index, Wait: wait, Params: url.Values{"epoch": {strconv.FormatUint(epoch, 10)}}})
		if err != nil {
			if cluster.CodeOf(err) != cluster.CodeNotFound { // as servers of an older version say
				p.log.Debug("cannot fetch the list of pushed images from the servers", "err", err)
			}
			rest(ctx, keepRest)
			continue
		}
		epoch, index = answer.Epoch, answer.Index
		all := true
		for i := range answer.Images {
			if err := p.keep(ctx, &answer.Images[i]); err != nil && ctx.Err() == nil {
				p.log.Warn("cannot store a pushed image; retrying", "image", answer.Images[i].Name, "err", err)
				all = false
			}
		}
		if wait = again; all {
			wait, again = keepRestMost, keepRest
		} else {
			again = min(2*again, keepRestMost)
		}
		if time.Since(cleaned) > cleanInterval { // also if something is missing: there may be no room for it
			cleaned = time.Now()
			if err := p.clean(answer.Images); err != nil {
				p.log.Warn("cannot garbage collect unused pushed images", "err", err)
			}
		}
	}
}

func rest(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}

// keep has all parts of an image here, and tells the servers.
func (p *Distributor) keep(ctx context.Context, of *cluster.PushedImage) error {
	depot := p.depot.Load()
	for _, part := range of.Parts {
		if depot.Has(of.Namespace, part) == part.Size {
			continue
		}
		from, err := p.Part(ctx, of, part)
		if err != nil {
			return errors.Join(err, p.note(ctx, of, false))
		}
		err = depot.Take(ctx, of.Namespace, part, from)
		if err = errors.Join(err, from.Close()); err != nil {
			return err
		}
	}
	return p.note(ctx, of, true)
}

// note tells the servers what this node has of an image, if they think otherwise.
func (p *Distributor) note(ctx context.Context, of *cluster.PushedImage, whole bool) error {
	if slices.Contains(of.Holders, cluster.ImageHolder{NodeID: p.self, Whole: whole}) {
		return nil
	}
	return p.client.NoteImage(ctx, p.self, api.SelfImageRequest{Namespace: of.Namespace, Name: of.Name, ID: of.ID, Whole: whole})
}

func (p *Distributor) clean(kept []cluster.PushedImage) error {
	wanted := map[string]bool{}
	for _, one := range kept {
		for _, part := range one.Parts {
			wanted[one.Namespace+"/"+part.Digest] = true
		}
	}
	return p.depot.Load().Clean(time.Now(), func(namespace, digest string) bool { return wanted[namespace+"/"+digest] })
}
