//go:build !linux

package volume

import (
	"archive/tar"
	"errors"
	"os"

	"github.com/cluster/cluster/agent/internal/fstree"
)

// Fallbacks for the system calls in system_linux.go. Volumes work on other platforms, but an
// unmounted disk is not detected, and copies preserve only file content and modes.

const nonBlocking = 0

func (f *fileEntry) setStat(info os.FileInfo)              { f.links, f.ctime = 1, info.ModTime().UnixNano() }
func readXattrs(*os.File) (map[string]string, error)       { return nil, nil }
func setXattr(*os.File, string, string) error              { return errors.ErrUnsupported }
func dataExtents(_ *os.File, size int64) ([]extent, error) { return []extent{{0, size}}, nil }
func makePipe(*os.Root, string) error                      { return errors.ErrUnsupported }
func makeDevice(*os.Root, *tar.Header) error               { return errors.ErrUnsupported }
func syncFilesystem(string) error                          { return nil }
func syncDir(string) error                                 { return nil }
func mountPoint(string) string                             { return "" }
func freeBytes(string) int64                               { return -1 }
func allocatedBytes(info os.FileInfo) int64                { return info.Size() }

func swapDirs(one, other string) error {
	if err := fstree.RemoveAll(other); err != nil {
		return err
	}
	return os.Rename(one, other)
}

func copyOwnerAndMode(string, string) error { return nil }

func startWriteback(*os.File, int64, int64) {}

func readXattrsByName(*os.Root, string) (map[string]string, error) { return nil, nil }
func setXattrByName(*os.Root, string, string, string) error        { return errors.ErrUnsupported }
