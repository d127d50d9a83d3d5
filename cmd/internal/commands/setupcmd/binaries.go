// This file selects the binary that a host gets.

package setupcmd

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"

	"github.com/cluster/cluster/cmd/internal/binaries"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/commands/setupcmd/sshsetup"
)

// binarySource supplies the binaries of -binary, of -version, or else of this program.
type binarySource struct {
	files   func() []binaries.File
	release *binaries.Release // nil without -version
}

// openBinarySource reads the flags. The caller must close the source.
func openBinarySource(c *cli.Context) (*binarySource, error) {
	switch {
	case c.IsSet("version") && c.String("binary") != "":
		return nil, errors.New("read flag -version: it cannot be combined with -binary")
	case c.IsSet("version"):
		release, err := binaries.OpenRelease(c, c.String("version"))
		return &binarySource{files: func() []binaries.File { return release.Files }, release: release}, err
	case c.String("binary") != "":
		given, err := binaries.Find(c.String("binary"))
		return &binarySource{files: func() []binaries.File { return given }}, err
	}
	return &binarySource{files: sync.OnceValue(ownBinaries)}, nil
}

func (s *binarySource) close() { s.release.Close() }

// binary returns the binary for linux/arch, and downloads it first if it belongs to a release.
func (s *binarySource) binary(c *cli.Context, arch string) (sshsetup.Binary, error) {
	downloadable := ""
	if s.release == nil && binaries.ReleaseKey != "" {
		downloadable = c.App.Version
	}
	file, err := pickBinary(s.files(), arch, downloadable)
	if err == nil && s.release != nil {
		err = s.release.Download(c, file)
	}
	return sshsetup.Binary{Path: file.Path, SHA256: file.SHA256}, err
}

// pickBinary returns the first binary for linux/arch. If there is none, the error suggests the
// release downloadable, or a build if that is empty.
func pickBinary(all []binaries.File, arch, downloadable string) (binaries.File, error) {
	if i := slices.IndexFunc(all, func(b binaries.File) bool { return b.OS == "linux" && b.Arch == arch }); i >= 0 {
		return all[i], nil
	}
	if downloadable != "" {
		return binaries.File{}, fmt.Errorf("the host needs a binary for linux/%s: add `-version %s` to download it, or pass one with -binary FILE",
			arch, downloadable)
	}
	return binaries.File{}, fmt.Errorf("the host needs a binary for linux/%s: pass one with -binary FILE, or a directory with -binary DIR. "+
		"To build it, run `make bin/cluster-linux-%[1]s` in the source tree", arch)
}

// ownBinaries returns this program, and the binaries for Linux beside it.
func ownBinaries() (all []binaries.File) {
	self, err := os.Executable()
	if err != nil {
		return nil
	}
	if b, err := binaries.Inspect(self); err == nil && runtime.GOOS == "linux" {
		all = append(all, b)
	}
	entries, _ := os.ReadDir(filepath.Dir(self)) // on error, there is only this program
	for _, entry := range entries {
		if isLinuxBinaryName(entry.Name()) {
			if b, err := binaries.Inspect(filepath.Join(filepath.Dir(self), entry.Name())); err == nil && b.Path != self {
				all = append(all, b)
			}
		}
	}
	return all
}

// isLinuxBinaryName matches the files of `make release` and `make bin/cluster-linux-ARCH`.
func isLinuxBinaryName(name string) bool {
	released, _ := filepath.Match("cluster_*_linux_*", name)
	return released || strings.HasPrefix(name, "cluster-linux-")
}
