// This file sets damaged files aside, and checks the small files that stand alone.

package repair

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"github.com/cluster/cluster/agent/internal/datadir"
	"github.com/cluster/cluster/driver/docker"
	"github.com/cluster/cluster/internal/files/atomicfile"
)

// damagedDir is the parent of the dated directories.
const damagedDir = "damaged"

func exists(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

func (p *planner) relative(path string) string {
	return strings.TrimPrefix(path, p.DataDir+string(filepath.Separator))
}

// setAside moves a path to the dated directory, unless it is missing. A path on another file system
// gets such a directory beside it.
func (p *planner) setAside(path string) error {
	if !exists(path) {
		return nil
	}
	move := func(root, name string) error {
		p.KeptIn = filepath.Join(root, damagedDir, p.date)
		to := filepath.Join(p.KeptIn, name)
		if err := os.MkdirAll(filepath.Dir(to), 0o700); err != nil {
			return err
		}
		return errors.Join(os.Rename(path, to), atomicfile.SyncDir(filepath.Dir(path)))
	}
	err := move(p.DataDir, p.relative(path))
	if errors.Is(err, syscall.EXDEV) {
		err = move(filepath.Split(path))
	}
	return err
}

// replace plans to give a damaged or missing file new content.
func (p *planner) replace(path, action, text string) {
	p.add(path, describe(path), action, func() error {
		if err := p.setAside(path); err != nil {
			return err
		}
		return datadir.WriteFile(path, text)
	})
}

// discard plans to set a damaged path aside.
func (p *planner) discard(path, consequence string) {
	p.add(path, describe(path), "set it aside; "+consequence, func() error { return p.setAside(path) })
}

// describe names the problem of a path that is unusable.
func describe(path string) string {
	if !exists(path) {
		return "missing"
	}
	return "damaged"
}

// checkDisposableFiles discards the damaged files that the agent can do without, but cannot ignore.
func (p *planner) checkDisposableFiles() {
	for _, file := range []struct {
		path, consequence string
		isValid           func(string) bool
	}{
		{p.dir.Format(), "the agent writes it again", func(text string) bool {
			version, err := strconv.Atoi(text)
			return err == nil && version > 0
		}},
		{filepath.Join(p.dir.Identity(), "servers.json"), "gossip provides the addresses", func(text string) bool {
			return json.Valid([]byte(text))
		}},
		{filepath.Join(p.dir.Tunnel(), "key"), "the agent generates a new WireGuard key", func(text string) bool {
			key, err := base64.StdEncoding.DecodeString(text)
			return err == nil && len(key) == 32
		}},
	} {
		if text, err := os.ReadFile(file.path); err == nil && !file.isValid(strings.TrimSpace(string(text))) {
			p.discard(file.path, file.consequence)
		}
	}
}

// checkEngine restores the choice of container engine. Detecting it again could pick the other
// engine, which has none of the containers' named volumes.
func (p *planner) checkEngine() {
	text, err := os.ReadFile(p.dir.Engine())
	saved := strings.Trim(string(text), " \r\n\t\x00")
	if saved == docker.EngineDocker || saved == docker.EngineBuiltIn {
		return
	}
	const action = "select the container engine that the node has used"
	switch {
	case saved != "" && strings.HasPrefix(docker.EngineDocker, saved):
		p.replace(p.dir.Engine(), action, docker.EngineDocker+"\n")
	case saved != "" && strings.HasPrefix(docker.EngineBuiltIn, saved),
		exists(filepath.Join(p.dir.Containers(), "tasks")) && !exists(p.dir.Docker()):
		p.replace(p.dir.Engine(), action, docker.EngineBuiltIn+"\n")
	case err == nil:
		p.discard(p.dir.Engine(), "the agent selects a container engine again")
	}
}
