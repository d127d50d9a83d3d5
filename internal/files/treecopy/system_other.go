//go:build !linux

package treecopy

import (
	"archive/tar"
	"errors"
	"os"
)

// Fallbacks for the system calls in system_linux.go. Copies preserve only file content and modes.

const nonBlocking = 0

// SetStat fills in the link count and ctime.
func (e *Entry) SetStat(info os.FileInfo) {
	e.Links, e.version = 1, fileVersion{size: info.Size(), ctime: info.ModTime().UnixNano(), mode: info.Mode()}
}

func readXattrs(*os.File) (map[string]string, error) { return nil, nil }
func setXattr(*os.File, string, string) error        { return errors.ErrUnsupported }

// DataExtents reports no holes.
func DataExtents(_ *os.File, size int64) ([]Extent, error) { return []Extent{{0, size}}, nil }
func makePipe(*os.Root, string) error                      { return errors.ErrUnsupported }
func makeDevice(*os.Root, *tar.Header) error               { return errors.ErrUnsupported }

// SyncFilesystem does nothing.
func SyncFilesystem(string) error { return nil }

func startWriteback(*os.File, int64, int64) {}

func readXattrsByName(*os.Root, string) (map[string]string, error) { return nil, nil }
func setXattrByName(*os.Root, string, string, string) error        { return errors.ErrUnsupported }

func dropCache(*os.File) {}

func cloneFile(_, _ *os.File) error       { return errors.ErrUnsupported }
func removeXattrs(*os.Root, string) error { return nil }
