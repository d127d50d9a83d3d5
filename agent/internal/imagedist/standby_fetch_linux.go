// This file fetches the standby images that the leader assigns to this node, one at a time.

package imagedist

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/distribution/reference"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver/image"
	"github.com/cluster/cluster/internal/files/diskio"
	"github.com/cluster/cluster/internal/hosthealth"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/internal/timeutil/wakeup"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/web"
)

const (
	// assignmentTTL is how long the leader's list is valid. The leader renews it every five minutes.
	assignmentTTL = 15 * time.Minute
	// presenceInterval is the time between checks that a copy still exists: `docker image prune` removes it.
	presenceInterval = time.Minute
	// diskWatchInterval is the time between checks of the free space during a fetch.
	diskWatchInterval = 250 * time.Millisecond
	// failuresBeforeFault is how many fetches of an image must fail in a row before that is a problem.
	failuresBeforeFault = 3
)

// Register adds the route that the leader calls.
func (s *Standby) Register(mux *http.ServeMux) {
	mux.HandleFunc(api.NodeStandbyImages.Method+" "+api.NodeStandbyImages.Path, func(w http.ResponseWriter, request *http.Request) {
		var images []api.StandbyImage
		if err := json.NewDecoder(io.LimitReader(request.Body, api.MaxBody)).Decode(&images); err != nil {
			web.WriteError(w, cluster.Errorf(cluster.CodeInvalid, "read the list of standby images: %w", err))
			return
		}
		s.assign(images)
	})
}

// assign replaces the node's list. A task's restart does not end the backoff of its image.
func (s *Standby) assign(images []api.StandbyImage) {
	s.mu.Lock()
	defer s.mu.Unlock()
	failing, next := map[api.StandbyImage]progress{}, map[api.StandbyImage]progress{}
	for old, p := range s.fetches {
		if old.Started = 0; p.failures > 0 {
			failing[old] = p
		}
	}
	for _, one := range images {
		p, known := s.fetches[one]
		if !known {
			p = failing[api.StandbyImage{ServiceImage: one.ServiceImage, Source: one.Source}]
		}
		next[one] = p
	}
	s.fetches, s.assignedAt = next, time.Now()
	wakeup.Send(s.assigned)
}

// earliestFetch returns the assigned image that is due first, or false if there is none.
func (s *Standby) earliestFetch() (first api.StandbyImage, p progress, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.assignedAt) > assignmentTTL {
		s.fetches = nil
	}
	for one, other := range s.fetches {
		if !ok || other.due.Before(p.due) {
			first, p, ok = one, other, true
		}
	}
	return first, p, ok
}

// errNotAssigned means that the servers do not confirm an entry of the node's list.
var errNotAssigned = errors.New("the servers do not confirm that this node needs the image")

