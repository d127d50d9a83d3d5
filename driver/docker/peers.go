// This file pulls image layers from other nodes (peers) instead of the registry.

package docker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/client"

	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/image"
)

// peerDomain prefixes the engine's names for images that tasks reference by digest and that came
// from peers. An archive can assign only tags.
const peerDomain = "taken.cluster.internal/"

// localNames returns the names under which the engine may have an image. The last one can be used
// in an archive.
func localNames(ref reference.Named) []reference.Named {
	all := []reference.Named{ref}
	if digested, ok := ref.(reference.Digested); ok {
		if own, err := image.Parse(peerDomain + reference.Path(ref) + ":" + digested.Digest().Encoded()); err == nil {
			all = append(all, own)
		}
	}
	return all
}

// findImage returns an image's name and ID in the engine. The ID is "" if the engine does not have
// it.
func (d *Driver) findImage(ctx context.Context, ref reference.Named) (localRef reference.Named, id string, err error) {
	if localRef, id, err = d.findByName(ctx, ref); err != nil || id != "" {
		return localRef, id, err
	}
	return d.findPinned(ctx, ref)
}

// findByName is findImage for only the localNames of ref.
func (d *Driver) findByName(ctx context.Context, ref reference.Named) (localRef reference.Named, id string, err error) {
	for _, localRef := range localNames(ref) {
		release, err := d.locks.Acquire(ctx, imageLockPrefix+localRef.String())
		if err != nil {
			return localRef, "", err
		}
		id, err := d.imageID(ctx, localRef)
		d.pulled.markUsed(id, time.Now())
		release()
		if err != nil || id != "" {
			return localRef, id, err
		}
	}
	return ref, "", nil
}

const (
	// resolveTimeout limits how long the agent tries to resolve a manifest before it lets the
	// engine pull.
	resolveTimeout = 10 * time.Second
	// unreachableTTL is how long the agent skips a registry that only the engine can reach, for
	// example through a proxy.
	unreachableTTL = time.Hour
)

// progressLocating is reported after each step before layers arrive, to reset the pull's idle
// timeout.
const progressLocating = "locating layers"

