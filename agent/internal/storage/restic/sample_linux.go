// This file reads a random sample of a backup's files, to test it without the space for a restore.

package restic

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"unicode/utf8"

	"github.com/cluster/cluster/internal/files/fstree"
	"github.com/cluster/cluster/internal/storage/testrestore"
)

// Small files are restored in one run. Each large one takes a run, and only its start is read.
const (
	maxSmallFileSize, smallSampleCount = 1 << 20, 100
	largeReadSize, largeSampleCount    = 32 << 20, 8
)

// listedFile is a line of the output of `restic ls --json`.
type listedFile struct {
	Type, Path string
	Size       int64
}

// reservoir picks up to limit files with equal probability.
type reservoir struct {
	limit, seen int
	files       []listedFile
}

func (r *reservoir) add(f listedFile) {
	if r.seen++; len(r.files) < r.limit {
		r.files = append(r.files, f)
	} else if i := rand.N(r.seen); i < r.limit {
		r.files[i] = f
	}
}

// Sample reads all directories of a snapshot, and some of its files. restic verifies what it reads. progress
// takes a number that grows.
func (r *Repository) Sample(ctx context.Context, snapshot string, progress func(int64)) (s testrestore.Sample, err error) {
	const blockSize = 4096
	small, large := reservoir{limit: smallSampleCount}, reservoir{limit: largeSampleCount}
	var largest, listed int64
	err = r.run(ctx, invocation{args: []string{"ls", "--json", "--no-lock", snapshot}, stdout: &lineWriter{each: func(line []byte) {
		var f listedFile
		listed += int64(len(line))
		progress(listed)
		if s.Space += blockSize; json.Unmarshal(line, &f) != nil || f.Type != "file" {
			return
		}
		s.Files, s.Space, largest = s.Files+1, s.Space+f.Size, max(largest, f.Size)
		switch {
		case strings.ContainsRune(f.Path, utf8.RuneError): // the output has lost the name
		case f.Size <= maxSmallFileSize:
			small.add(f)
		default:
			large.add(f)
		}
	}}})
	if err == nil {
		err = r.restoreSample(ctx, snapshot, small.files)
	}
	if err != nil {
		return s, err
	}
	for _, f := range small.files {
		s.ReadBytes += f.Size
	}
	for _, f := range large.files {
		if err := r.readStart(ctx, snapshot, f); err != nil {
			return s, err
		}
		s.ReadBytes += min(f.Size, largeReadSize)
		progress(listed + s.ReadBytes)
	}
	s.ReadFiles = len(small.files) + len(large.files)
	s.Space += largest // a restore moves one file at a time from its temporary directory to the volume
	return s, nil
}

func (r *Repository) restoreSample(ctx context.Context, snapshot string, files []listedFile) error {
	if len(files) == 0 {
		return nil
	}
	temp, err := r.Dir.newTemp()
	if err != nil {
		return err
	}
	defer fstree.RemoveAll(temp)
	args := []string{"restore", "--json", "--no-lock", "--target", temp, snapshot}
	for _, f := range files {
		args = append(args, "--include", globEscaper.Replace(f.Path))
	}
	if err := r.run(ctx, invocation{args: args}); err != nil {
		return err
	}
	for _, f := range files {
		if info, err := os.Lstat(filepath.Join(temp, f.Path)); err != nil || info.Size() != f.Size {
			return fmt.Errorf("restic has not restored %q", f.Path)
		}
	}
	return nil
}

var errEnoughRead = errors.New("the sample is complete")

// readStart reads up to largeReadSize bytes of a file.
func (r *Repository) readStart(ctx context.Context, snapshot string, f listedFile) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var read int64
	err := r.run(ctx, invocation{args: []string{"dump", "--no-lock", snapshot, f.Path}, stdout: writerFunc(func(p []byte) {
		if read += int64(len(p)); read > largeReadSize {
			cancel(errEnoughRead)
		}
	})})
	switch {
	case context.Cause(ctx) == errEnoughRead:
		return nil
	case err == nil && read != f.Size:
		return fmt.Errorf("restic has read %d of the %d bytes of %q", read, f.Size, f.Path)
	}
	return err
}

type writerFunc func([]byte)

func (w writerFunc) Write(p []byte) (int, error) {
	w(p)
	return len(p), nil
}
