// This file stores, serves and replicates pushed images.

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
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/web"
)

// Distributor stores the pushed images that the servers assign to this node, serves them to
// authorized nodes, and fetches images for the local drivers. Drivers are created before the node
// knows its peers, so they get the zero value, which finds no images until Open is called.
type Distributor struct {
	depot       atomic.Pointer[image.BlobStore] // nil before Open
	layerSource atomic.Pointer[LayerSource]     // nil if no registry images are shared
	resolver    atomic.Pointer[Resolver]        // nil if the node has no container runtime
	updates     image.UpdateChecker
	logins      *image.Logins // nil before OpenLogins

	self       cluster.ID
	members    func() []cluster.Member
	client     *api.Client
	http       *http.Client
	log        *slog.Logger
	dir        string
	buildCache BuildCache // nil if the node has no build driver

	reclaiming       image.Locks // its only lock guards the next two fields
	reclaimedAt      time.Time
	freeAfterReclaim int64

	mu     sync.Mutex // guards grants
	grants map[imageGrant]time.Time
}

// imageGrant is a node's permission to read the images of a namespace.
type imageGrant struct {
	node      cluster.ID
	namespace string
}

// grantTTL is how long a permission from the servers is cached.
const grantTTL = time.Minute

var _ image.Peers = (*Distributor)(nil)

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
func (d *Distributor) Open(c Config) error {
	depot, err := image.OpenBlobStore(c.Dir)
	if err != nil {
		return err
	}
	d.members, d.dir = c.Members, c.Dir
	d.self, d.client, d.log, d.grants = c.Self, c.API, c.Logger, map[imageGrant]time.Time{}
	d.http = &http.Client{Transport: c.Transport}
	d.depot.Store(depot)
	return nil
}

// Blobs returns the node's store of pushed images, or nil before Open.
func (d *Distributor) Blobs() *image.BlobStore { return d.depot.Load() }

// blobPath is the route at which nodes download image blobs from each other. Its parameters are
// namespace, digest and from, the offset in the compressed blob.
const blobPath = "/v1/internal/image-part"

// RegisterPeer adds the routes that other nodes call on the RPC port.
func (d *Distributor) RegisterPeer(mux *http.ServeMux) {
	mux.HandleFunc(blobPath, d.serveBlob)
	mux.HandleFunc(sharedImagesPath, d.serveShared)
	mux.HandleFunc(sharedLayerPath, d.serveSharedLayer)
}

// Register adds the routes that servers call, for users or for themselves.
func (d *Distributor) Register(mux *http.ServeMux) {
	handle := func(serve func(*http.Request, *image.BlobStore) (any, error)) http.HandlerFunc {
		return func(w http.ResponseWriter, request *http.Request) {
			depot := d.depot.Load()
			if depot == nil {
				web.WriteError(w, cluster.Errorf(cluster.CodeRejected, "this node does not store images"))
				return
			}
			value, err := serve(request, depot)
			if err != nil {
				web.WriteError(w, err)
				return
			}
			w.Header().Set("Content-Type", "application/json")
			json.NewEncoder(w).Encode(value) // fails only if the caller has disconnected
		}
	}
	mux.HandleFunc("GET "+api.ImagePartRead.Path, d.exportBlob)
	mux.HandleFunc("GET "+api.ImageResolve.Path, d.serveResolve)
	mux.HandleFunc(api.NodeImageCheck.Method+" "+api.NodeImageCheck.Path, d.serveUpdateCheck)
	mux.HandleFunc(api.NodeRegistryCheck.Method+" "+api.NodeRegistryCheck.Path, d.serveRegistryCheck)
	mux.HandleFunc("GET "+api.ImageUsageRead.Path, handle(d.serveUsage))
	mux.HandleFunc("PUT "+api.ImagePrune.Path, handle(d.servePrune))
	mux.HandleFunc("PUT "+api.NodeImageParts.Path, handle(func(request *http.Request, depot *image.BlobStore) (any, error) {
		var req cluster.PushedImage
		if err := json.NewDecoder(io.LimitReader(request.Body, api.MaxBody)).Decode(&req); err != nil {
			return nil, cluster.Errorf(cluster.CodeInvalid, "read image: %w", err)
		}
		depot.Lease(req.Namespace, req.Parts...).ReleaseOnRegistration(req.ID)
		have := make([]int64, len(req.Parts))
		for i, part := range req.Parts {
			have[i] = depot.Has(req.Namespace, part)
		}
		return have, nil
	}))
	mux.HandleFunc("PUT "+api.ImagePartWrite.Path, handle(func(request *http.Request, depot *image.BlobStore) (any, error) {
		query := request.URL.Query()
		from, err := strconv.ParseInt(query.Get("from"), 10, 64)
		size, err2 := strconv.ParseInt(query.Get("size"), 10, 64)
		if err := errors.Join(err, err2); err != nil || from < 0 || size <= 0 || size > cluster.MaxImageSize {
			return nil, cluster.Errorf(cluster.CodeInvalid, "append to image blob: ?from and ?size must be numbers of bytes")
		}
		chunk, err := io.ReadAll(io.LimitReader(request.Body, 2*api.MaxImagePiece+1))
		if err != nil {
			return nil, cluster.Errorf(cluster.CodeInvalid, "read image blob: %w", err)
		}
		if len(chunk) > 2*api.MaxImagePiece {
			return nil, cluster.Errorf(cluster.CodeTooLarge, "read image blob: the chunk exceeds the limit of %d MB", api.MaxImagePiece>>20)
		}
		namespace := query.Get("namespace")
		switch namespace {
		case "":
			namespace = cluster.DefaultNamespace
		case cluster.AllNamespaces:
			return nil, cluster.Errorf(cluster.CodeInvalid, "append to image blob: a single namespace is required")
		}
		d.ReclaimSpace(request.Context(), int64(len(chunk)))
		return depot.Add(request.Context(), namespace, cluster.ImagePart{Digest: request.PathValue("part"), Size: size}, from, chunk)
	}))
}

