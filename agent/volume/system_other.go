//go:build !linux

package volume

import (
	"archive/tar"
	"errors"
	"os"
	"time"

	"github.com/cluster/cluster/agent/internal/fstree"
)

// Only Linux tells what the other system file asks. Elsewhere volumes work, and are not guarded against a disk that is not mounted; copies of them have
// the content of files and their modes alone.

const nonBlocking = 0

func (f *file) own(about os.FileInfo)                  { f.links, f.touched = 1, about.ModTime().UnixNano() }
func attributesOf(*os.File) (map[string]string, error) { return nil, nil }
func setAttribute(*os.File, string, string) error      { return errors.ErrUnsupported }
func spansOf(_ *os.File, size int64) ([]span, error)   { return []span{{0, size}}, nil }
func makePipe(*os.Root, string) error                  { return errors.ErrUnsupported }
func makeDevice(*os.Root, *tar.Header) error           { return errors.ErrUnsupported }
func syncDisk(string) error                            { return nil }
func syncFolder(string) error                          { return nil }
func mountOf(string) string                            { return "" }
func freeOf(string) int64                              { return -1 }
func occupied(about os.FileInfo) int64                 { return about.Size() }

func exchange(one, other string) error {
	if err := fstree.RemoveAll(other); err != nil {
		return err
	}
	return os.Rename(one, other)
}

func likeness(string, string) error { return nil }

func beginWriting(*os.File, int64, int64) {}

func setLinkTime(*os.Root, string, time.Time) error { return nil }
