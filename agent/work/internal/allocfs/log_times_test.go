package allocfs

import (
	"encoding/json"
	"fmt"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver/logindex"
)

// timedLogs writes three log files. Each write is "SECOND text", and second 0 is not indexed.
func timedLogs(t *testing.T) Tree {
	dir := t.TempDir()
	if err := os.MkdirAll(dir+"/alloc/logs", 0o755); err != nil {
		t.Fatal(err)
	}
	for n, writes := range [][]string{{"0 old\n", "10 a\n", "20 b1"}, {"30 b2\nc\n", "40 d\n"}, {"50 e\n"}} {
		name := fmt.Sprint("alloc/logs/web.stdout.", n)
		writeFileIn(t, dir, name, "")
		index, content := logindex.NewWriter(dir+"/"+name, 0), ""
		for _, write := range writes {
			var second int64
			fmt.Sscan(write, &second)
			if second > 0 {
				index.Mark(int64(len(content)), time.Unix(second, 0))
			}
			_, text, _ := strings.Cut(write, " ")
			content += text
		}
		index.Close()
		writeFileIn(t, dir, name, content)
	}
	return Tree(dir)
}

// timedFrames returns a log's frames as SECOND:OFFSET:data.
func timedFrames(t *testing.T, tree Tree, opts StreamOptions) string {
	t.Helper()
	s, err := OpenLogs(tree, "web", "stdout", opts, func() bool { return true })
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	w := httptest.NewRecorder()
	if err := Stream(t.Context(), w, s, opts); err != nil {
		t.Fatal(err)
	}
	var all []string
	for frames := json.NewDecoder(w.Body); frames.More(); {
		var f cluster.FileFrame
		if err := frames.Decode(&f); err != nil {
			t.Fatal(err)
		}
		all = append(all, fmt.Sprintf("%d:%d:%s", f.Written/1e9, f.Offset, strings.ReplaceAll(string(f.Data), "\n", "/")))
	}
	return strings.Join(all, " ")
}

func TestLogFramesHaveTimes(t *testing.T) {
	tree := timedLogs(t)
	for _, c := range []struct {
		opts StreamOptions
		want string
	}{
		{StreamOptions{}, "0:8:old/a/b1 0:7:b2/c/d/ 0:2:e/"},
		{StreamOptions{Timestamps: true}, "0:4:old/ 10:6:a/ 20:8:b1 30:5:b2/c/ 40:7:d/ 50:2:e/"},
		{StreamOptions{Timestamps: true, FromEnd: true, Offset: 6}, "30:5:c/ 40:7:d/ 50:2:e/"},
		{StreamOptions{Since: 5e9}, "0:8:old/a/b1 0:7:b2/c/d/ 0:2:e/"},
		{StreamOptions{Since: 20e9}, "0:8:b1 0:7:b2/c/d/ 0:2:e/"},
		{StreamOptions{Since: 25e9}, "0:7:c/d/ 0:2:e/"}, // the line b began earlier
		{StreamOptions{Since: 45e9}, "0:2:e/"},
		{StreamOptions{Since: 55e9}, ""},
		{StreamOptions{File: "alloc/logs/web.stdout.1", Offset: 5}, "0:7:d/ 0:2:e/"},
	} {
		if got := timedFrames(t, tree, c.opts); got != c.want {
			t.Errorf("%+v: got %q, want %q", c.opts, got, c.want)
		}
	}
}

func TestLogWithoutIndexIsComplete(t *testing.T) {
	tree := timedLogs(t)
	logs := string(tree) + "/alloc/logs/"
	if err := os.Remove(logindex.Path(logs + "web.stdout.1")); err != nil {
		t.Fatal(err)
	}
	if got, want := timedFrames(t, tree, StreamOptions{Timestamps: true, Since: 15e9}), "20:8:b1 0:7:b2/c/d/ 50:2:e/"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	if got := timedFrames(t, tree, StreamOptions{Since: time.Now().Add(time.Hour).UnixNano()}); got != "" {
		t.Errorf("files that were last modified before the range have %q, want no output", got)
	}
	if err := logindex.Remove(logs + "web.stdout.0"); err != nil {
		t.Fatal(err)
	}
	if got, want := timedFrames(t, tree, StreamOptions{File: "alloc/logs/web.stdout.0", Offset: 5}), "0:7:b2/c/d/ 0:2:e/"; got != want {
		t.Errorf("after rotation: got %q, want %q", got, want)
	}
}

func TestIndexesAreKeptButNotListed(t *testing.T) {
	tree := timedLogs(t)
	if err := Dir(tree).RemoveTaskData(nil); err != nil {
		t.Fatal(err)
	}
	listed, err := tree.List("alloc/logs")
	stored, _ := os.ReadDir(string(tree) + "/alloc/logs")
	if err != nil || len(listed) != 3 || len(stored) != 6 {
		t.Errorf("%d of %d files are listed: %v, want 3 of 6", len(listed), len(stored), err)
	}
}
