package imagebuild

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/cluster/cluster/internal/build/buildcontext"
	"github.com/cluster/cluster/internal/build/dockerfile"
	"github.com/cluster/cluster/server/api"
)

func TestIgnoreFilePrecedence(t *testing.T) {
	for want, ignores := range map[string][]string{
		"a.txt b.txt":        nil,
		"b.txt":              {".dockerignore", "\ufeffa.txt\r\n", ".containerignore", "b.txt"},
		"a.txt":              {".dockerignore", "a.txt", "Containerfile.dockerignore", "b.txt"},
		"":                   {".containerignore", "*.txt"},
		"save it as UTF-8\n": {".dockerignore", "\xff\xfea\x00"},
	} {
		var s Spec
		if err := s.SetContext(writeFiles(t, append(ignores, "Containerfile", "FROM scratch", "a.txt", "", "b.txt", "")...)); err != nil {
			t.Fatal(err)
		}
		if err := s.LoadDockerfile(""); err != nil {
			t.Fatal(err)
		}
		contexts, err := s.openContexts("")
		if strings.HasSuffix(want, "\n") {
			if !strings.HasSuffix(fmt.Sprintln(err), want) {
				t.Errorf("got %v, want %q", err, want)
			}
			continue
		}
		if err != nil {
			t.Fatal(err)
		}
		files, err := contexts.trees[dockerfile.MainContext].Select(t.Context(), buildcontext.Query{Path: "*.txt"})
		contexts.close()
		var names []string
		for _, file := range files {
			names = append(names, file.Name)
		}
		if got := strings.Join(names, " "); got != want || err != nil {
			t.Errorf("%q: got %q and %v, want %q", ignores, got, err, want)
		}
	}
}

func TestOnlyCredentialsOfUsedRegistriesAreSent(t *testing.T) {
	t.Setenv("DOCKER_CONFIG", writeFiles(t, "config.json", `{"auths": {"used.example": {"username": "a", "password": "1"},
		"other.example": {"username": "b", "password": "2"}}}`))
	var s Spec
	s.loadCredentials(t.Context(), []string{"used.example/app:1", "docker.io/library/alpine:3"}, func(text string) { t.Error(text) })
	if len(s.Credentials) != 1 || s.Credentials["used.example"].Username != "a" {
		t.Errorf("got credentials for %v", s.Credentials)
	}
}

func TestFromCompose(t *testing.T) {
	dir := writeFiles(t, "docker/File", "FROM scratch", "key", "from file", "assets/logo", "")
	project := &types.Project{Environment: types.Mapping{"TOKEN": "from env"},
		Secrets: types.Secrets{"key": {File: filepath.Join(dir, "key")}, "token": {Environment: "TOKEN"}}}
	section := &types.BuildConfig{Context: dir, Dockerfile: "docker/File", Target: "prod", Network: "none",
		Args: types.NewMappingWithEquals([]string{"A=1", "UNSET"}), ExtraHosts: types.HostsList{"db": {"10.0.0.7"}},
		Secrets:            []types.ServiceSecretConfig{{Source: "key", Target: "renamed"}, {Source: "token"}},
		AdditionalContexts: types.Mapping{"assets": filepath.Join(dir, "assets"), "base": "docker-image://alpine", "other": "service:other"}}
	s, err := FromCompose(project, section, "linux/arm64", api.ImageBuildRequest{})
	if err != nil || Unsupported(section) != "" {
		t.Fatal(err, Unsupported(section))
	}
	got := fmt.Sprintf("%s %s %s %s %s %q %s %s", s.Dockerfile, s.Target, s.Job.Architecture, s.Job.NetworkMode, s.BuildArgs, s.ExtraHosts, s.Secrets, s.Contexts)
	if want := `FROM scratch prod arm64 none map[A:1] ["10.0.0.7\tdb"] map[renamed:from file token:from env] map[assets: base:alpine]`; got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
	for _, section := range []types.BuildConfig{{Context: "https://example.com/app.git"}, {Context: dir, SSH: types.SSHConfig{{ID: "default"}}},
		{Context: dir, AdditionalContexts: types.Mapping{"base": "oci-layout:///base"}}} {
		if Unsupported(&section) == "" {
			t.Errorf("%+v counts as supported", section)
		}
	}
}
