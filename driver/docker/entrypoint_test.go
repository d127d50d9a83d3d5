package docker

import (
	"errors"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
)

// TestImageFiles looks up executables in a fake image, without an engine.
func TestImageFiles(t *testing.T) {
	const link = os.ModeSymlink
	files := map[string]os.FileMode{
		"/usr": os.ModeDir, "/usr/bin": os.ModeDir, "/usr/bin/sh": 0o755, "/usr/bin/text": 0o644, "/usr/bin/again": link, "/bin": link, "/sbin": link,
		"/loop": link, "/broken": link, "/app": link, "/srv": os.ModeDir, "/srv/now": link, "/srv/v1": os.ModeDir,
	}
	links := map[string]string{
		"/usr/bin/again": "../../bin/./sh", "/bin": "usr/bin", "/sbin": "/bin", "/loop": "loop", "/broken": "/none/x", "/app": "/srv/now/run", "/srv/now": "v1",
	}
	image := imageFiles{
		lstat: func(name string) (container.PathStat, error) {
			mode, ok := files[name]
			switch {
			case strings.HasPrefix(name, "/usr/bin/sh/"):
				return container.PathStat{}, errors.New("not a directory")
			case !ok:
				return container.PathStat{}, errdefs.ErrNotFound
			}
			return container.PathStat{Mode: mode}, nil
		},
		readlink: func(name string) (string, error) { return links[name], nil },
	}
	for _, test := range []struct {
		// space-separated lists; want is "" if the command is found, and "?" if that is unknown
		places, hidden, want string
	}{
		{"/usr/bin/sh", "", ""},
		{"/sbin/again", "", ""},
		{"/usr/../bin//sh", "", ""},
		{"/none/sh /bin/sh", "", ""},
		{"/none/sh /bin/none", "", reasonNotFound},
		{"/bin/text /none/text", "", "/bin/text is not executable"},
		{"/usr/bin", "", "/usr/bin is a directory"},
		{"/broken", "", reasonNotFound},
		{"/broken", "/none", ""},
		{"/loop", "", "?"},
		{"/usr/bin/sh/x", "", "?"},
		{"/data/run", "/data", ""},
		{"/data/run", "/data/run", ""},
		{"/data/run", "/data/other /dat", reasonNotFound},
		{"/data/../bin/sh", "/data/other", ""},
		{"/usr/bin/tool", "/bin/tool", ""}, // a mount on a link covers the link's target
		{"/app", "", reasonNotFound},
		{"/app", "/srv/v1", ""},
		{"/app", "/srv", ""},
		{"/app", "/srv/now", ""},
	} {
		reason, err := image.checkExecutable(strings.Fields(test.places), strings.Fields(test.hidden))
		if err != nil {
			reason = "?"
		}
		if reason != test.want {
			t.Errorf("%s below %q: %q, %v, want %q", test.places, test.hidden, reason, err, test.want)
		}
	}
}

func TestCommandCandidates(t *testing.T) {
	for _, test := range []struct{ command, dir, path, want string }{
		{"/bin/sh", "/srv", "PATH=/x", "/bin/sh"},
		{"./run", "", "", "//./run"},
		{"bin/run", "/srv", "PATH=/x", "/srv/bin/run"},
		{"run", "/srv", "PATH=/x:/y", "/x/run /y/run"},
		{"run", "/srv", "XPATH=/x", "/usr/local/sbin/run /usr/local/bin/run /usr/sbin/run /usr/bin/run /sbin/run /bin/run"},
		{"run", "/srv", "PATH=/x:", ""},
		{"run", "/srv", "PATH=", ""},
		{"run", "/srv", "PATH=/x:bin", ""},
	} {
		got, _ := commandCandidates(test.command, &container.Config{WorkingDir: test.dir, Env: []string{"HOME=/", test.path}})
		if want := strings.Fields(test.want); !slices.Equal(got, want) {
			t.Errorf("%+v: %q, want %q", test, got, want)
		}
	}
}