// serveBlob sends an image blob to another node, if the servers authorize that node.
func (d *Distributor) serveBlob(w http.ResponseWriter, request *http.Request) {
	query, depot := request.URL.Query(), d.depot.Load()
	peer, _ := peers.Caller(request)
	namespace := query.Get("namespace")
	if depot == nil {
		web.WriteError(w, cluster.Errorf(cluster.CodeNotFound, "this node does not store images"))
		return
	}
	if err := d.authorize(request.Context(), peer, namespace); err != nil {
		web.WriteError(w, err)
		return
	}
	defer depot.LeaseForReading(namespace, query.Get("digest")).Release()
	file, err := depot.OpenVerified(namespace, query.Get("digest"))
	if err != nil {
		web.WriteError(w, cluster.Errorf(cluster.CodeNotFound, "this node does not have the blob"))
		return
	}
	defer file.Close()
	from, err := strconv.ParseInt(query.Get("from"), 10, 64)
	info, err2 := file.Stat()
	if err == nil && err2 == nil {
		_, err = file.Seek(from, io.SeekStart)
	}
	if err := errors.Join(err, err2); err != nil || from > info.Size() {
		web.WriteError(w, cluster.Errorf(cluster.CodeInvalid, "read image blob from byte %d: %v", from, err))
		return
	}
	http.NewResponseController(w).SetWriteDeadline(time.Time{})
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("Content-Length", strconv.FormatInt(info.Size()-from, 10))
	io.Copy(w, file) // fails only if the caller has disconnected
}

// authorize returns an error unless the servers allow the node to read the namespace's images.
func (d *Distributor) authorize(ctx context.Context, node cluster.ID, namespace string) error {
	key := imageGrant{node, namespace}
	d.mu.Lock()
	granted := time.Since(d.grants[key]) < grantTTL
	d.mu.Unlock()
	if granted {
		return nil
	}
	allowed, err := d.client.MayHaveImages(ctx, d.self, node, namespace)
	if err != nil {
		return cluster.Errorf(cluster.CodeUnavailable, "check whether node %s may read images of namespace %q: %w", node, namespace, err)
	}
	if !allowed {
		return cluster.Errorf(cluster.CodeForbidden, "Permission denied: no allocation of namespace %.128q runs on node %s", namespace, node)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.grants) > 1000 {
		clear(d.grants)
	}
	d.grants[key] = time.Now()
	return nil
}

// serverTimeout limits how long a starting task waits for the servers to resolve its image.
const serverTimeout = 3 * time.Second

// Pushed implements image.Peers.
func (d *Distributor) Pushed(ctx context.Context, namespace, name string) (*cluster.PushedImage, error) {
	if d.depot.Load() == nil {
		return nil, nil
	}
	timeoutCtx, cancel := context.WithTimeout(ctx, serverTimeout)
	defer cancel()
	found, err := d.client.ImageFor(timeoutCtx, d.self, namespace, name)
	if err != nil && timeoutCtx.Err() != nil && ctx.Err() == nil {
		return nil, cluster.Errorf(cluster.CodeUnavailable, "no server responded within %v", serverTimeout)
	}
	if cluster.CodeOf(err) == cluster.CodeNotFound { // older servers do not have the route
		return nil, nil
	}
	return found, err
}

// Alike implements image.Peers. It returns nil if the servers are unreachable or too old.
func (d *Distributor) Alike(ctx context.Context, namespace, name string) []string {
	if d.depot.Load() == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, serverTimeout)
	defer cancel()
	names, err := d.client.ImagesLike(ctx, d.self, namespace, name)
	if err != nil {
		return nil
	}
	return names
}

