// This file detects a Compose file as the argument of a job command.

package jobcmd

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/internal/project/composefile"
	"github.com/cluster/cluster/jobspec"
)

// Compose implements `job run`, `job plan` and `job validate` for a Compose file.
type Compose struct {
	Run, Plan, Validate func(*cli.Context, composefile.Options) error
}

// composeFileError is returned for a job file that is a Compose file. The job commands then handle it
// as a project.
type composeFileError struct{ options composefile.Options }

func (composeFileError) Error() string { return "the file is a Compose file" }

// isComposeFile reports whether the argument of a job command is a Compose file.
func isComposeFile(c *cli.Context, name string, text []byte) bool {
	text, err := cluster.Text(text)
	if err != nil {
		return false
	}
	kind := jobspec.Kind(text)
	return kind == jobspec.KindCompose || kind == jobspec.KindYAML && strings.Contains(filepath.Base(name), "compose")
}

// newComposeFileError checks that the flags of a job command apply to a Compose file.
func newComposeFileError(c *cli.Context, name string, text []byte) error {
	if cli.IsURL(name) {
		return errors.New("read job file: it is a Compose file, which can refer to local files: download it, and run `cluster compose up`")
	}
	for _, flag := range []string{"var", "var-file", "json", "check-index", "output", "preserve-counts", "preserve-resources", "eval-priority", "json-output", "t"} {
		if c.IsSet(flag) {
			return fmt.Errorf("read job file: -%s does not apply to a Compose file: see `cluster compose up -h` and `cluster compose convert -h`", flag)
		}
	}
	return composeFileError{composefile.Options{Files: []string{name}, Environ: os.Environ(), Stdin: bytes.NewReader(text)}}
}
