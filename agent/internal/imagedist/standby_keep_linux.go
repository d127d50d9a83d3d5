// This file decides which images the node keeps for jobs: it records those of its own services, and
// releases the standby images that are no longer needed.

package imagedist

import (
	"context"
	"time"

	"github.com/cluster/cluster/agent/work"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

func imageKey(t work.ServiceTask) api.ServiceImage {
	name, _ := t.Spec.Config["image"].(string)
	return api.ServiceImage{Namespace: t.Alloc.Namespace(), JobID: t.Alloc.JobID(), Group: t.Alloc.TaskGroup, Task: t.Spec.Name, Image: name}
}

// recordTasks records the image of each task once, and returns when the next retry is due, or zero.
func (s *Standby) recordTasks(ctx context.Context, tasks []work.ServiceTask) (next time.Time) {
	records := make(map[string]progress, len(tasks))
	s.mu.Lock()
	for _, t := range tasks {
		records[t.ID] = s.records[t.ID]
	}
	s.records = records
	s.mu.Unlock()
	for _, t := range tasks {
		p := records[t.ID] // only this goroutine writes
		if !p.done && !p.due.After(time.Now()) {
			p = p.after(t.Inspect(ctx, func(task driver.Task) error { return s.record(ctx, imageKey(t), task) }))
			s.mu.Lock()
			records[t.ID] = p
			s.mu.Unlock()
		}
		if !p.done && (next.IsZero() || p.due.Before(next)) {
			next = p.due
		}
	}
	return next
}

// record keeps a task's image for its job, if it is from a registry that lets the task pull it.
func (s *Standby) record(ctx context.Context, key api.ServiceImage, t driver.Task) error {
	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	used, err := s.runtime.TaskImage(ctx, t)
	if err != nil {
		return err
	}
	if used.Ref == nil {
		return s.ledger.remove(key)
	}
	if kept, ok := s.ledger.find(key, used.Ref.String()); ok && (used.ID == kept.ID || used.ID == "") {
		kept.ServiceImage = key
		return s.ledger.put(kept)
	}
	if err := s.ledger.remove(key); err != nil || !used.Pulled { // an entry would be of an older image
		return err
	}
	metadata, err := used.Verify(ctx)
	if err != nil {
		return err
	}
	return s.ledger.put(keptImage{ServiceImage: key, Name: used.Ref.String(), ID: used.ID, Metadata: metadata})
}

const (
	// releaseInterval is the time between queries about an image that is neither used nor assigned.
	releaseInterval = 30 * time.Second
	// spareTTL is how long a copy stays after its service has another standby node, which needs time
	// to fetch the image.
	spareTTL = 15 * time.Minute
)

// releaseImages leaves images to garbage collection once the servers confirm that they are not needed,
// until ctx is done.
func (s *Standby) releaseImages(ctx context.Context, tasks TaskSource) {
	var spareSince map[api.ServiceImage]time.Time
	for timeutil.Sleep(ctx, releaseInterval) {
		before, stopped := spareSince, map[api.ServiceImage]bool{}
		spareSince = map[api.ServiceImage]time.Time{}
		for key := range s.idleImages(tasks) {
			status, err := s.status(ctx, s.node.self, key)
			if cluster.CodeOf(err) == cluster.CodeNotFound { // older servers do not have the route
				status.Need = api.ImageSpare
			}
			if status.Need == api.ImageSpare {
				if spareSince[key] = before[key]; before[key].IsZero() {
					spareSince[key] = time.Now()
				}
			}
			stopped[key] = status.Need == api.ImageStopped
			expired := status.Need == api.ImageSpare && time.Since(spareSince[key]) >= spareTTL ||
				stopped[key] && !s.runtime.HasImage(ctx, s.ledger.get(key).ID)
			if status.Need != api.ImageUnused && !expired || !s.idleImages(tasks)[key] {
				continue
			}
			if err := s.ledger.remove(key); err != nil {
				s.node.log.Warn("cannot release a standby image; it stays on the disk", "image", key.Image, "err", err)
			}
		}
		s.mu.Lock()
		s.stopped = stopped
		s.mu.Unlock()
	}
}

// idleImages returns the kept images that no task uses, and that the leader has not assigned.
func (s *Standby) idleImages(tasks TaskSource) map[api.ServiceImage]bool {
	idle := map[api.ServiceImage]bool{}
	for _, kept := range s.ledger.all() {
		idle[kept.ServiceImage] = true
	}
	for _, t := range tasks.ServiceTasks() {
		delete(idle, imageKey(t))
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for assigned := range s.fetches {
		delete(idle, assigned.ServiceImage)
	}
	return idle
}