// Part implements image.Peers. It reads from the local store if possible, and otherwise from
// the nodes that hold the image, resuming on the next one after a failure.
func (d *Distributor) Part(ctx context.Context, img *cluster.PushedImage, part cluster.ImagePart) (io.ReadCloser, error) {
	if file, err := d.depot.Load().OpenVerified(img.Namespace, part.Digest); err == nil {
		return leasedBlob{file, d.depot.Load().LeaseForReading(img.Namespace, part.Digest)}, nil
	}
	r := &blobReader{ctx: ctx, distributor: d, image: img, part: part}
	for _, h := range img.Holders {
		if h.Whole && h.NodeID != d.self {
			r.remaining = append(r.remaining, h.NodeID)
		}
	}
	rand.Shuffle(len(r.remaining), func(i, j int) { r.remaining[i], r.remaining[j] = r.remaining[j], r.remaining[i] })
	return r, r.failOver(errors.New("no node has it: push it again"))
}

// leasedBlob releases its lease on Close.
type leasedBlob struct {
	io.ReadCloser
	lease *image.Lease
}

func (b leasedBlob) Close() error {
	b.lease.Release()
	return b.ReadCloser.Close()
}

// gcInterval is the time between garbage collections.
const gcInterval = time.Hour

// replicationBackoff is the delay after replication fails.
var replicationBackoff = timeutil.Backoff{Min: 5 * time.Second, Max: 5 * time.Minute}

// Run replicates the images that the servers assign to this node, until ctx is done.
func (d *Distributor) Run(ctx context.Context) {
	var reclaimer sync.WaitGroup
	defer reclaimer.Wait()
	reclaimer.Go(func() { d.reclaimPeriodically(ctx) })
	var epoch, index uint64
	var lastGC time.Time
	wait, backoff := replicationBackoff.Max, replicationBackoff.Min
	for ctx.Err() == nil {
		resp, err := d.client.OwnImages(ctx, d.self, api.Query{Index: index, Wait: wait, Params: url.Values{"epoch": {strconv.FormatUint(epoch, 10)}}})
		if err != nil {
			if cluster.CodeOf(err) != cluster.CodeNotFound { // older servers do not have the route
				d.log.Debug("cannot fetch the list of pushed images from the servers", "err", err)
			}
			timeutil.Sleep(ctx, replicationBackoff.Min)
			continue
		}
		epoch, index = resp.Epoch, resp.Index
		d.depot.Load().SetRegistered(resp.Images)
		complete := true
		for i := range resp.Images {
			if err := d.replicate(ctx, &resp.Images[i]); err != nil && ctx.Err() == nil {
				d.log.Warn("cannot store a pushed image; retrying", "image", resp.Images[i].Name, "err", err)
				complete = false
			}
		}
		wait, backoff = backoff, replicationBackoff.Next(backoff)
		if complete {
			wait, backoff = replicationBackoff.Max, replicationBackoff.Min
		}
		if time.Since(lastGC) > gcInterval { // even after a failure, which may be due to a full disk
			lastGC = time.Now()
			if err := d.collectGarbage(resp.Images); err != nil {
				d.log.Warn("cannot garbage collect unused pushed images", "err", err)
			}
		}
	}
}

// replicate downloads the missing blobs of an image and reports the result to the servers.
func (d *Distributor) replicate(ctx context.Context, img *cluster.PushedImage) error {
	depot := d.depot.Load()
	defer depot.Lease(img.Namespace, img.Parts...).Release() // a running prune may not know the image yet
	for _, part := range img.Parts {
		if depot.Has(img.Namespace, part) == part.Size {
			continue
		}
		from, err := d.Part(ctx, img, part)
		if err != nil {
			return errors.Join(err, d.reportHolding(ctx, img, false))
		}
		d.ReclaimSpace(ctx, part.Size)
		err = depot.Take(ctx, img.Namespace, part, from)
		if err = errors.Join(err, from.Close()); err != nil {
			return err
		}
	}
	return d.reportHolding(ctx, img, true)
}

// reportHolding tells the servers whether this node has the whole image, unless they already know.
func (d *Distributor) reportHolding(ctx context.Context, img *cluster.PushedImage, whole bool) error {
	if slices.Contains(img.Holders, cluster.ImageHolder{NodeID: d.self, Whole: whole}) {
		return nil
	}
	return d.client.NoteImage(ctx, d.self, api.SelfImageRequest{Namespace: img.Namespace, Name: img.Name, ID: img.ID, Whole: whole})
}

func (d *Distributor) collectGarbage(images []cluster.PushedImage) error {
	wanted := map[string]bool{}
	for _, img := range images {
		for _, part := range img.Parts {
			wanted[img.Namespace+"/"+part.Digest] = true
		}
	}
	return d.depot.Load().Clean(time.Now(), func(namespace, digest string) bool { return wanted[namespace+"/"+digest] })
}
