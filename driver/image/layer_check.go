// This file detects unpacked layers whose files were truncated or deleted, so that they are fetched
// again. It compares only the number and sizes of the files, which needs no reads of their content.

package image

import (
	"crypto/rand"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/cluster/cluster/internal/files/bootid"
)

// quickCheckTimeout limits how long the first use of an image waits for the check of its layers. The
// garbage collector's next run checks the rest.
const quickCheckTimeout = 25 * time.Millisecond

// replacedDir holds damaged layers until the next boot, because containers may still use them.
const replacedDir = "replaced"

// layerHealth is what this process knows about a layer.
type layerHealth int

const (
	layerUnchecked layerHealth = iota
	layerDeferred              // too large for a quick check
	layerSuspect               // a task has failed with it, so its next use waits for a full check
	layerIntact
	layerDamaged
)

// layerSummary describes the files of an unpacked layer.
type layerSummary struct{ Entries, Bytes int64 }

// summarizeLayer fails with os.ErrDeadlineExceeded after the deadline, unless that is zero.
func summarizeLayer(dir string, deadline time.Time) (sum layerSummary, err error) {
	err = filepath.WalkDir(dir, func(_ string, entry fs.DirEntry, err error) error {
		if sum.Entries++; err != nil || !entry.Type().IsRegular() {
			return err
		}
		if !deadline.IsZero() && time.Now().After(deadline) {
			return os.ErrDeadlineExceeded
		}
		info, err := entry.Info()
		if err == nil {
			sum.Bytes += info.Size()
		}
		return err
	})
	return sum, err
}

func (s *Store) healthOf(chain string) layerHealth {
	value, _ := s.layerHealth.Load(chain)
	health, _ := value.(layerHealth)
	return health
}

func (s *Store) chainOf(id string) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.images[id].Chain
}

// Suspect makes the next use of an image check all of its files. Call it when a task has failed.
func (s *Store) Suspect(id string) {
	for _, chain := range s.chainOf(id) {
		if s.healthOf(chain) != layerDamaged {
			s.layerHealth.Store(chain, layerSuspect)
		}
	}
}

// IsDamaged checks the layers of an image that are suspect or unchecked. A damaged image counts as
// absent, so that a pull replaces the damaged layers.
func (s *Store) IsDamaged(id string) bool { return s.checkLayers(s.chainOf(id)) }

func (s *Store) checkLayers(layers []string) (damaged bool) {
	deadline := time.Now().Add(quickCheckTimeout)
	for _, chain := range layers {
		switch s.healthOf(chain) {
		case layerUnchecked:
			s.checkLayer(chain, deadline)
		case layerSuspect:
			s.checkLayer(chain, time.Time{})
		}
	}
	return slices.ContainsFunc(layers, func(chain string) bool { return s.healthOf(chain) == layerDamaged })
}

func (s *Store) checkDeferredLayers() {
	for chain, health := range s.layerHealth.Range {
		if health == layerDeferred {
			s.checkLayer(chain.(string), time.Time{})
		}
	}
}

// checkLayer records a layer's health.
func (s *Store) checkLayer(chain string, deadline time.Time) {
	before, _ := s.layerHealth.LoadOrStore(chain, layerUnchecked)
	dir, health := filepath.Join(s.dir, layersDir, chain), layerIntact
	meta, err := s.readLayerMeta(chain)
	switch {
	case err != nil:
	case meta.Files != nil:
		var found layerSummary
		if found, err = summarizeLayer(filepath.Join(dir, "files"), deadline); err == nil && found != *meta.Files {
			err = errors.New("files are missing or have changed their size")
		}
	case before == layerSuspect:
		err = checkByTarSplit(dir)
	}
	switch errno, _ := errors.AsType[syscall.Errno](err); {
	case errors.Is(err, os.ErrDeadlineExceeded):
		health = layerDeferred
	case err != nil && (errno == 0 || errno == syscall.ENOENT || errno == syscall.EIO):
		s.log.Warn("an image layer is damaged; it is fetched again when a task needs it", "path", dir, "err", err)
		health = layerDamaged
	}
	s.layerHealth.CompareAndSwap(chain, before, health) // unless it was replaced meanwhile
}

// checkByTarSplit checks a layer that an older release has unpacked without a summary.
func checkByTarSplit(dir string) error {
	metadata, err := os.Open(filepath.Join(dir, tarSplitFile))
	if err != nil {
		return ignoreNotExist(err)
	}
	defer metadata.Close()
	return rebuildTar(metadata, filepath.Join(dir, "files"), io.Discard)
}

// retireLayer moves a damaged or incomplete layer out of the way, if it exists.
func (s *Store) retireLayer(chain string) error {
	from, to := filepath.Join(s.dir, layersDir, chain), filepath.Join(s.dir, replacedDir, "boot-"+bootid.Current())
	if _, err := os.Lstat(from); err != nil {
		return ignoreNotExist(err)
	}
	if err := os.MkdirAll(to, 0o700); err != nil {
		return err
	}
	return os.Rename(from, filepath.Join(to, rand.Text()))
}

// removeRetiredLayers removes the layers that were retired before this boot.
func (s *Store) removeRetiredLayers() error {
	entries, err := os.ReadDir(filepath.Join(s.dir, replacedDir))
	for _, entry := range entries {
		if entry.Name() != "boot-"+bootid.Current() {
			err = errors.Join(err, os.RemoveAll(filepath.Join(s.dir, replacedDir, entry.Name())))
		}
	}
	return ignoreNotExist(err)
}
