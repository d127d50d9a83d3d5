package composecmd

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/cluster/cluster/cmd/internal/project/imagebuild"
	"github.com/cluster/cluster/internal/project/composefile"
	"github.com/cluster/cluster/server/api"
)

// mustLoad writes the files into the new working directory "shop", and loads the project there.
func mustLoad(t *testing.T, o composefile.Options, files map[string]string) *composefile.Project {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "shop")
	for name, text := range files {
		file := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, []byte(text), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	t.Chdir(dir)
	p, err := composefile.Load(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestBuildSecretIsRelativeToTheProject(t *testing.T) {
	p := mustLoad(t, composefile.Options{Files: []string{"app/compose.yaml"}}, map[string]string{"app/key": "k", "app/Dockerfile": "FROM scratch",
		"app/compose.yaml": "{services: {web: {build: {secrets: [key]}}}, secrets: {key: {file: key}}}"})
	if _, err := imagebuild.FromCompose(p.Project, p.Services["web"].Build, "", api.ImageBuildRequest{}); err != nil {
		t.Error(err)
	}
}
