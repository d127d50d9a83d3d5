package tasklog

import (
	"bytes"
	"io"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli/clitest"
	"github.com/cluster/cluster/server/api"
)

func TestLastLines(t *testing.T) {
	for _, c := range []struct {
		text  string
		n     int
		want  string
		found bool
	}{
		{"", 3, "", false},
		{"a\nb\nc\n", 2, "b\nc\n", true},
		{"a\nb\nc", 2, "b\nc", true},
		{"a\nb\n", 2, "a\nb\n", false},
		{"a\n\n\n", 2, "\n\n", true},
		{"long", 1, "long", false},
	} {
		got, found := LastLines([]byte(c.text), c.n)
		if string(got) != c.want || found != c.found {
			t.Errorf("lastLines(%q, %d) is %q, %t, want %q, %t", c.text, c.n, got, found, c.want, c.found)
		}
	}
}

func TestCombinedOffset(t *testing.T) {
	files := []cluster.FileEntry{{Name: "web.stdout.2", Size: 100}, {Name: "web.stdout.3", Size: 100}, {Name: "web.stdout.4", Size: 30},
		{Name: "web.stderr.3", Size: 7}, {Name: "other.stdout.3", Size: 7}}
	for _, c := range []struct {
		file   string
		offset int64
		want   int64
		gone   bool
	}{
		{"", 0, 0, false},
		{"alloc/logs/web.stdout.2", 5, 5, false},
		{"alloc/logs/web.stdout.4", 5, 205, false},
		{"alloc/logs/web.stdout.1", 5, 0, true},
		{"nonsense", 5, 0, true},
	} {
		got, gone := combinedOffset(files, "web.stdout.", c.file, c.offset)
		if got != c.want || gone != c.gone {
			t.Errorf("position of %d in %q is %d, %t, want %d, %t", c.offset, c.file, got, gone, c.want, c.gone)
		}
	}
}

// A reader that reconnects during a log rotation must not skip to the start of a later file.
func TestLogFrameContiguity(t *testing.T) {
	l := &Reader{Task: "web", Stream: "stdout", file: "alloc/logs/web.stdout.3", offset: 70}
	files := []cluster.FileEntry{{Name: "web.stdout.3", Size: 100}, {Name: "web.stdout.4", Size: 100}, {Name: "web.stdout.5", Size: 30}, {Name: "web.stderr.4", Size: 7}}
	read := slices.Clone(files)
	read[0].Size = 70
	for _, c := range []struct {
		name  string
		files []cluster.FileEntry
		file  string
		begin int64
		want  bool
	}{
		{"the same file", files, "alloc/logs/web.stdout.3", 70, true},
		{"same file, other offset", files, "alloc/logs/web.stdout.3", 60, false},
		{"next file, current one fully read", read, "alloc/logs/web.stdout.4", 0, true},
		{"next file, current one partly read", files, "alloc/logs/web.stdout.4", 0, false},
		{"next file, not from its start", read, "alloc/logs/web.stdout.4", 1, false},
		{"one file skipped", read, "alloc/logs/web.stdout.5", 0, false},
		{"current and next file deleted", files[2:], "alloc/logs/web.stdout.5", 0, true},
		{"an earlier file", files, "alloc/logs/web.stdout.2", 0, false},
	} {
		first := cluster.FileFrame{File: c.file, Offset: c.begin + 3, Data: []byte("abc")}
		if got := l.isContiguous(c.files, first); got != c.want {
			t.Errorf("%s: %t, want %t", c.name, got, c.want)
		}
	}
}

// Following a terminal allocation ends even if its node never returns.
func TestLogsFollowEndsForLostNode(t *testing.T) {
	s := clitest.NewSession(t)
	job := &cluster.Job{ID: "web", Namespace: cluster.DefaultNamespace}
	a := &cluster.Allocation{ID: cluster.ID{1}, Job: job, ClientStatus: cluster.ClientLost}
	s.Fake.Mu.Lock()
	s.Fake.Allocs = append(s.Fake.Allocs, a)
	s.Fake.Handlers[api.FSList] = func(string, url.Values, []byte) (any, error) {
		return nil, cluster.Errorf(cluster.CodeUnavailable, "its node is unreachable")
	}
	s.Fake.Mu.Unlock()
	client, err := api.New(api.Config{Address: s.Fake.Server.URL})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	var notes bytes.Buffer
	l := &Reader{Client: client, Alloc: a, Task: "server", Stream: "stdout", To: io.Discard, Notes: &notes, Tail: -1, Bytes: -1, lostNodeTimeout: time.Millisecond}
	if err := l.follow(t.Context()); err != nil || !strings.Contains(notes.String(), "its node is unreachable") {
		t.Errorf("got %v, printed %q; want nil and \"its node is unreachable\"", err, notes.String())
	}
}