// fetchNext fetches or checks one image if any is due, and returns when to continue, or zero.
func (s *Standby) fetchNext(ctx context.Context) time.Time {
	one, p, ok := s.earliestFetch()
	if !ok || p.due.After(time.Now()) {
		return p.due
	}
	if id := s.ledger.get(one.ServiceImage).ID; !p.done || id != "" && !s.runtime.HasImage(ctx, id) {
		p = p.after(s.fetch(ctx, one))
	}
	if p.done {
		p.due = time.Now().Add(presenceInterval)
	} else if p.failures == failuresBeforeFault && ctx.Err() == nil && !errors.Is(p.err, errNotAssigned) {
		s.node.log.Warn("cannot fetch a standby image, so a failover to this node may need the registry; retrying",
			"namespace", one.Namespace, "job", one.JobID, "image", one.Image, "err", p.err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, assigned := s.fetches[one]; assigned {
		s.fetches[one] = p
	}
	return time.Now()
}

// fetch gets an image from the node that runs it. If that node cannot supply it, the image comes from
// the registry, with the namespace's login or this node's own credentials.
func (s *Standby) fetch(ctx context.Context, one api.StandbyImage) (err error) {
	if status, _ := s.status(ctx, s.node.self, one.ServiceImage); !status.Allowed {
		return errNotAssigned
	}
	query, offer := standbyQuery{ServiceImage: one.ServiceImage}, standbyOffer{Refusal: "it runs an older version"}
	if !one.Source.IsZero() {
		if offer, err = s.requestOffer(ctx, one.Source, query); err != nil {
			return err
		}
	}
	if offer.Metadata == nil && offer.Refusal == "" { // the image is not from a registry
		return s.ledger.remove(one.ServiceImage)
	}
	peerErr, name := errors.New(cmp.Or(offer.Refusal, "it has another architecture")), one.Image
	if strings.Contains(name, "${") {
		name = offer.Name
	}
	ref, err := image.Parse(name)
	if err != nil {
		return fmt.Errorf("the job's node cannot supply the image: %w", peerErr)
	}
	if offer.Refusal == "" && offer.Metadata.Matches(ref.String()) {
		peerErr = s.storeInBackground(ctx, one.ServiceImage, ref, s.peerImage(one.Source, query, offer))
		if peerErr == nil || errors.Is(peerErr, errDiskFilling) {
			return peerErr
		}
	}
	if err := s.fetchFromRegistry(ctx, one.ServiceImage, ref, offer.Metadata); err != nil {
		return fmt.Errorf("the job's node cannot supply the image: %w; this node cannot pull it: %w", peerErr, err)
	}
	return nil
}

func (s *Standby) fetchFromRegistry(ctx context.Context, key api.ServiceImage, ref reference.Named, like *image.Shared) error {
	access, err := s.standbyAccess(ctx, key, ref)
	if err != nil {
		return err
	}
	limited, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	found, err := access.Open(limited, ref, like)
	if err != nil {
		return err
	}
	defer found.Close()
	return s.storeInBackground(ctx, key, ref, found)
}

// storeInBackground is store, unless the image would leave a disk short of space. Its size is only an
// estimate, so the disks are watched meanwhile.
func (s *Standby) storeInBackground(ctx context.Context, key api.ServiceImage, ref reference.Named, from *image.RemoteImage) error {
	if kept, ok := s.find(ctx, key, ""); ok && kept.Name == ref.String() && slices.Equal(kept.Metadata.Config, from.Config) {
		return nil
	}
	dirs, _, err := s.runtime.ImageDirs(ctx)
	if err = cmp.Or(err, s.checkDisks(dirs, from.EstimatedSize())); err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	var watcher sync.WaitGroup
	defer watcher.Wait()
	defer cancel(nil)
	watcher.Go(func() {
		for timeutil.Sleep(ctx, diskWatchInterval) {
			if err := s.checkDisks(dirs, 0); err != nil {
				cancel(err)
			}
		}
	})
	if _, err := s.store(ctx, key, ref, from, nil); err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	s.node.log.Info("fetched a standby image", "namespace", key.Namespace, "job", key.JobID, "image", key.Image)
	return nil
}

var errDiskFilling = errors.New("too little free disk space")

// checkDisks returns an error if more bytes would bring a disk close to the disk-filling problem. It
// ignores directories that the agent cannot see, such as those of a rootless engine.
func (s *Standby) checkDisks(dirs []string, more int64) error {
	for _, dir := range dirs {
		u, err := s.diskUsage(dir)
		if errors.Is(err, diskio.ErrStalled) {
			return fmt.Errorf("check the free space in %s: %w", dir, err)
		}
		free := u.Free - min(u.Free, uint64(more))
		if err == nil && max(hosthealth.DiskSpace(free, u.Total, true), hosthealth.DiskInodes(u.FreeInodes, u.TotalInodes, true)) != hosthealth.OK {
			return fmt.Errorf("%w in %s", errDiskFilling, dir)
		}
	}
	return nil
}

// Faults is a faultwatch.Check for the assigned images that the node cannot fetch.
func (s *Standby) Faults(context.Context, []cluster.NodeFault) []cluster.NodeFault {
	s.mu.Lock()
	defer s.mu.Unlock()
	var failures []string
	for one, p := range s.fetches {
		if p.failures >= failuresBeforeFault && !errors.Is(p.err, errNotAssigned) {
			failures = append(failures, fmt.Sprintf("job %q: %v", one.JobID, p.err))
		}
	}
	if len(failures) == 0 {
		return nil
	}
	text := slices.Min(failures)
	if len(failures) > 1 {
		text = fmt.Sprintf("%d images, such as that of %s", len(failures), text)
	}
	return []cluster.NodeFault{{Kind: cluster.FaultStandbyImage, Text: text}}
}
