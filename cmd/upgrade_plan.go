// This file selects the binaries and the node order for `cluster upgrade`.

package cmd

import (
	"bufio"
	"cmp"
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
	"github.com/cluster/cluster/server/api"
)

// binaryFile is a cluster binary for one platform.
type binaryFile struct {
	path   string
	os     string
	arch   string // GOARCH
	sha256 string
}

// isClusterBinary reports whether a Go binary is the cluster command, or depends on this module and
// so might embed it. The receiving node verifies the latter.
func isClusterBinary(about *debug.BuildInfo) bool {
	if about.Main.Path == modulePath {
		return about.Path == modulePath+"/cmd/cluster"
	}
	return slices.ContainsFunc(about.Deps, func(m *debug.Module) bool { return m.Path == modulePath })
}

// findBinaries returns the binary at path, or the binaries in that directory. These must match a
// SHA256SUMS file in the directory, if there is one.
func findBinaries(path string) ([]binaryFile, error) {
	about, err := os.Stat(path)
	if err != nil {
		return nil, fmt.Errorf("read binary: %w", err)
	}
	if !about.IsDir() {
		b, err := inspectBinary(path)
		return []binaryFile{b}, err
	}
	entries, err := os.ReadDir(path)
	if err != nil {
		return nil, fmt.Errorf("read binary: %w", err)
	}
	sums, err := readChecksums(filepath.Join(path, "SHA256SUMS"))
	if err != nil {
		return nil, err
	}
	var all []binaryFile
	for _, e := range entries {
		b, err := inspectBinary(filepath.Join(path, e.Name()))
		if err != nil {
			continue // the directory also has packages and checksums
		}
		if want, ok := sums[e.Name()]; ok && want != b.sha256 {
			return nil, fmt.Errorf("read binary %s: the checksum does not match SHA256SUMS: copy the file again", b.path)
		}
		if i := slices.IndexFunc(all, func(o binaryFile) bool { return o.os == b.os && o.arch == b.arch }); i >= 0 {
			return nil, fmt.Errorf("read binaries: %s and %s are both for %s/%s: specify one file", all[i].path, b.path, b.os, b.arch)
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

// inspectBinary returns the platform and checksum of a cluster binary.
func inspectBinary(path string) (binaryFile, error) {
	text, err := readExecutable(path)
	if err != nil {
		return binaryFile{}, fmt.Errorf("read binary: %w", err)
	}
	about, err := readBuildInfo(text)
	if err != nil || !isClusterBinary(about) {
		return binaryFile{}, cluster.Errorf(cluster.CodeInvalid, "read binary %s: not a cluster binary: build one with `make build` or `make release`", path)
	}
	b := binaryFile{path: path}
	for _, s := range about.Settings {
		switch s.Key {
		case "GOOS":
			b.os = s.Value
		case "GOARCH":
			b.arch = s.Value
		}
	}
	sum := sha256.Sum256(text)
	b.sha256 = hex.EncodeToString(sum[:])
	return b, nil
}

// readChecksums parses the output of sha256sum. A missing file yields no checksums.
func readChecksums(path string) (map[string]string, error) {
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read checksums: %w", err)
	}
	defer f.Close()
	sums := map[string]string{}
	lines := bufio.NewScanner(f)
	for lines.Scan() {
		if sum, name, ok := strings.Cut(lines.Text(), " "); ok {
			sums[strings.TrimLeft(name, " *")] = strings.ToLower(sum)
		}
	}
	return sums, lines.Err()
}

// upgradeTarget is a node to upgrade.
type upgradeTarget struct {
	ID     cluster.ID
	Name   string
	Server bool
	Leader bool
	app    *api.Binary
	build  binaryFile
}

// role returns "leader", "server" or "client".
func (u *upgradeTarget) role() string {
	switch {
	case u.Leader:
		return "leader"
	case u.Server:
		return "server"
	}
	return "client"
}

// orderTargets returns the live nodes in upgrade order, and the names of the unreachable ones.
// Servers come first, because older clients work with newer servers. The leader is the last server,
// so that leadership changes only once.
func orderTargets(view *api.ClusterView, nodes []api.NodeListStub) (alive []upgradeTarget, lost []string) {
	known := map[cluster.ID]bool{}
	for _, s := range view.Servers {
		known[s.ID] = true
		switch s.Status {
		case "alive":
			alive = append(alive, upgradeTarget{ID: s.ID, Name: s.Name, Server: true, Leader: s.ID == view.Leader})
		case "left":
		default:
			lost = append(lost, cmp.Or(s.Name, s.ID.Short()))
		}
	}
	for _, n := range nodes {
		switch {
		case known[n.ID]:
		case n.Status == cluster.NodeStatusReady:
			alive = append(alive, upgradeTarget{ID: n.ID, Name: n.Name})
		default:
			lost = append(lost, cmp.Or(n.Name, n.ID.Short()))
		}
	}
	rank := map[string]int{"server": 0, "leader": 1, "client": 2}
	slices.SortStableFunc(alive, func(a, b upgradeTarget) int {
		return cmp.Or(cmp.Compare(rank[a.role()], rank[b.role()]), cmp.Compare(a.Name, b.Name), a.ID.Compare(b.ID))
	})
	slices.Sort(lost)
	return alive, lost
}

// assignBinaries picks a binary for each node and omits nodes that already run it. It reports the
// problems of all nodes before any is changed.
func assignBinaries(nodes []upgradeTarget, builds []binaryFile) (todo []upgradeTarget, err error) {
	var problems []error
	for _, n := range nodes {
		i := slices.IndexFunc(builds, func(b binaryFile) bool { return b.os == n.app.OS && b.arch == n.app.Arch })
		switch {
		case i < 0:
			problems = append(problems, fmt.Errorf("node %s needs a binary for %s/%s: build all architectures with `make release` and specify their directory", n.Name, n.app.OS, n.app.Arch))
		case n.app.SHA256 == builds[i].sha256:
		case n.app.Refusal != "":
			problems = append(problems, fmt.Errorf("node %s cannot be upgraded remotely: %s", n.Name, n.app.Refusal))
		default:
			n.build = builds[i]
			todo = append(todo, n)
		}
	}
	return todo, errors.Join(problems...)
}

// hasCaughtUp reports whether the cluster has a leader and the server has reached index.
func hasCaughtUp(view *api.ClusterView, id cluster.ID, index uint64) bool {
	i := slices.IndexFunc(view.Servers, func(s api.ServerView) bool { return s.ID == id })
	return !view.Leader.IsZero() && i >= 0 && view.Servers[i].Copy != nil && view.Servers[i].Copy.LastIndex >= index
}

// newestIndex returns the highest Raft index of any server.
func newestIndex(view *api.ClusterView) (index uint64) {
	for _, s := range view.Servers {
		if s.Copy != nil {
			index = max(index, s.Copy.LastIndex)
		}
	}
	return index
}
