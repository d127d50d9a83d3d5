package imagebuild

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cluster/cluster/internal/build/buildsession"
)

func testEnv(name string) (string, bool) {
	value, ok := map[string]string{"TOKEN": "from env", "EMPTY": ""}[name]
	return value, ok
}

// writeFiles creates files from pairs of name and content in a new directory, and returns it.
func writeFiles(t *testing.T, pairs ...string) string {
	dir := t.TempDir()
	for i := 0; i < len(pairs); i += 2 {
		file := filepath.Join(dir, pairs[i])
		if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, []byte(pairs[i+1]), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func TestAddSecret(t *testing.T) {
	t.Chdir(writeFiles(t, "key", "from file", "TOKEN", "from file TOKEN", "large", strings.Repeat("x", buildsession.MaxSecret+1)))
	for text, want := range map[string]string{
		"id=a,src=key": "map[a:from file]", "source=key,id=a,type=file": "map[a:from file]", "id=key": "map[key:from file]",
		"id=a,env=TOKEN": "map[a:from env]", "id=TOKEN": "map[TOKEN:from env]", "id=a,type=env,src=TOKEN": "map[a:from env]",
		"id=TOKEN,type=file": "map[TOKEN:from file TOKEN]", "id=EMPTY": "map[EMPTY:]",
		"id=a,env=UNSET": "UNSET is not set", "id=a": `read secret "a": open a`, "id=a,src=large": "limit of 500 KB",
		"hunter2": "use id=ID", "id=a,value=hunter2": "use id=ID", "src=key": "use id=ID", "id=a,src=key,env=TOKEN": "use id=ID",
	} {
		var s Spec
		err := s.AddSecret(text, testEnv)
		got := fmt.Sprintf("%s", s.Secrets)
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) || strings.Contains(got, "hunter2") {
			t.Errorf("%s: got %q, want %q", text, got, want)
		}
	}
}

func TestBuildArgWithoutValueReadsEnvironment(t *testing.T) {
	var s Spec
	for _, text := range []string{"A=1=2", "B=", "TOKEN", "EMPTY", "UNSET"} {
		if err := s.AddBuildArg(text, testEnv); err != nil {
			t.Fatal(err)
		}
	}
	if got, want := fmt.Sprint(s.BuildArgs), "map[A:1=2 B: EMPTY: TOKEN:from env]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestSetPlatform(t *testing.T) {
	for text, want := range map[string]string{"linux/arm64/v8": "arm64", "aarch64": "arm64", "linux/x86_64": "amd64", "linux": "",
		"windows/amd64": "error", "linux/amd64,linux/arm64": "error", "linux/": "error"} {
		var s Spec
		if err := s.SetPlatform(text); err != nil {
			s.Job.Architecture = "error"
		}
		if s.Job.Architecture != want {
			t.Errorf("%s: got %q, want %q", text, s.Job.Architecture, want)
		}
	}
}

func TestAddHost(t *testing.T) {
	for text, want := range map[string]string{"db:10.0.0.7": "10.0.0.7\tdb", "db=[fd00::7]": "fd00::7\tdb", "db:fd00::7": "fd00::7\tdb",
		"db": "", "db:host-gateway": "", "a\nb:10.0.0.7": "", ":10.0.0.7": ""} {
		var s Spec
		if err := s.AddHost(text); strings.Join(s.ExtraHosts, "") != want || (err == nil) != (want != "") {
			t.Errorf("%q: got %q and %v, want %q", text, s.ExtraHosts, err, want)
		}
	}
}

func TestParseMB(t *testing.T) {
	for text, want := range map[string]int{"512m": 512, "2G": 2048, "1.5gb": 1536, "1 GiB": 1024, "1048577": 2, "2048k": 2, "1t": 1 << 20,
		"512": 0, "": 0, "g": 0, "-1g": 0, "1gg": 0, "NaN": 0, "1e30g": 0} {
		if got, err := ParseMB(text); got != want || (err == nil) != (want != 0) {
			t.Errorf("%q: got %d and %v, want %d", text, got, err, want)
		}
	}
}

func FuzzOptions(f *testing.F) {
	for _, seed := range []string{"1.5gb", "db=[fd00::7]", "linux/arm64/v8", "a\x1b[31mb\rc"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if mb, err := ParseMB(text); err == nil && mb < 1 {
			t.Errorf("size %d", mb)
		}
		var s Spec
		if s.AddHost(text) == nil && (strings.Count(s.ExtraHosts[0], "\t") != 1 || strings.Contains(s.ExtraHosts[0], "\n")) {
			t.Errorf("hosts line %q", s.ExtraHosts[0])
		}
		if s.SetPlatform(text) == nil && strings.Contains(s.Job.Architecture, "/") {
			t.Errorf("architecture %q", s.Job.Architecture)
		}
		if shown := visible(text); len(shown) > len(text) {
			t.Errorf("visible text %q", shown)
		}
	})
}
