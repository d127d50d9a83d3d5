package composefile

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/projectdir"
)

func TestEncryptedFilesAreRefused(t *testing.T) {
	const (
		value  = "ENC[AES256_GCM,data:eA==,iv:eA==,tag:eA==,type:str]"
		dotenv = "PORT=" + value + "\nsops_mac=" + value + "\n"
		yaml   = "sops:\n  mac: " + value + "\n"
	)
	for _, c := range []struct {
		service, top, environ string
		files                 []string
		want                  string // "" means that it is accepted
	}{
		{top: yaml, want: "compose.yaml is still encrypted"},
		{files: []string{".env", dotenv}, want: ".env is still encrypted"},
		{service: `ports: ["${PORT}:80"]`, files: []string{".env", dotenv}, want: ".env is still encrypted"},
		{service: `ports: ["${PORT}:80"]`, files: []string{".env", dotenv}, environ: "PORT=80"},
		{service: "env_file: app.env", files: []string{"app.env", dotenv}, want: "app.env is still encrypted"},
		{service: `environment: {URL: "db://$A@db"}`, environ: "A=" + value, want: "the value of URL is still encrypted"},
		{service: "secrets: [s]", top: "secrets: {s: {file: s}}", files: []string{"s", yaml}, want: "secrets.s: s is still encrypted"},
		{service: "secrets: [s]", top: "secrets: {s: {environment: A}}", environ: "A=" + value, want: "the value of A is still encrypted"},
		{service: "configs: [c]", top: "configs: {c: {file: c}}", files: []string{"c", yaml}, want: "configs.c: c is still encrypted"},
		{service: `volumes: ["./c:/c:ro"]`, files: []string{"c", yaml}, want: "volumes: c is still encrypted"},
		{service: `volumes: [".:/c:ro"]`, top: "secrets: {unused: {file: c}}", files: []string{"c", yaml}, environ: "UNUSED=" + value},
	} {
		dir := t.TempDir()
		for pair := range slices.Chunk(append(c.files, "compose.yaml", "services:\n  web:\n    image: app\n    "+c.service+"\n"+c.top), 2) {
			if err := os.WriteFile(filepath.Join(dir, pair[0]), []byte(pair[1]), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		got := ""
		if p, err := Load(t.Context(), Options{Name: "shop", Dir: dir, Environ: strings.Fields(c.environ)}); err != nil {
			got = err.Error()
		} else {
			for _, problem := range (&Translator{Project: p, Files: &projectdir.Files{Dir: dir}}).Translate(project.Record{}.Clone()).Problems {
				if problem.Fatal {
					got += problem.String()
				}
			}
		}
		if !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%+v gives %q", c, got)
		}
	}
}
