package imagecmd

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func TestImageListReportsUnavailableImage(t *testing.T) {
	a, b := cluster.ID{'a'}, cluster.ID{'b'}
	for want, c := range map[string]struct {
		holders []cluster.ImageHolder
		down    []cluster.ID
	}{
		"a (down), b":                         {[]cluster.ImageHolder{{NodeID: a, Whole: true}, {NodeID: b, Whole: true}}, []cluster.ID{a}},
		"no live node: a (down), b (copying)": {[]cluster.ImageHolder{{NodeID: a, Whole: true}, {NodeID: b}}, []cluster.ID{a}},
		"no live node: push it again":         {},
	} {
		img := api.ImageListStub{PushedImage: cluster.PushedImage{Holders: c.holders}, DownHolders: c.down}
		if got := formatHolders(&img, func(id cluster.ID) string { return string(id[:1]) }); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestImageSaveChecksFileName(t *testing.T) {
	for file, want := range map[string]string{
		"num:1": "looks like an image", "localhost:5000/team/num:1.2": "looks like an image",
		"num@sha256:0a1b": "looks like an image", "app.tar.gz": "not compressed", "app.TZST": "not compressed",
		"app": "", "app:1.tar": "", "./num:1": "", `c:\app`: "", "/dev/stdout": "",
	} {
		if err := checkArchiveName(file, true); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", file, err, want)
		}
	}
	if err := checkArchiveName("num:1", false); err != nil {
		t.Errorf("with -output: %v", err)
	}
}

func TestFailedImageSaveKeepsOldFile(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "app.tar")
	for _, c := range []struct {
		text string
		err  error
	}{{"complete", nil}, {"partial", io.ErrUnexpectedEOF}} {
		err := replaceFile(file, func(w io.Writer) error {
			_, err := io.WriteString(w, c.text)
			return errors.Join(err, c.err)
		})
		content, _ := os.ReadFile(file)
		entries, _ := os.ReadDir(dir)
		if !errors.Is(err, c.err) || string(content) != "complete" || len(entries) != 1 {
			t.Errorf("after the %s write: %v, content %q, files %v; want %v and only the complete file", c.text, err, content, entries, c.err)
		}
	}
}
