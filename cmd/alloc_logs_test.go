package cmd

import (
	"bytes"
	"context"
	"io"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/exitcode"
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
		got, found := lastLines([]byte(c.text), c.n)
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
	l := &logReader{task: "web", stream: "stdout", file: "alloc/logs/web.stdout.3", offset: 70}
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
		{"the same file, other place", files, "alloc/logs/web.stdout.3", 60, false},
		{"the next, this one read", read, "alloc/logs/web.stdout.4", 0, true},
		{"the next, this one not read", files, "alloc/logs/web.stdout.4", 0, false},
		{"the next, not from its start", read, "alloc/logs/web.stdout.4", 1, false},
		{"one left out", read, "alloc/logs/web.stdout.5", 0, false},
		{"this one and the next have gone", files[2:], "alloc/logs/web.stdout.5", 0, true},
		{"an earlier one", files, "alloc/logs/web.stdout.2", 0, false},
	} {
		first := cluster.FileFrame{File: c.file, Offset: c.begin + 3, Data: []byte("abc")}
		if got := l.isContiguous(c.files, first); got != c.want {
			t.Errorf("%s: %t", c.name, got)
		}
	}
}

// outputWatcher calls onMatch once the output contains a given text.
type outputWatcher struct {
	text    bytes.Buffer
	until   string
	onMatch func()
}

func (c *outputWatcher) Write(p []byte) (int, error) {
	c.text.Write(p)
	if c.until != "" && strings.Contains(c.text.String(), c.until) {
		c.until = ""
		c.onMatch()
	}
	return len(p), nil
}

// After a disconnect in the middle of a file, following resumes at the same byte, across rotated
// files.
func TestLogsFollowResumesAfterDisconnect(t *testing.T) {
	s := newSession(t)
	s.run("run", "-detach", "testdata/jobs/web.hcl")
	s.fake.apply("settle")
	var lines strings.Builder
	for range 20 {
		lines.WriteString("a line of text\\n")
	}
	s.fake.apply("write server.stdout " + lines.String())
	for _, start := range []struct {
		args string
		want int // expected lines from the existing log
	}{{"", 20}, {"-tail 3", 3}, {"-c 30", 2}} {
		for _, cut := range []string{"cut 30", "cut 64", "cut 295", "cut 310"} {
			s.fake.apply(cut)
			ctx, stop := context.WithTimeout(t.Context(), time.Minute)
			out := &outputWatcher{until: "end\n", onMatch: stop}
			waiting := &outputWatcher{}
			seen := &outputWatcher{until: "text\n", onMatch: func() { s.fake.apply("write server.stdout more\\nend\\n") }}
			status := s.app(tee{out, seen}, waiting).Run(ctx, strings.Fields("logs -f -stdout 800005 "+start.args))
			stop()
			got := out.text.String()
			want := strings.Repeat("a line of text\n", start.want) + "more\nend\n"
			if status != exitcode.OK || got != want {
				t.Errorf("%s %s: status %d, printed\n%s%swant\n%s", start.args, cut, status, got, waiting.text.String(), want)
			}
			s.fake.mu.Lock()
			s.fake.output["server.stdout"] = strings.ReplaceAll(lines.String(), `\n`, "\n")
			s.fake.mu.Unlock()
		}
	}
}

// tee writes to a and then to b.
type tee struct{ a, b *outputWatcher }

func (w tee) Write(p []byte) (int, error) {
	_, _ = w.a.Write(p)
	return w.b.Write(p)
}

// Following a terminal allocation ends even if its node never returns.
func TestLogsFollowEndsForLostNode(t *testing.T) {
	s := newSession(t)
	s.run("run", "-detach", "testdata/jobs/web.hcl")
	s.fake.apply("settle")
	s.fake.mu.Lock()
	a := s.fake.allocs[0]
	a.ClientStatus = cluster.ClientLost
	s.fake.handler[api.FSList] = func(string, url.Values, []byte) (any, error) {
		return nil, cluster.Errorf(cluster.CodeUnavailable, "its node is unreachable")
	}
	s.fake.mu.Unlock()
	client, err := api.New(api.Config{Address: s.fake.server.URL})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	var notes bytes.Buffer
	l := &logReader{client: client, alloc: a, task: "server", stream: "stdout", to: io.Discard, notes: &notes, tail: -1, bytes: -1, lostNodeTimeout: time.Millisecond}
	if err := l.follow(t.Context()); err != nil || !strings.Contains(notes.String(), "its node is unreachable") {
		t.Errorf("%v, printed %q", err, notes.String())
	}
}
