// This file stores snapshots of the cluster state, whose content is opaque here.

package archive

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"time"

	"github.com/cluster/cluster/agent/volume"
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
	names, err := a.store.list(ctx)
	if err != nil {
		return nil, fmt.Errorf("list snapshots in %s: %w", a.location, err)
	}
	for _, name := range names {
		if parts := snapshotName.FindStringSubmatch(name); parts != nil {
			if at, err := time.Parse(snapshotTimeLayout, parts[2]); err == nil {
				all = append(all, Snapshot{parts[1], at})
			}
		}
	}
	slices.SortFunc(all, func(a, b Snapshot) int { return a.At.Compare(b.At) })
	return all, nil
}

// SaveSnapshot stores a snapshot and reads it back. After an error it is absent, so that it cannot
// pass for the newest good one.
func (a *Archive) SaveSnapshot(ctx context.Context, s Snapshot, content []byte) (err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("write snapshot %s: %w", a.Location(s.Name()), err)
		}
	}()
	to, err := a.store.create(ctx, s.Name())
	if err != nil {
		return err
	}
	defer to.discard(true)
	to.expect(int64(len(content)))
	if _, err := to.Write(content); err != nil {
		return err
	}
	if err := to.flush(); err != nil {
		return err
	}
	compare := func(_ context.Context, back io.ReadCloser) (_ volume.Sum, err error) {
		defer back.Close()
		got, want := sha256.New(), sha256.Sum256(content)
		if _, err = io.Copy(got, back); err == nil && !bytes.Equal(got.Sum(nil), want[:]) {
			err = errors.New("checksum mismatch")
		}
		return volume.Sum{}, err
	}
	if _, _, err := verifyWritten(ctx, to, int64(len(content)), compare); err != nil {
		return fmt.Errorf("verify: %w", err)
	}
	return to.commit()
}

// OpenSnapshot opens the named file. The caller closes it.
func (a *Archive) OpenSnapshot(ctx context.Context, name string) (io.ReadCloser, error) {
	return a.store.open(ctx, name)
}
