package builder

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	"pgregory.net/rapid"

	"github.com/cluster/cluster/internal/build/buildsession"
	"github.com/cluster/cluster/internal/testhost"
)

// propertySteps are the instructions of random Dockerfiles. WORD and FILE are replaced. A cache
// mount is read only after the same build has written it, as it keeps the files of earlier builds.
var propertySteps = []string{
	"RUN --mount=source=src,target=/in --mount=type=cache,target=/cache-ID cat WORD /in/FILE > /cache-ID/out\n" +
		"COPY src/b* /between/\nRUN --mount=type=cache,target=/cache-ID cat /cache-ID/out > /compiled-ID",
	"RUN --mount=type=cache,target=/seeded,from=files,source=/src cat /seeded/FILE > /seed-ID",
	"RUN --mount=from=files,source=/src/FILE,target=/in cat /in > /mounted-ID",
	"RUN cat WORD /FILE > /run-ID",
	"COPY src/FILE /",
	"COPY --link src /linked",
	"COPY --from=files /src/* staged/",
	"COPY --exclude=FILE src WORD/",
	"COPY <<END /heredoc\nWORD $VALUE\nEND",
	"ENV VALUE=WORD",
	"WORKDIR /WORD",
}

// tmpfsDir returns a directory on a file system of its own.
func tmpfsDir(t *testing.T, size string) string {
	dir := t.TempDir()
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "size="+size); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { unix.Unmount(dir, unix.MNT_DETACH) })
	return dir
}

func TestCachedBuildEqualsUncachedBuild(t *testing.T) {
	testhost.NeedsOverlay(t)
	if checks := flag.Lookup("rapid.checks"); os.Getenv("RAPID_CHECKS") == "" && checks.Value.String() == checks.DefValue {
		checks.Value.Set("10") // each case runs a dozen builds
	}
	dir := tmpfsDir(t, "256m") // where syncing is free
	rapid.Check(t, func(r *rapid.T) {
		// The reference has its own node, because -no-cache also refreshes the cache.
		defer os.RemoveAll(filepath.Join(dir, "nodes"))
		cached, reference := newTestNodeIn(t, filepath.Join(dir, "nodes/a")), newTestNodeIn(t, filepath.Join(dir, "nodes/b"))
		reference.context = cached.context
		pick := func(label string, from ...string) string { return rapid.SampledFrom(from).Draw(r, label) }
		write := func(name string) { // with the same size and time
			cached.write("src/"+name, pick("content", "1", "2", "3"))
			cached.check(os.Chtimes(filepath.Join(cached.context, "src", name), time.Time{}, time.Unix(1e9, 0)))
		}
		newStep := func() string {
			return strings.NewReplacer("WORD", pick("word", "x", "y"), "FILE", pick("file", "a", "b")).Replace(pick("step", propertySteps...))
		}
		write("a")
		write("b")
		steps := []string{newStep(), newStep()}
		for range 6 {
			text := "FROM scratch AS files\nCOPY . /\nFROM scratch\n"
			for i, step := range steps {
				text += strings.ReplaceAll(step, "ID", fmt.Sprint(i)) + "\n"
			}
			got, want := cached.build(text, testBuild{}), reference.build(text, testBuild{Request: buildsession.Request{NoCache: true}})
			if got.err != nil || want.err != nil {
				r.Fatalf("%s\nwith the cache: %v\nwithout: %v", text, got.err, want.err)
			}
			if got, want := cached.files(got.image), reference.files(want.image); got != want {
				r.Fatalf("%s\nwith the cache: %s\nwithout:        %s", text, got, want)
			}
			for range rapid.IntRange(1, 3).Draw(r, "edits") {
				at := rapid.IntRange(0, len(steps)-1).Draw(r, "position")
				switch edit := pick("edit", "a", "b", "b2", "remove b2", "replace", "insert", "delete"); edit {
				case "remove b2":
					cached.check(os.RemoveAll(filepath.Join(cached.context, "src/b2")))
				case "replace":
					steps[at] = newStep()
				case "insert":
					steps = slices.Insert(steps, at, newStep())
				case "delete":
					steps = slices.Delete(steps, at, min(at+1, len(steps)-1))
				default:
					write(edit)
				}
			}
		}
	})
}
