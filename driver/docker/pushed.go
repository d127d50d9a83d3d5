// This file loads images that were pushed to the cluster into Docker Engine.

package docker

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/distribution/reference"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/image"
	"github.com/cluster/cluster/driver/internal/cause"
)

// pushedDomain prefixes the engine's names for images pushed to the cluster, so that local images
// with the same name are not overwritten. The names end with the image ID.
const pushedDomain = "pushed.cluster.internal/"

// resolvePushed checks whether the task's image was pushed to its namespace. If so, it loads the
// image and returns its name in the engine. Otherwise it returns ref.
func (d *Driver) resolvePushed(ctx context.Context, t driver.Task, c *taskConfig, ref reference.Named, notice func(string)) (reference.Named, error) {
	if d.config.Neighbours == nil || c.Load != "" {
		return ref, nil
	}
	name := d.pulled.name(d.pulled.reserved(taskKey(t)))
	if !strings.HasPrefix(name, pushedNamePrefix(t.Namespace, ref)) { // otherwise the image reserved by Prepare is used
		last := d.pulled.newestWithPrefix(pushedNamePrefix(t.Namespace, ref))
		local, err := d.imageID(ctx, ref)
		if err != nil {
			return nil, cause.Image(fmt.Errorf("start task %q: pull image %q: inspect local image: %w", t.Name, reference.FamiliarString(ref), err))
		}
		found, err := image.ResolvePushed(ctx, d.config.Neighbours, t.Namespace, ref, last != "" || local != "")
		if err != nil {
			if name = last; name == "" && local != "" && ctx.Err() == nil { // the servers are unreachable, so use the local image
				return ref, nil
			} else if name == "" {
				return nil, fmt.Errorf("start task %q: check whether image %q was pushed: %w", t.Name, reference.FamiliarString(ref), err)
			}
		} else if found == nil {
			return ref, nil
		} else {
			name = pushedNamePrefix(t.Namespace, ref) + strings.TrimPrefix(found.ID, "sha256:")
			if err := d.loadPushed(ctx, ref, name, found, notice); err != nil {
				return nil, cause.Image(fmt.Errorf("start task %q: pull image %q from the nodes that store it: %w", t.Name, reference.FamiliarString(ref), err))
			}
		}
	}
	c.ForcePull = false // it is in no registry
	return image.Parse(name)
}

// pushedNamePrefix returns the unique prefix of the engine's names for all images pushed as ref. It
// includes a hash, because the readable part can be the same for two registries.
func pushedNamePrefix(namespace string, ref reference.Named) string {
	tag := ""
	if tagged, ok := ref.(reference.Tagged); ok {
		tag = tagged.Tag()
	}
	whole := sha256.Sum256([]byte(namespace + "/" + ref.String()))
	return fmt.Sprintf("%s%s/%s:%s-%x-", pushedDomain, strings.ToLower(namespace), reference.Path(ref), tag[:min(len(tag), 40)], whole[:8])
}

// loadPushed loads an image from the nodes that store it, unless the engine already has it.
func (d *Driver) loadPushed(ctx context.Context, ref reference.Named, name string, found *cluster.PushedImage, notice func(string)) error {
	own, err := image.Parse(name)
	if err != nil {
		return err
	}
	release, err := d.locks.Acquire(ctx, imageLockPrefix+own.String())
	if err != nil {
		return err
	}
	defer release()
	id, err := d.imageID(ctx, own)
	if err != nil || id != "" {
		d.pulled.markUsed(id, time.Now())
		return err
	}
	if err := image.CheckArchitecture(found); err != nil {
		return err
	}
	err = d.pulls.Do(ctx, ref, name, notice, func(ctx context.Context, progress func(string)) error {
		return d.loadStream(ctx, func(ctx context.Context, to io.Writer) error {
			return image.WriteArchive(ctx, to, d.config.Neighbours, found, name, progress)
		}, progress)
	})
	if err != nil {
		return err
	}
	if id, err = d.imageID(ctx, own); err != nil {
		return err
	}
	if id == "" {
		return errors.New("the image is missing from Docker Engine after loading it")
	}
	return d.pulled.set(id, own.String(), time.Now())
}

// name returns the name under which an image was pulled, or "" if it was not.
func (p *pulledImages) name(id string) string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.names[id]
}

// newestWithPrefix returns the name of the most recently used image whose name has the prefix, or
// "".
func (p *pulledImages) newestWithPrefix(prefix string) (found string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	var at time.Time
	for id, name := range p.names {
		if used := p.lastUsed[id]; strings.HasPrefix(name, prefix) && !used.Before(at) {
			found, at = name, used
		}
	}
	return found
}
