// This file writes records to the volumes, and moves, backs up and restores them.

package soak

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

// dataVolume is a volume, and the service that stores records in it.
type dataVolume struct{ name, service string }

var dataVolumes = []dataVolume{{"shop_data", "db"}, {"data-store[0]", "store"}}

// recordLog has the records that each service has acknowledged. It is safe for concurrent use.
type recordLog struct {
	mu      sync.Mutex
	records map[string][]string
}

func newRecordLog() *recordLog { return &recordLog{records: map[string][]string{}} }

func (l *recordLog) add(service, record string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.records[service] = append(l.records[service], record)
}

func (l *recordLog) of(service string) []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.records[service])
}

func (l *recordLog) total() (count int) {
	for _, v := range dataVolumes {
		count += len(l.of(v.service))
	}
	return count
}

// missingRecords returns an error unless the content of a file has all the records.
func missingRecords(content string, acknowledged []string) error {
	stored := map[string]bool{}
	for line := range strings.SplitSeq(content, "\n") {
		stored[line] = true
	}
	lost := slices.DeleteFunc(slices.Clone(acknowledged), func(record string) bool { return stored[record] })
	if len(lost) > 0 {
		return fmt.Errorf("%d of %d acknowledged records are missing, the first being %s", len(lost), len(acknowledged), lost[0])
	}
	return nil
}

// startWriter sends records through random ingresses, and watches for second writers, until stop is called.
func (s *soak) startWriter() (stop func()) {
	ctx, cancel := context.WithCancel(s.t.Context())
	var writers sync.WaitGroup
	for _, v := range dataVolumes {
		writers.Go(func() {
			for serial := 0; timeutil.Sleep(ctx, 300*time.Millisecond); serial++ {
				record := fmt.Sprintf("%s-%d-at-%.0fs", v.service, serial, s.journal.age().Seconds())
				through := s.hosts[rand.IntN(len(s.hosts))]
				switch receiver, _, err := s.visitor.request(ctx, through, http.MethodPost, v.service, "/records/"+record); {
				case err != nil:
				case receiver != v.service:
					s.violation("a request reaches only its service", fmt.Errorf("%s has passed record %s to service %q", through.Name, record, receiver))
				default:
					s.records.add(v.service, record)
				}
				// A single scan can see a container before its exit, and its successor after that.
				if len(containersOf(v.service)) <= 1 {
					continue
				}
				if len(containersOf(v.service)) > 1 {
					s.violation("a volume has one writer", fmt.Errorf("several containers of %s run", v.service))
				}
			}
		})
	}
	return func() { cancel(); writers.Wait() }
}

func moveVolume(s *step) error {
	return ignoring("is already on", s.run("volume move %s -to %s", pick(s.rng, dataVolumes...).name, pick(s.rng, s.hosts...).Name))
}

// copyPrefix starts the names of restored volumes.
const copyPrefix = "restored-"

// backUpAndRestore restores a backup into a new volume, and reads that through a second backup. Both
// must be equal, and have all records that were acknowledged before.
func backUpAndRestore(s *step) error {
	v, name := pick(s.rng, dataVolumes...), fmt.Sprint(copyPrefix, s.round)
	acknowledged := s.records.of(v.service)
	first, second := filepath.Join(s.dir, name+"-1.tar"), filepath.Join(s.dir, name+"-2.tar")
	defer os.Remove(first)
	defer os.Remove(second)
	err := inOrder(
		func() error { return s.run("volume backup %s %s", v.name, first) },
		func() error { return s.run("volume restore -node %s %s %s", pick(s.rng, s.hosts...).Name, name, first) },
		func() error { return s.run("volume backup %s %s", name, second) })
	if err != nil {
		return err
	}
	saved, savedErr := recordsInBackup(first)
	restored, restoredErr := recordsInBackup(second)
	err = errors.Join(savedErr, restoredErr, missingRecords(saved, acknowledged))
	if err == nil && saved != restored {
		err = fmt.Errorf("the restored file has %d bytes, which differ from the %d in the backup", len(restored), len(saved))
	}
	if err != nil {
		s.violation("a restore has the data of its backup", fmt.Errorf("volume %s: %w", v.name, err))
	}
	return nil
}

// recordsInBackup returns the content of the records file, or "" if there is none yet.
func recordsInBackup(name string) (string, error) {
	file, err := os.Open(name)
	if err != nil {
		return "", err
	}
	defer file.Close()
	for archive := tar.NewReader(file); ; {
		header, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return "", nil
		}
		if err != nil {
			return "", fmt.Errorf("read %s: %w", name, err)
		}
		if path.Base(header.Name) == "records" {
			content, err := io.ReadAll(archive)
			return string(content), err
		}
	}
}

// deleteRestoredVolumes also deletes those whose restore has failed.
func (s *soak) deleteRestoredVolumes(ctx context.Context) error {
	volumes, _, err := s.api().Volumes(ctx, api.Query{})
	for _, v := range volumes {
		if strings.HasPrefix(v.Name, copyPrefix) {
			err = errors.Join(err, s.newStep().run("volume delete %s", v.ID))
		}
	}
	return err
}
