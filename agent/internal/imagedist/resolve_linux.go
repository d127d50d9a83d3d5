// This file resolves image names for API callers, and reads pushed images for artifacts.

package imagedist

import (
	"cmp"
	"context"
	"encoding/json"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/distribution/reference"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver/image"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/web"
)

// Resolver is a container runtime that resolves the names of images that were not pushed.
type Resolver interface {
	ResolveImageWith(ctx context.Context, name string, auth *image.Credentials) (image.Resolved, error)
	RegistryAccess(ctx context.Context, name string) (image.Access, error)
	CachedImageID(ctx context.Context, ref reference.Named) (string, error)
}

// SetResolver sets the node's container runtime.
func (d *Distributor) SetResolver(r Resolver) { d.resolver.Store(&r) }

// resolveTimeout limits a request to api.ImageResolve.
const resolveTimeout = 15 * time.Second

// serveResolve serves api.ImageResolve.
func (d *Distributor) serveResolve(w http.ResponseWriter, request *http.Request) {
	ctx, cancel := context.WithTimeout(request.Context(), resolveTimeout)
	defer cancel()
	query := request.URL.Query()
	found, pushed, err := d.resolve(ctx, cmp.Or(query.Get("namespace"), cluster.DefaultNamespace), query.Get("image"),
		imageCredentials(api.RegistryCredentialsOf(request.Header), request.Header.Get(api.HeaderLoginRegistry)))
	if err != nil {
		code, reason := cluster.CodeOf(err), cluster.ErrorImageUnresolved
		if ctx.Err() != nil {
			code = cluster.CodeUnavailable
		} else if image.IsLoginRejected(err) {
			reason = cluster.ErrorLoginRejected
		}
		web.WriteError(w, reason.Errorf(code, "resolve image %.400q: %w", query.Get("image"), err))
		return
	}
	w.Header().Set("Content-Type", "application/json")
	json.NewEncoder(w).Encode(api.ResolvedImage{ // fails only if the caller has disconnected
		Digest: found.Digest, Pushed: pushed, Entrypoint: found.Config.Entrypoint, Cmd: found.Config.Cmd,
		Volumes: slices.Sorted(maps.Keys(found.Config.Volumes)), ExposedPorts: slices.Sorted(maps.Keys(found.Config.ExposedPorts)),
		EnvNames: envNames(found.Config.Env),
	})
}

func envNames(env []string) (names []string) {
	for _, variable := range env {
		name, _, _ := strings.Cut(variable, "=")
		names = append(names, name)
	}
	return slices.Compact(slices.Sorted(slices.Values(names)))
}

// resolve uses the node's credentials if auth is nil.
func (d *Distributor) resolve(ctx context.Context, namespace, name string, auth *image.Credentials) (found image.Resolved, isPushed bool, err error) {
	ref, err := image.Parse(name)
	if err != nil {
		return found, false, cluster.Errorf(cluster.CodeInvalid, "%w", err)
	}
	pushed, err := image.ResolvePushed(ctx, d, namespace, ref, false)
	if err != nil {
		return found, false, err
	}
	if pushed != nil {
		found, err = image.DescribePushed(ctx, d, pushed)
		return found, true, err
	}
	runtime := d.resolver.Load()
	if runtime == nil {
		return found, false, cluster.Errorf(cluster.CodeRejected, "this node runs no containers")
	}
	id, err := (*runtime).CachedImageID(ctx, ref)
	if err != nil {
		return found, false, cluster.Errorf(cluster.CodeUnavailable, "%w", err)
	}
	if id == "" || d.logins.AllowsCached(ctx, namespace, ref, id, auth) {
		found, err = (*runtime).ResolveImageWith(ctx, name, auth)
		return found, false, err
	}
	access, err := d.registryAccess(ctx, name, auth)
	if err == nil {
		found, err = access.Registries.Describe(ctx, ref, access.Credentials, nil, nil)
	}
	return found, false, err
}

// ReadLayers reads the layers of a pushed image; see [image.ReadPushedLayers].
func (d *Distributor) ReadLayers(ctx context.Context, namespace, name string, read func(layer io.Reader) error) error {
	return image.ReadPushedLayers(ctx, d, namespace, name, read)
}
