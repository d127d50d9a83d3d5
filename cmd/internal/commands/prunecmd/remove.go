// This file removes the objects that the user has confirmed, unless they have come into use since.

package prunecmd

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/cmd/internal/project/projectcli"
	"github.com/cluster/cluster/internal/project/deploy"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

// removalOrder has the records last, because they locate the data.
var removalOrder = []api.UnusedKind{api.UnusedImage, api.UnusedVolume, api.UnusedAnonymousVolume, api.UnusedOldCopy, api.UnusedProject}

const (
	// listMaxAge is how long a list may be relied on for images, of which there can be thousands. Data is
	// checked before each deletion.
	listMaxAge = time.Second
	// reportTimeout limits the wait for the nodes to report the deleted data of a project.
	reportTimeout = 10 * time.Second
	reportPoll    = 250 * time.Millisecond
	// lockTimeout limits the wait for a command that has begun to change an unused project.
	lockTimeout = 5 * time.Second
)

var errChanged = errors.New("it has changed or come into use since it was listed")

func (p *pruner) removeAll(selected []*item) error {
	var current []api.Unused
	var listedAt time.Time
	failed, hasImages := 0, false
	for _, kind := range removalOrder {
		for _, it := range ofKind(selected, kind) {
			if kind != api.UnusedImage || time.Since(listedAt) > listMaxAge {
				var err error
				if current, err = p.listAgain(it, failed == 0); err != nil {
					return fmt.Errorf("check what is still unused: %w; the rest was not removed: run the command again", err)
				}
				listedAt = time.Now()
			}
			err := errChanged
			if now := find(current, it); now != nil && len(now.Requires) == 0 {
				err = p.remove(it)
			} else if now != nil {
				err = fmt.Errorf("its project still has data or images: remove every remaining %s first", kindName(now.Requires[0]))
			}
			if p.report(it, err); err != nil {
				failed++
			}
			hasImages = hasImages || it.Removed && kind == api.UnusedImage
		}
	}
	if hasImages {
		p.freeLayers()
	}
	if !p.WantsStructured() {
		p.Out.Line("Total reclaimed space: %s", termfmt.Bytes(p.output.Reclaimed))
	}
	if failed > 0 {
		return fmt.Errorf("prune: %d of %s could not be removed", failed, termfmt.Plural(len(selected), "object"))
	}
	return nil
}

// listAgain returns what is unused now. With wait, it gives the nodes time to report that the data of the
// next item is gone.
func (p *pruner) listAgain(next *item, wait bool) ([]api.Unused, error) {
	for deadline := time.Now().Add(reportTimeout); ; {
		all, _, err := p.client.Unused(p.Ctx(), api.Query{})
		if now := find(all, next); !wait || now == nil || len(now.Requires) == 0 || time.Now().After(deadline) || !timeutil.Sleep(p.Ctx(), reportPoll) {
			return all, err
		}
	}
}

// find returns the item as a later list has it, or nil.
func find(all []api.Unused, it *item) *api.Unused {
	i := slices.IndexFunc(all, func(u api.Unused) bool {
		return u.Kind == it.Kind && u.Namespace == it.Namespace && u.Name == it.Name && u.ID == it.ID && u.NodeID == it.NodeID && u.PushTime == it.PushTime
	})
	if i < 0 {
		return nil
	}
	return &all[i]
}

// remove never forces a deletion.
func (p *pruner) remove(it *item) error {
	switch it.Kind {
	case api.UnusedImage:
		return p.client.DeleteImage(p.Ctx(), it.Namespace, cluster.QualifyImageName(it.Name), false)
	case api.UnusedVolume:
		return p.client.DeleteVolume(p.Ctx(), it.ID, false)
	case api.UnusedAnonymousVolume:
		return p.client.DeleteAnonymousVolume(p.Ctx(), it.Namespace, it.ID)
	case api.UnusedOldCopy:
		return p.client.DeleteVolumeCopy(p.Ctx(), cluster.VolumeCopy{ID: it.ID, Namespace: it.Namespace, NodeID: it.NodeID})
	}
	return deploy.New(deploy.Config{Name: it.Name, Namespace: it.Namespace, Client: p.client,
		Holder: projectcli.LockHolder(p.Context), LockTimeout: lockTimeout}).Forget(p.Ctx())
}

func (p *pruner) report(it *item, err error) {
	if err != nil {
		it.Error = err.Error()
		p.Out.Warn("cannot remove %s %s: %v", kindName(it.Kind), termfmt.OneLine(it.Name), err)
		return
	}
	if it.Removed = true; it.Size != nil && it.Kind != api.UnusedImage { // images share layers; see freeLayers
		p.output.Reclaimed += *it.Size
	}
	if !p.WantsStructured() {
		p.Out.Line("Removed %s %s", kindName(it.Kind), termfmt.OneLine(it.Name))
	}
}

// freeLayers does not fail the command, because the nodes also do this by themselves.
func (p *pruner) freeLayers() {
	freed, err := p.pruneLayers(p.Context, p.client)
	if p.output.Reclaimed += freed; err != nil {
		p.Out.Warn("cannot free the layers of the removed images now, so the nodes do that after a day, or when space is low: %v", err)
	}
}
