package cmd

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"runtime/debug"
	"strings"
	"testing"

	"github.com/cluster/cluster/cmd/internal/binaries"
)

func TestVersionFromBuildInfo(t *testing.T) {
	if !strings.HasPrefix(readRepoFile(t, "go.mod"), "module "+binaries.ModulePath+"\n") {
		t.Errorf("go.mod does not declare module %s", binaries.ModulePath)
	}
	other := debug.Module{Path: "example.com/other", Version: "v9.9.9"}
	commit := []debug.BuildSetting{{Key: "vcs.revision", Value: "abc1234def56"}, {Key: "vcs.modified", Value: "false"}}
	built := func(version string) debug.BuildInfo {
		return debug.BuildInfo{Main: debug.Module{Path: binaries.ModulePath, Version: version}}
	}
	for _, c := range []struct {
		name  string
		built debug.BuildInfo
		want  string
	}{
		{"installed", debug.BuildInfo{Main: debug.Module{Path: binaries.ModulePath, Version: "v1.4.0"}, Deps: []*debug.Module{&other}}, "1.4.0"},
		{"built in its repository", debug.BuildInfo{Main: debug.Module{Path: binaries.ModulePath, Version: "(devel)"}}, devVersion},
		{"tagged, with changes", built("v1.4.0+dirty"), "1.4.0+dirty"},
		{"a tagged prerelease", built("v1.4.0-rc.1"), "1.4.0-rc.1"},
		{"a commit without any tag", built("v0.0.0-20261226120000-abc1234def56"), devVersion + "+abc1234"},
		{"a commit with changes", built("v0.0.0-20261226120000-abc1234def56+dirty"), devVersion + "+abc1234.dirty"},
		{"a commit after an earlier release", built("v0.2.1-0.20261226120000-abc1234def56"), devVersion + "+abc1234"},
		{"a commit after a later release", built("v10.2.4-0.20261226120000-abc1234def56"), "10.2.4-dev+abc1234"},
		{"only the commit is known", debug.BuildInfo{Main: debug.Module{Path: binaries.ModulePath, Version: "(devel)"}, Settings: commit}, devVersion + "+abc1234"},
		{"the commit is another module's", debug.BuildInfo{Main: other, Settings: commit}, devVersion},
		{"nothing is known", debug.BuildInfo{}, devVersion},
		{"part of another program", debug.BuildInfo{Main: other, Deps: []*debug.Module{&other, {Path: binaries.ModulePath, Version: "v1.5.0"}}}, "1.5.0"},
		{"part of another program, from a working tree", debug.BuildInfo{Main: other, Deps: []*debug.Module{{Path: binaries.ModulePath, Version: "v0.0.0", Replace: &debug.Module{Path: ".."}}}}, devVersion},
	} {
		if have := versionIn(&c.built); have != c.want {
			t.Errorf("%s: version = %q, want %q", c.name, have, c.want)
		}
	}
}

func TestChangelogAndNextReleaseMatchReleases(t *testing.T) {
	releases := readRepoFile(t, ".ci/releases")
	newer, headings := nextRelease, "Unreleased\n"
	for line := range strings.Lines(releases) {
		version, _, _ := strings.Cut(line, " ")
		if laterRelease(version, newer) == version {
			t.Errorf("%s is not older than %s: raise nextRelease, and list the newest release first", version, newer)
		}
		if !strings.Contains(readRepoFile(t, "docs/operations/upgrades.md"), "\n## From "+version+"\n") {
			t.Errorf("the upgrade page has no section for %s", version)
		}
		newer, headings = version, headings+version+"\n"
	}
	for pattern, want := range map[string]string{
		`(?m)^## (.*)$`: headings,
		`(?m)^\| (\d+\.\d+\.\d+) \| ([0-9a-f]{7,}) \|`: releases,
	} {
		got := ""
		for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(readRepoFile(t, "CHANGELOG.md"), -1) {
			got += strings.Join(match[1:], " ") + "\n"
		}
		if got != want {
			t.Errorf("the changelog lists\n%sbut .ci/releases requires\n%s", got, want)
		}
	}
}

// TestVersionScript runs .ci/version, which make uses, in a temporary repository.
func TestVersionScript(t *testing.T) {
	if _, err := exec.LookPath("git"); err != nil || runtime.GOOS != "linux" {
		t.Skip("requires Linux and git")
	}
	dir := t.TempDir()
	for _, name := range []string{".ci/version", "cmd/version.go"} {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(readRepoFile(t, name)), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	shell := func(script string) string {
		t.Helper()
		command := exec.Command("bash", "-ec", script)
		command.Dir = dir
		command.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + dir, "GIT_CONFIG_NOSYSTEM=1"}
		out, err := command.CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v: %s", script, err, out)
		}
		return strings.TrimSpace(string(out))
	}
	const commit = "git add .; git -c user.name=test -c user.email=test@example.com commit -qm test"
	for _, step := range []struct{ change, given, want string }{
		{"", "", devVersion},
		{"git init -q; " + commit, "", devVersion + "+COMMIT"},
		{"", "v1.2.3", "1.2.3"},
		{"", "1.2.3-rc.1+b5", "1.2.3-rc.1+b5"},
		{"", "nightly", devVersion + "+nightly"},
		{"git tag v0.2.0", "", "0.2.0"},
		{"echo >>cmd/version.go", "", "0.2.0+dirty"},
		{commit, "", devVersion + "+COMMIT"},
		{"git tag v10.2.3", "", "10.2.3"},
		{"echo >>cmd/version.go; " + commit, "", "10.2.4-dev+COMMIT"},
		{"echo >>cmd/version.go", "", "10.2.4-dev+COMMIT.dirty"},
	} {
		shell(step.change)
		want := step.want
		if before, after, found := strings.Cut(want, "COMMIT"); found { // the first steps have no repository
			want = before + shell("git rev-parse HEAD")[:7] + after
		}
		if got := shell("bash .ci/version " + step.given); got != want {
			t.Errorf("after %q, with VERSION=%s: got %q, want %q", step.change, step.given, got, want)
		}
	}
	if got := shell("! bash .ci/version 'not/valid'"); !strings.Contains(got, "expected a semantic version") {
		t.Errorf("an invalid VERSION: got %q, want \"expected a semantic version\"", got)
	}
}
