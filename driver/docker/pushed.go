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

// pushedDomain begins the names that images which people gave the cluster have in the engine: names of their own, so that nothing that was built or pulled
// there under the same name is touched. They end with the image's ID.
const pushedDomain = "pushed.cluster.internal/"

// resolvePushed is the name in the engine of the image that the task means, which is there then, if people pushed one for its namespace; else the name is as it was.
func (d *Driver) resolvePushed(ctx context.Context, t driver.Task, c *taskConfig, ref reference.Named, notice func(string)) (reference.Named, error) {
	if d.config.Neighbours == nil || c.Load != "" {
		return ref, nil
	}
	name := d.pulled.name(d.pulled.reserved(taskKey(t)))
	if !strings.HasPrefix(name, pushedNamePrefix(t.Namespace, ref)) { // else it was made ready for the task, and is new enough
		last := d.pulled.newestWithPrefix(pushedNamePrefix(t.Namespace, ref))
		local, err := d.imageID(ctx, ref)
		if err != nil {
			return nil, cause.Image(fmt.Errorf("start task %q: pull image %q: inspect local image: %w", t.Name, reference.FamiliarString(ref), err))
		}
		found, err := image.Meant(ctx, d.config.Neighbours, t.Namespace, ref, last != "" || local != "")
		if err != nil {
			if name = last; name == "" && local != "" && ctx.Err() == nil { // without servers what is here is better than nothing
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
	c.ForcePull = false // no registry has it
	return image.Parse(name)
}

// pushedNamePrefix is what the names of all images begin with that are pushed under this one, and no others: the readable part alone is the same for two registries.
func pushedNamePrefix(namespace string, ref reference.Named) string {
	tag := ""
	if tagged, ok := ref.(reference.Tagged); ok {
		tag = tagged.Tag()
	}
	whole := sha256.Sum256([]byte(namespace + "/" + ref.String()))
	return fmt.Sprintf("%s%s/%s:%s-%x-", pushedDomain, strings.ToLower(namespace), reference.Path(ref), tag[:min(len(tag), 40)], whole[:8])
}

// loadPushed has the engine take an image from the nodes that keep it, unless it has it.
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
	if err := image.Suits(found); err != nil {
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

// name is that under which an image was pulled, "" if it was not.
func (p *pulledImages) name(id string) string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.names[id]
}

// newestWithPrefix is the name of the image that was used last of those whose names begin so, "" if there is none.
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
