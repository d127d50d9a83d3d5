package builder

import (
	"archive/tar"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func TestResolveOwner(t *testing.T) {
	const passwd, groups = "application:x:1:1::/:\napp:x:1000:1001::/:\nbroken:x\n", "staff:x:50:app\n"
	for text, want := range map[string]struct {
		owner
		unknown string
	}{
		"app": {owner{1000, 1001}, ""}, "1000": {owner{1000, 1000}, ""}, "app:staff": {owner{1000, 50}, ""}, "7:8": {owner{7, 8}, ""},
		"app:root": {owner{1000, 0}, ""}, "root": {}, "broken": {owner{}, `user "broken"`}, "app:none": {owner{1000, 1001}, `group "none"`},
	} {
		if got, unknown := resolveOwner(text, passwd, groups); got != want.owner || unknown != want.unknown {
			t.Errorf("%s: got %v, %q, want %v", text, got, unknown, want)
		}
	}
}

func TestUnreadableArchiveFailsTheBuild(t *testing.T) {
	n := newTestNode(t)
	for _, content := range []string{"\xfd7zXZ\x00 with an unknown header", archiveOf(t, tar.Header{Name: "file"})[:20], "\x28\xb5\x2f\xfd damaged"} {
		n.write("archive", content)
		wantError(t, n.build("FROM scratch\nADD archive /", testBuild{}), `extract "archive"`)
	}
	for _, content := range []string{"", "\x1f\x8b is not gzip", strings.Repeat("text", 500)} {
		n.write("file", content)
		n.wantFiles("not an archive", n.mustBuild("FROM scratch\nADD file /", testBuild{}), "/file:"+content)
	}
}

func TestLinksOfAnArchiveResolveWithinItsDestination(t *testing.T) {
	n := newTestNode(t)
	n.write("next", "file")
	for _, target := range []string{"/shared", "../shared"} {
		n.write("site.tgz", archiveOf(t, tar.Header{Typeflag: tar.TypeSymlink, Name: "current", Linkname: target}, tar.Header{Name: "current/docs/note"}))
		n.wantFiles(target, n.mustBuild("FROM scratch\nADD site.tgz next /site/", testBuild{}), "/site/next:file /site/shared/docs/note:evil")
	}
}

func TestCopyOfNothingIsReported(t *testing.T) {
	n := newTestNode(t)
	n.write("file", "")
	for sources, want := range map[string]bool{"*.jar": true, "--parents target/*.jar": true, "--from=0 *.jar": true, "file *.jar": false} {
		for range 2 { // also from the cache
			if o := n.mustBuild("FROM scratch\nFROM scratch\nCOPY "+sources+" /", testBuild{}); strings.Contains(o.warnings, "no file matches") != want {
				t.Errorf("%s: the warnings are %q, want \"no file matches\" present = %v", sources, o.warnings, want)
			}
		}
	}
}

func TestCopyKeepsFractionsOfSeconds(t *testing.T) {
	n := newTestNode(t)
	want := time.Unix(1e9, 6e8)
	n.write("file", "")
	n.check(os.Chtimes(filepath.Join(n.context, "file"), want, want))
	n.write("a.tgz", archiveOf(t, tar.Header{Name: "entry", ModTime: want, Format: tar.FormatPAX}))
	n.mustBuild("FROM scratch\nADD file a.tgz /\nFROM scratch\nCOPY --from=0 / /", testBuild{})
	copies, _ := filepath.Glob(filepath.Join(n.driver.config.Dir, "cache/*", layersDir, "*", contentName, "*"))
	if len(copies) != 4 {
		t.Fatalf("the layers have %q, want 4 copies", copies)
	}
	for _, name := range copies {
		info, err := os.Stat(name)
		if n.check(err); !info.ModTime().Equal(want) {
			t.Errorf("%s has the time %v, want %v", name, info.ModTime(), want)
		}
	}
}
