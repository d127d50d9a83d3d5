// This file frees the disk space of unused images: when the disk is nearly full, and for
// `cluster image prune`.

package imagedist

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver/image"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

// BuildCache is what builds keep on the node. It never removes what a running build uses.
type BuildCache interface {
	// CacheUsage returns its bytes, without the base images.
	CacheUsage(ctx context.Context) int64
	// ShrinkCache removes the least recently used entries, until need more bytes fit on the disk.
	ShrinkCache(ctx context.Context, need int64)
	// PruneCache removes the entries that the build of no stored image used, or all entries.
	PruneCache(ctx context.Context, all bool) (freed int64, err error)
	// BaseImages returns the store of base images, or nil if the node has never built.
	BaseImages() *image.Store
}

var _ image.SpaceReclaimer = (*Distributor)(nil)

// SetBuildCache must be called before Open, if the node has a build driver.
func (d *Distributor) SetBuildCache(cache BuildCache) { d.buildCache = cache }

// unpackedStores returns the image stores of the built-in runtime and of builds, if they exist.
func (d *Distributor) unpackedStores() (all []*image.Store) {
	if source := d.layerSource.Load(); source != nil {
		if store, ok := (*source).(*image.Store); ok {
			all = append(all, store)
		}
	}
	if d.buildCache != nil && d.buildCache.BaseImages() != nil {
		all = append(all, d.buildCache.BaseImages())
	}
	return all
}

// diskSpace is the size and the free space of a file system, in bytes. It is zero if unknown.
type diskSpace struct{ total, free int64 }

func (d *Distributor) diskSpace() diskSpace {
	var s unix.Statfs_t
	if unix.Statfs(d.dir, &s) != nil {
		return diskSpace{}
	}
	return diskSpace{int64(s.Blocks) * int64(s.Bsize), int64(s.Bavail) * int64(s.Bsize)}
}

// isLow reports whether unreferenced blobs must go before need more bytes are written. Otherwise
// they stay for a day, in case their image is pushed again or a snapshot is restored.
func (s diskSpace) isLow(need int64) bool { return s.total > 0 && s.free-need < min(s.total/4, 20<<30) }

// isNearlyFull reports whether the build cache and unused unpacked images must go too.
func (s diskSpace) isNearlyFull(need int64) bool {
	return s.total > 0 && s.free-need < min(s.total/10, 5<<30)
}

// reclaimInterval is the time between checks of the disk while nothing is built or pulled.
const reclaimInterval = 10 * time.Second

// ReclaimSpace implements image.SpaceReclaimer. It starts with the data that is least useful.
func (d *Distributor) ReclaimSpace(ctx context.Context, need int64) {
	if d.depot.Load() == nil || !d.diskSpace().isLow(need) {
		return
	}
	unlock, err := d.reclaiming.Acquire(ctx, "")
	if err != nil {
		return
	}
	defer unlock()
	// Writers call this constantly, and other data may keep the disk low. So the next attempt waits
	// until a quarter of the remaining space is used up.
	if time.Since(d.reclaimedAt) < reclaimInterval && d.diskSpace().free-need > d.freeAfterReclaim/4*3 {
		return
	}
	if _, unreferenced := d.depot.Load().Usage(); unreferenced > 0 {
		_, err = d.pruneBlobs(ctx)
	}
	pruneUnpacked := func(all bool) {
		for _, store := range d.unpackedStores() {
			if d.diskSpace().isNearlyFull(need) {
				_, pruneErr := store.Prune(all)
				err = errors.Join(err, pruneErr)
			}
		}
	}
	pruneUnpacked(false)
	if d.buildCache != nil && d.diskSpace().isNearlyFull(need) {
		d.buildCache.ShrinkCache(ctx, need)
	}
	pruneUnpacked(true)
	d.reclaimedAt, d.freeAfterReclaim = time.Now(), d.diskSpace().free
	if err != nil && ctx.Err() == nil && cluster.CodeOf(err) != cluster.CodeUnavailable { // lost servers are logged elsewhere
		d.log.Warn("disk space is low, and unused image data cannot be removed", "err", err)
	}
}

// reclaimPeriodically makes room for other writers, such as Docker Engine, until ctx is done.
func (d *Distributor) reclaimPeriodically(ctx context.Context) {
	for timeutil.Sleep(ctx, reclaimInterval); ctx.Err() == nil; timeutil.Sleep(ctx, reclaimInterval) {
		d.ReclaimSpace(ctx, 0)
	}
}

func (d *Distributor) pruneBlobs(ctx context.Context) (freed int64, err error) {
	ctx, cancel := context.WithTimeout(ctx, serverTimeout)
	defer cancel()
	return d.depot.Load().Prune(func() ([]cluster.PushedImage, error) {
		resp, err := d.client.OwnImages(ctx, d.self, api.Query{})
		if err != nil {
			return nil, cluster.Errorf(cluster.CodeUnavailable, "query the servers for the images in use: %w", err)
		}
		return resp.Images, nil
	})
}

// servePrune serves api.ImagePrune.
func (d *Distributor) servePrune(request *http.Request, _ *image.BlobStore) (any, error) {
	all, err := strconv.ParseBool(cmp.Or(request.URL.Query().Get("all"), "false"))
	if err != nil {
		return nil, cluster.Errorf(cluster.CodeInvalid, "prune images: ?all must be true or false")
	}
	var response api.ImagePruneResponse
	add := func(freed int64, pruneErr error) {
		response.Reclaimed, err = response.Reclaimed+freed, errors.Join(err, pruneErr)
	}
	add(d.pruneBlobs(request.Context()))
	if d.buildCache != nil { // after the blobs, which show the images that still exist
		add(d.buildCache.PruneCache(request.Context(), all))
	}
	for _, store := range d.unpackedStores() {
		add(store.Prune(all))
	}
	return response, err
}

// serveUsage serves api.ImageUsageRead.
func (d *Distributor) serveUsage(request *http.Request, depot *image.BlobStore) (any, error) {
	total, unreferenced := depot.Usage()
	usage := api.ImageUsage{Stored: total - unreferenced, Unreferenced: unreferenced, DiskFree: d.diskSpace().free}
	for _, store := range d.unpackedStores() {
		usage.Unpacked += store.Usage()
	}
	if d.buildCache != nil {
		usage.BuildCache = d.buildCache.CacheUsage(request.Context())
	}
	return usage, nil
}
