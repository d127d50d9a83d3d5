// This file fingerprints the host's java and QEMU binaries, and what the node allows.

package jail

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver/container"
	"github.com/cluster/cluster/internal/files/fstree"
)

// attributes returns what tasks of the named driver are allowed, for the scheduler.
func (o Options) attributes(name string) map[string]string {
	if name == Exec2 {
		return map[string]string{cluster.AttributeUnveilByTask: fmt.Sprint(o.UnveilByTask)}
	}
	if name != Qemu {
		caps, _ := container.Capabilities(o.AllowCaps, []string{"ALL"})
		if all, _ := container.Capabilities([]string{"ALL"}, nil); len(caps) == len(all) {
			caps = []string{"ALL"}
		}
		return map[string]string{cluster.AttributeAllowCaps: strings.ToLower(cluster.AttributeList(caps))}
	}
	_, err := fileGID("/dev/kvm")
	attributes := map[string]string{cluster.AttributeKVM: fmt.Sprint(err == nil)}
	for key, list := range map[string][]string{cluster.AttributeAllowEmulators: o.EmulatorsAllowlist, cluster.AttributeAllowQemuArgs: o.ArgsAllowlist} {
		if len(list) > 0 {
			attributes[key] = cluster.AttributeList(list)
		}
	}
	return attributes
}

// hostBinary caches the version of a host binary until the file changes.
type hostBinary struct {
	name        string // looked up in PATH
	versionFlag string
	parse       func(output string) binaryInfo
	missingMsg  string

	mu      sync.Mutex
	modTime time.Time // of the binary when it was cached
	cached  binaryInfo
}

type binaryInfo struct {
	path                 string // with symbolic links resolved
	version, runtime, vm string
}

// requiredBinary returns the binary that a driver needs, or nil if it needs none.
func requiredBinary(driver string) *hostBinary {
	switch driver {
	case Java:
		return &hostBinary{name: "java", versionFlag: "-version", parse: parseJavaVersion, missingMsg: "this node has no java: install a Java runtime"}
	case Qemu:
		return &hostBinary{name: defaultQemu().Emulator, versionFlag: "--version", parse: parseQemuVersion, missingMsg: "this node has no " + defaultQemu().Emulator + ": install QEMU"}
	}
	return nil
}

// find locates the binary and returns its version information.
func (b *hostBinary) find(ctx context.Context) (binaryInfo, error) {
	named, err := exec.LookPath(b.name)
	if err != nil {
		return binaryInfo{}, errors.New(b.missingMsg)
	}
	real, err := filepath.EvalSymlinks(named)
	if err != nil {
		return binaryInfo{}, fmt.Errorf("find %s: %w", b.name, err)
	}
	info, err := os.Stat(real)
	if err != nil {
		return binaryInfo{}, fmt.Errorf("find %s: %w", b.name, err)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.cached.path == real && b.modTime.Equal(info.ModTime()) {
		return b.cached, nil
	}
	output, err := exec.CommandContext(ctx, real, b.versionFlag).CombinedOutput()
	if err != nil {
		return binaryInfo{}, fmt.Errorf("get the version of %s: %w", real, err)
	}
	now := b.parse(string(output))
	now.path = real
	b.modTime, b.cached = info.ModTime(), now
	return now, nil
}

var quotedVersion = regexp.MustCompile(`version "([^"]+)"`)

// parseJavaVersion parses the output of `java -version`: one line each for the version, the runtime
// and the VM.
func parseJavaVersion(output string) (f binaryInfo) {
	var rest []string
	for line := range strings.Lines(output) {
		line = strings.TrimSpace(line)
		if match := quotedVersion.FindStringSubmatch(line); match != nil && f.version == "" {
			f.version = match[1]
		} else if f.version != "" && line != "" {
			rest = append(rest, line)
		}
	}
	rest = append(rest, "", "")
	f.runtime, f.vm = rest[0], rest[1]
	return f
}

// mounts returns a mount for the binary's installation directory, unless that is in systemDirs.
func (i binaryInfo) mounts() []container.Mount {
	if slices.ContainsFunc(systemDirs, func(dir string) bool { return fstree.IsWithin(i.path, dir) }) {
		return nil
	}
	home := filepath.Dir(filepath.Dir(i.path))
	return []container.Mount{{Source: home, Target: home, ReadOnly: true}}
}

var plainVersion = regexp.MustCompile(`version (\d[\w.]*)`)

// parseQemuVersion parses the output of an emulator's --version.
func parseQemuVersion(output string) (f binaryInfo) {
	if match := plainVersion.FindStringSubmatch(output); match != nil {
		f.version = match[1]
	}
	return f
}
