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

// binaryFile is a program for one kind of machine.
type binaryFile struct {
	path   string
	os     string
	arch   string // as Go calls it
	sha256 string
}

// isClusterBinary reports whether a file that Go built is this program, or one of another module that can be: the node that gets it asks.
func isClusterBinary(about *debug.BuildInfo) bool {
	if about.Main.Path == modulePath {
		return about.Path == modulePath+"/cmd/cluster"
	}
	return slices.ContainsFunc(about.Deps, func(m *debug.Module) bool { return m.Path == modulePath })
}

// findBinaries are the programs that path is, or that lie in the folder path. What a file SHA256SUMS beside them says of them must be true.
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
			continue // packages and checksums lie there too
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

// maxBinarySize is how long a program may be. What else lies in a folder may be any disk's image.
const maxBinarySize = 1 << 30

// readExecutable reads a file if it begins as programs do.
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

// inspectBinary says for which machine a program is.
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

// readChecksums reads what sha256sum writes; a file that is not there says nothing.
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

// upgradeTarget is a node that gets another program.
type upgradeTarget struct {
	ID     cluster.ID
	Name   string
	Server bool
	Leader bool
	app    *api.Program
	build  binaryFile
}

// role is what the node is, for people.
func (u *upgradeTarget) role() string {
	switch {
	case u.Leader:
		return "leader"
	case u.Server:
		return "server"
	}
	return "client"
}

// orderTargets are the nodes that live, in the order in which they are upgraded, and the names of those that do not. Servers come first, since
// older clients understand newer servers, and of them the leader last, so that leadership changes once.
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

// assignBinaries gives each node its program, and leaves out those that run it. What stands in the way of any is said before one is touched.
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

// hasCaughtUp reports whether the server's copy of the state reaches index, and somebody leads.
func hasCaughtUp(view *api.ClusterView, id cluster.ID, index uint64) bool {
	i := slices.IndexFunc(view.Servers, func(s api.ServerView) bool { return s.ID == id })
	return !view.Leader.IsZero() && i >= 0 && view.Servers[i].Copy != nil && view.Servers[i].Copy.LastIndex >= index
}

// newestIndex is that of the newest entry that any server has.
func newestIndex(view *api.ClusterView) (index uint64) {
	for _, s := range view.Servers {
		if s.Copy != nil {
			index = max(index, s.Copy.LastIndex)
		}
	}
	return index
}
