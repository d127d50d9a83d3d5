// This file builds programs for tests, and keeps Go's result cache valid for those tests.

package testhost

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
)

// Build compiles a main package into a static binary at path, and calls TrackSources.
func Build(pkg, path string) error {
	if _, err := runGo("build", "-ldflags=-s -w", "-o", path, pkg); err != nil {
		return err
	}
	return TrackSources(pkg)
}

// sourcesTemplate prints the directory of each package of this module, its embedded files and go.mod.
const sourcesTemplate = `{{if and .Module .Module.Main}}{{println .Dir}}{{println .Module.GoMod}}` +
	`{{range .EmbedFiles}}{{printf "%s/%s\n" $.Dir .}}{{end}}{{end}}`

// TrackSources makes Go's result cache run this package's tests again when the sources of a program
// change. The cache knows only what the tests import, and the files that they open. It does not see
// a call from TestMain.
func TrackSources(pkg string) error {
	paths, err := runGo("list", "-deps", "-f", sourcesTemplate, pkg)
	if err != nil {
		return err
	}
	for path := range strings.FieldsFuncSeq(paths, func(r rune) bool { return r == '\n' }) {
		file, err := os.Open(path) // for a directory, the cache covers its entries
		if err != nil {
			return err
		}
		file.Close()
	}
	return nil
}

func runGo(args ...string) (string, error) {
	var stderr strings.Builder
	cmd := exec.Command("go", args...)
	cmd.Env, cmd.Stderr = append(os.Environ(), "CGO_ENABLED=0"), &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("run %s: %w\n%s", cmd, err, &stderr)
	}
	return string(out), nil
}