// fetchImage gets an image from peers if they have layers and it needs no credentials, and
// otherwise lets the engine pull. If the registry is unavailable and strict is false, it accepts
// the image that a peer has under that name.
func (d *Driver) fetchImage(ctx context.Context, ref reference.Named, auth string, strict bool, progress func(string)) error {
	if auth != "" || d.peerPuller == nil {
		return d.engine.pullImage(ctx, ref, auth, progress)
	}
	info, err := d.engineInfo(ctx)
	if err != nil {
		return err
	}
	start := time.Now()
	found, outage := d.resolveImage(ctx, registriesFor(reference.Domain(ref), info.Info.RegistryConfig), ref)
	progress(progressLocating)
	if found != nil {
		defer found.Close()
		loaded, err := d.pullFromPeers(ctx, ref, found, info, progress)
		if loaded && err == nil {
			return nil
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err != nil {
			d.log.Info("cannot get the image from other nodes; Docker Engine pulls it instead", "image", ref.String(), "err", err)
		}
	}
	err = d.engine.pullImage(ctx, ref, auth, progress)
	switch {
	case err == nil && found != nil:
		d.shareImage(ctx, ref, found)
		return nil
	case err == nil && outage != nil && !image.IsRegistryResponse(outage) && !errors.Is(outage, errRegistrySkipped):
		d.recordMiss(reference.Domain(ref), start)
		return nil
	case err == nil || outage == nil || ctx.Err() != nil:
		return err
	case image.IsRegistryResponse(outage): // its status is more reliable than the engine's text
		err = fmt.Errorf("%w; Docker Engine: %w", outage, err)
	}
	if strict || errors.Is(image.PullError(ref, err), driver.ErrInvalid) {
		return err
	}
	peerImage := d.peerPuller.ResolveFromPeers(ctx, ref)
	progress(progressLocating)
	if peerImage == nil {
		return err
	}
	if _, peerErr := d.pullFromPeers(ctx, ref, peerImage, info, progress); peerErr != nil {
		return image.WrapPeerError(err, peerErr)
	}
	d.log.Info("registry is unavailable; got the image from another node", "image", ref.String(), "err", err)
	return nil
}

// registryMiss records that the engine reached a registry and the agent did not.
type registryMiss struct {
	last     time.Time
	repeated bool // it happened at least twice in a row
}

// recordMiss records that the engine pulled from a registry that did not respond to the agent's
// query at start. One miss may be chance, and concurrent pulls count as one.
func (d *Driver) recordMiss(domain string, start time.Time) {
	before, known := d.unreachable.Load(domain)
	last, _ := before.(registryMiss)
	d.unreachable.Store(domain, registryMiss{last: time.Now(), repeated: known && (last.repeated || last.last.Before(start))})
}

// errRegistrySkipped means that the agent did not query a registry that only the engine can reach.
var errRegistrySkipped = errors.New("the agent cannot reach the registry")

// resolveImage resolves a name at its registry, and returns nil if that fails. outage is the error
// if the registry is unreachable, failing or throttling, and nil if it refused the image.
func (d *Driver) resolveImage(ctx context.Context, r image.Registries, ref reference.Named) (found *image.RemoteImage, outage error) {
	domain := reference.Domain(ref)
	if before, is := d.unreachable.Load(domain); is && before.(registryMiss).repeated && time.Since(before.(registryMiss).last) < unreachableTTL {
		return nil, errRegistrySkipped
	}
	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	found, unavailable, err := d.peerPuller.ResolveCached(ctx, r, ref, d.exports)
	if err != nil {
		d.log.Debug("cannot query the registry directly; Docker Engine pulls the image", "image", ref.String(), "err", err)
	}
	if !unavailable || image.IsRegistryResponse(err) {
		d.unreachable.Delete(domain)
	}
	if unavailable {
		return nil, err
	}
	return found, nil
}

// pullFromPeers loads an image into the engine from an archive built with the layers of peers. It
// returns false if the engine should pull instead, because peers have no layers and a pull would
// reuse all local ones.
func (d *Driver) pullFromPeers(ctx context.Context, ref reference.Named, found *image.RemoteImage, info client.SystemInfoResult, progress func(string)) (bool, error) {
	_, id, err := d.findImage(ctx, ref)
	if err != nil {
		return true, err
	}
	if d.exports.Is(id, found) { // already up to date
		d.shareImage(ctx, ref, found)
		return true, nil
	}
	baseLayers, pulled := 0, 0
	if !usesContainerdStore(info) {
		if baseLayers, pulled, err = d.countBaseLayers(ctx, found); err != nil {
			return true, err
		}
		progress(progressLocating)
	}
	available := d.peerPuller.FindLayers(ctx, found, baseLayers)
	progress(progressLocating)
	if !available && pulled == baseLayers && found.Registry() {
		return false, nil
	}
	names := localNames(ref)
	localRef := names[len(names)-1]
	err = d.peerPuller.Pull(ctx, found, localRef.String(), baseLayers, func(write func(context.Context, io.Writer) error) error {
		return d.loadStream(ctx, write, progress)
	}, progress)
	if err != nil {
		return true, err
	}
	if id, err = d.imageID(ctx, localRef); err == nil && id == "" {
		err = errors.New("the image is missing from Docker Engine after loading it")
	}
	if err != nil {
		return true, err
	}
	if err := d.exports.Add(id, ref.String(), found.Shared); err != nil {
		d.log.Warn("cannot share image with other nodes", "image", ref.String(), "err", err)
	}
	return true, nil
}

func (d *Driver) engineInfo(ctx context.Context) (info client.SystemInfoResult, err error) {
	err = d.engine.call(ctx, func(ctx context.Context) (err error) {
		info, err = d.engine.api().Info(ctx, client.InfoOptions{})
		return err
	})
	return info, err
}

// usesContainerdStore reports whether the engine uses containerd's image store, which keeps layers
// as downloaded and loads only complete images.
func usesContainerdStore(info client.SystemInfoResult) bool {
	return slices.ContainsFunc(info.Info.DriverStatus, func(one [2]string) bool { return strings.HasPrefix(one[1], "io.containerd.snapshotter") })
}

// countBaseLayers returns how many of an image's lowest layers the engine has from other images.
// pulled counts only those from pulled images. A pull can reuse only those, because the engine does
// not know the registry digests of the others.
func (d *Driver) countBaseLayers(ctx context.Context, found *image.RemoteImage) (all, pulled int, err error) {
	err = d.engine.callWithTimeout(ctx, 4*d.engine.timeout, func(ctx context.Context) error {
		images, err := d.engine.api().ImageList(ctx, client.ImageListOptions{})
		if err != nil {
			return err
		}
		for _, one := range images.Items {
			info, err := d.engine.api().ImageInspect(ctx, one.ID)
			if isNotFound(err) {
				continue
			} else if err != nil {
				return err
			}
			same := found.CommonBaseLayers(info.RootFS.Layers)
			if all = max(all, same); len(info.RepoDigests) > 0 {
				pulled = max(pulled, same)
			}
		}
		return nil
	})
	return all, pulled, err
}

// registriesFor derives the mirror and insecure registry settings for a domain from the engine's
// configuration.
func registriesFor(domain string, c *registry.ServiceConfig) (r image.Registries) {
	if c == nil {
		return r
	}
	if domain == "docker.io" {
		r.Mirrors = map[string][]string{domain: c.Mirrors}
	}
	index := c.IndexConfigs[domain]
	host, _, _ := strings.Cut(domain, ":")
	address, err := netip.ParseAddr(host)
	if index != nil && !index.Secure || err == nil && slices.ContainsFunc(c.InsecureRegistryCIDRs, func(p netip.Prefix) bool { return p.Contains(address) }) {
		r.Insecure = []string{domain}
	}
	return r
}

// loadStream loads the archive that write produces into the engine. The context of write is
// canceled when the engine stops reading.
func (d *Driver) loadStream(ctx context.Context, write func(context.Context, io.Writer) error, progress func(string)) error {
	from, to := io.Pipe()
	written := make(chan error, 1)
	taken, stop := context.WithCancel(ctx)
	defer stop()
	go func() {
		err := write(taken, to)
		written <- err
		to.CloseWithError(err)
	}()
	err := d.loadFrom(ctx, from, func() { progress("unpacking in Docker Engine") })
	select {
	case streamErr := <-written: // the engine received this error too
		if streamErr != nil && ctx.Err() == nil {
			err = errors.Join(streamErr, err)
		}
		return err
	default:
	}
	stop()
	from.CloseWithError(errors.New("the Docker Engine stopped reading"))
	return cmp.Or(err, <-written)
}
