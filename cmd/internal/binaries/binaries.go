// Package binaries finds, downloads and identifies cluster binaries, for installation and upgrades.
package binaries

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
)

// File is a cluster binary for one platform.
type File struct {
	Path   string
	OS     string
	Arch   string // GOARCH
	SHA256 string
}

// isClusterBinary reports whether a Go binary is the cluster command, or depends on this module and
// so might embed it. The receiving node verifies the latter.
func isClusterBinary(about *debug.BuildInfo) bool {
	if about.Main.Path == ModulePath {
		return about.Path == ModulePath+"/cmd/cluster"
	}
	return slices.ContainsFunc(about.Deps, func(m *debug.Module) bool { return m.Path == ModulePath })
}

// Find returns the binary at path, or the binaries in that directory. If the directory has a
// SHA256SUMS file, that must list each binary with its checksum.
func Find(path string) ([]File, error) {
	about, err := os.Stat(path)
	if err != nil {
		return nil, fmt.Errorf("read binary: %w", err)
	}
	if !about.IsDir() {
		b, err := Inspect(path)
		return []File{b}, err
	}
	entries, err := os.ReadDir(path)
	if err != nil {
		return nil, fmt.Errorf("read binary: %w", err)
	}
	sums, err := readChecksums(filepath.Join(path, checksumsFile))
	if err != nil {
		return nil, err
	}
	var all []File
	for _, e := range entries {
		b, err := Inspect(filepath.Join(path, e.Name()))
		if err != nil {
			continue // the directory also has packages and checksums
		}
		want, isListed := sums[e.Name()]
		if sums != nil && !isListed {
			return nil, fmt.Errorf("read binary %s: SHA256SUMS does not list it: move it out of the directory, or specify the file itself", b.Path)
		}
		if isListed && want != b.SHA256 {
			return nil, fmt.Errorf("read binary %s: the checksum does not match SHA256SUMS: copy the file again", b.Path)
		}
		if i := slices.IndexFunc(all, func(o File) bool { return o.OS == b.OS && o.Arch == b.Arch }); i >= 0 {
			return nil, fmt.Errorf("read binaries: %s and %s are both for %s/%s: specify one file", all[i].Path, b.Path, b.OS, b.Arch)
		}
		all = append(all, b)
	}
	if len(all) == 0 {
		return nil, fmt.Errorf("read binaries: %s contains no cluster binary: build them with `make release`", path)
	}
	return all, nil
}

// maxBinarySize limits how much of a file is read. The directory could contain huge unrelated
// files.
const maxBinarySize = 1 << 30

// readExecutable reads a file, or returns nil if it does not start like an executable.
func readExecutable(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	start := make([]byte, magicLength)
	if n, err := io.ReadFull(f, start); err != nil || !hasExecutableMagic(start[:n]) {
		return nil, nil
	}
	rest, err := io.ReadAll(io.LimitReader(f, maxBinarySize))
	return append(start, rest...), err
}

// Inspect returns the platform and checksum of a cluster binary.
func Inspect(path string) (File, error) {
	text, err := readExecutable(path)
	if err != nil {
		return File{}, fmt.Errorf("read binary: %w", err)
	}
	about, err := readBuildInfo(text)
	if err != nil || !isClusterBinary(about) {
		return File{}, cluster.Errorf(cluster.CodeInvalid, "read binary %s: not a cluster binary: build one with `make build` or `make release`", path)
	}
	b := File{Path: path}
	for _, s := range about.Settings {
		switch s.Key {
		case "GOOS":
			b.OS = s.Value
		case "GOARCH":
			b.Arch = s.Value
		}
	}
	sum := sha256.Sum256(text)
	b.SHA256 = hex.EncodeToString(sum[:])
	return b, nil
}

// readChecksums returns the checksums in a file, or nil if it does not exist.
func readChecksums(path string) (map[string]string, error) {
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read checksums: %w", err)
	}
	return parseChecksums(string(text)), nil
}

// parseChecksums parses the output of sha256sum, and returns the checksums by file name.
func parseChecksums(text string) map[string]string {
	sums := map[string]string{}
	for line := range strings.Lines(strings.TrimPrefix(text, "\ufeff")) {
		if sum, name, ok := strings.Cut(strings.TrimRight(line, "\r\n"), " "); ok {
			sums[strings.TrimPrefix(strings.TrimLeft(name, " *"), "./")] = strings.ToLower(sum)
		}
	}
	return sums
}

// ModulePath is the path of this Go module.
const ModulePath = "github.com/cluster/cluster"
