// This file writes the private directory of a run.

package projectdriver

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"

	"github.com/cluster/cluster/internal/project/syncjob"
	"github.com/cluster/cluster/server/api"
)

// runDir is the host directory of one task. Only root can enter it.
type runDir string

func (d runDir) root() string   { return filepath.Join(string(d), "root") }
func (d runDir) source() string { return filepath.Join(string(d), "source") }
func (d runDir) temp() string   { return filepath.Join(string(d), "tmp") }

// create creates the directory without source. It discards what an interrupted start has left.
func (d runDir) create() error {
	if err := d.remove(); err != nil {
		return err
	}
	if err := os.MkdirAll(string(d), 0o700); err != nil {
		return err
	}
	if err := os.Mkdir(d.root(), 0o755); err != nil {
		return err
	}
	if err := os.Mkdir(d.temp(), 0o700); err != nil {
		return err
	}
	return os.Chown(d.temp(), nobodyID, nobodyID)
}

func (d runDir) remove() error { return os.RemoveAll(string(d)) }

// writeSource writes an upload, which can be empty.
func (d runDir) writeSource(files map[string]string) error {
	if err := os.Mkdir(d.source(), 0o755); err != nil {
		return err
	}
	for name, content := range files {
		if !filepath.IsLocal(name) {
			return fmt.Errorf("%.200q is not a relative path inside the project", name)
		}
		if err := writeFile(filepath.Join(d.source(), name), []byte(content)); err != nil {
			return err
		}
	}
	return nil
}

func (d runDir) writeSpec(spec api.ProjectRunSpec) error {
	text, err := json.Marshal(spec)
	if err != nil {
		return err
	}
	return writeFile(filepath.Join(d.root(), syncjob.SpecFile), text)
}

// writeFile creates a file and its missing parents, which the task's user may read.
func writeFile(name string, content []byte) error {
	if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
		return err
	}
	return os.WriteFile(name, content, 0o644)
}
