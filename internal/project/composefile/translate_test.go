package composefile

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/txtar"

	"github.com/cluster/cluster/cluster/storytest"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/projectdir"
)

// TestBundles translates the project in each file of testdata/bundles, with the record in record.json
// if it has one. A change to a job's text restarts that service in deployed projects.
func TestBundles(t *testing.T) {
	storytest.Play(t, "testdata/bundles", func(t *testing.T, text string) string {
		const marker = "-- bundle --\n"
		input, _, _ := strings.Cut(text, marker)
		dir, record := t.TempDir(), project.Record{}.Clone()
		for _, f := range txtar.Parse([]byte(input)).Files {
			file := filepath.Join(dir, f.Name)
			err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, f.Data, 0o644), os.Chmod(file, 0o644))
			if err == nil && f.Name == "record.json" {
				record, err = project.DecodeRecord(string(f.Data))
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		p, err := Load(t.Context(), Options{Name: "shop", Files: []string{filepath.Join(dir, "compose.yaml")}})
		if err != nil {
			t.Fatal(err)
		}
		source := &Translator{Project: p, Files: &projectdir.Files{Dir: dir, Home: "/home/ada"}}
		return input + marker + formatBundle(source.Translate(record))
	})
}

func formatBundle(b *project.Bundle) string {
	var text strings.Builder
	line := func(name string, value any) {
		if s := fmt.Sprintf("%+v", value); s != "" && s != "[]" {
			fmt.Fprintf(&text, "%s: %s\n", name, s)
		}
	}
	line("declared", b.Declared)
	line("record", b.Record.Encode())
	for _, name := range slices.Sorted(maps.Keys(b.Volumes)) {
		settings, _ := json.Marshal(b.Volumes[name])
		line("volume", string(settings))
	}
	for _, service := range slices.Sorted(maps.Keys(b.Images)) {
		line("image of "+service, b.Images[service])
	}
	for _, p := range b.Problems {
		p.Position = filepath.Base(p.Position)
		line(fmt.Sprintf("problem (service %q, code %q, fatal %t)", p.Service, p.Code, p.Fatal), p)
	}
	for _, j := range b.Jobs {
		line("\nservices", j.Services)
		line("depends on", j.DependsOn)
		line("volumes", j.Volumes)
		line("unbound", j.Unbound)
		line("host paths", j.HostPaths)
		line("hosts", j.Hosts)
		line("files in "+j.FilesImage, j.Files)
		for _, key := range slices.Sorted(maps.Keys(j.Items)) {
			line("item "+key+" of "+j.Variable, strconv.Quote(fmt.Sprintf("%+v", j.Items[key])))
		}
		text.Write(j.HCL)
	}
	return text.String()
}
