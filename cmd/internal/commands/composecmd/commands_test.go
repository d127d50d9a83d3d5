package composecmd

import (
	"context"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/compose-spec/compose-go/v2/format"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/internal/project/composefile"
	"github.com/cluster/cluster/internal/project/deploy"
	"github.com/cluster/cluster/server/api"
)

func TestCopyTarget(t *testing.T) {
	const missing, file = fs.ModeIrregular, fs.FileMode(0)
	for _, test := range []struct {
		source, destination string // a source that ends in "/" is a directory
		mode                fs.FileMode
		want                string
	}{
		{"a", "/etc", fs.ModeDir, "/etc a"},
		{"./", "/etc", fs.ModeDir, "/etc ."},
		{"../", "/etc", fs.ModeDir, "/etc ."},
		{"a", "/etc/b", file, "/etc/ b"},
		{"a", "/b", missing, "/ b"},
		{"a/", "/etc/b/", missing, "/etc/ b"},
		{"./", "/etc/b/.", missing, "/etc/ b"},
		{"a", "/etc/b/", missing, "does not exist"},
		{"a/", "/etc/b", file, "cannot replace a file"},
		{"a", "/dev/null", fs.ModeDevice, "neither a directory nor a regular file"},
	} {
		source, isDir := strings.CutSuffix(test.source, "/")
		dir, name, err := copyTarget(source, isDir, test.destination, test.mode != missing, test.mode)
		if err == nil && dir+" "+name != test.want || err != nil && !strings.Contains(err.Error(), test.want) {
			t.Errorf("%s to %s: got %q, %q, %v; want %q", test.source, test.destination, dir, name, err, test.want)
		}
	}
}

func TestOneOffBindSource(t *testing.T) {
	dir := t.TempDir()
	for name, text := range map[string]string{"compose.yaml": `{name: shop, services: {db: {image: db, volumes: ["./data:/data"]}}}`, "sub/dump.sql": ""} {
		os.MkdirAll(filepath.Join(dir, "sub"), 0o755)
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	t.Chdir(filepath.Join(dir, "sub"))
	source, err := composefile.Load(context.Background(), composefile.Options{})
	if err != nil {
		t.Fatal(err)
	}
	for flag, want := range map[string]string{
		"./dump.sql:/x:ro":           "sub/dump.sql",
		dir + "/sub/dump.sql:/x:ro":  "sub/dump.sql",
		"../data/wal:/x":             "data/wal",
		dir + "/data:/x":             "data",
		".:/backup":                  dir + "/sub",
		"./only-on-the-node:/x:ro":   dir + "/sub/only-on-the-node",
		"/etc/passwd:/etc/passwd:ro": "/etc/passwd",
	} {
		v, err := format.ParseVolume(flag)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := (&composeProject{source: source}).oneOffBindSource(v); got != want {
			t.Errorf("-v %s: got %q, %v; want %q", flag, got, err, want)
		}
	}
}

func TestListFormats(t *testing.T) {
	rows := []imageRow{{ContainerName: "shop-web-1", Tag: "7"}, {ContainerName: "db", Tag: "latest"}}
	for flag, want := range map[string]string{
		"":                                   "Name\nshop-web-1\ndb\n",
		`{{.ContainerName}}\t{{upper .Tag}}`: "shop-web-1\t7\ndb\tLATEST\n",
		`table {{.Tag}}\t{{json .Size}}`:     "Tag     Size\n7       0\nlatest  0\n",
		"json":                               `"Tag":"7","Size":0}` + "\n{",
		"yaml":                               "expected table, json, or a template",
		"{{.Missing}}":                       "--format json shows the fields",
	} {
		var out strings.Builder
		app := &cli.App{Stdout: &out, Terminal: func() (cli.TerminalSize, bool) { return cli.TerminalSize{}, false }}
		f, err := parseListFormat(flag)
		if err == nil {
			err = printRows(app.NewContext(context.Background()), f, rows, []string{"Name"}, func(r imageRow) []string { return []string{r.ContainerName} })
		}
		if err != nil {
			out.WriteString(err.Error())
		}
		if got := out.String(); got != want && (strings.HasSuffix(want, "\n") || !strings.Contains(got, want)) {
			t.Errorf("--format %s: got %q, want %q", flag, got, want)
		}
	}
}

func TestImageRows(t *testing.T) {
	pushed := []api.ImageListStub{{PushedImage: cluster.PushedImage{Name: "docker.io/library/app:1", ID: "sha256:aa", Parts: []cluster.ImagePart{{Size: 1}, {Size: 2}}}}}
	for image, want := range map[string]imageRow{
		"app:1":                {ID: "sha256:aa", Repository: "app", Tag: "1", Size: 3},
		"nginx:1.27@sha256:bb": {ID: "sha256:bb", Repository: "nginx", Tag: "1.27"},
		"nginx@sha256:bb":      {ID: "sha256:bb", Repository: "nginx"},
		"registry:5000/app":    {Repository: "registry:5000/app", Tag: "latest"},
	} {
		if got := newImageRow(deploy.ContainerStatus{Image: image}, pushed); got != want {
			t.Errorf("%s: got %+v, want %+v", image, got, want)
		}
	}
}
