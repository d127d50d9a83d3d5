// This file names and lists snapshots of the cluster state.

package archive

import (
	"context"
	"fmt"
	"regexp"
	"time"

	"github.com/cluster/cluster/internal/lists"
)

// Snapshot identifies a snapshot of a cluster's state. Several clusters can share a destination.
type Snapshot struct {
	Cluster string // the short form of its ID
	At      time.Time
}

const snapshotTimeLayout = "20060102-150405"

var snapshotName = regexp.MustCompile(`^cluster-([0-9a-f]{8})-(\d{8}-\d{6})\.snap$`)

// Name returns the snapshot's file name.
func (s Snapshot) Name() string {
	return fmt.Sprintf("cluster-%s-%s.snap", s.Cluster, s.At.UTC().Format(snapshotTimeLayout))
}

// Snapshots lists the snapshots of all clusters, oldest first.
func (a *Archive) Snapshots(ctx context.Context) (all []Snapshot, err error) {
	names, err := a.Names(ctx)
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		if parts := snapshotName.FindStringSubmatch(name); parts != nil {
			if at, err := time.Parse(snapshotTimeLayout, parts[2]); err == nil {
				all = append(all, Snapshot{parts[1], at})
			}
		}
	}
	lists.Sort(all, func(a, b Snapshot) int { return a.At.Compare(b.At) })
	return all, nil
}
