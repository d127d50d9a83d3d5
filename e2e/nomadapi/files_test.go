package nomadapi

import (
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
)

// signalJob returns a job whose task writes a file and prints the signals that it receives.
func signalJob(id string) *api.Job {
	job := counterJob(id)
	script := `trap 'echo HUP' HUP; trap 'echo USR1' USR1; mkdir -p local/dir; printf 0123456789 >local/dir/digits; echo ready; while :; do sleep 0.05; done`
	job.TaskGroups[0].Tasks[0].SetConfig("args", []string{"-c", script})
	return job
}

// readFrames reads stream frames until they contain the text, and returns all their data.
func readFrames(t *testing.T, what, until string, frames <-chan *api.StreamFrame, errs <-chan error) string {
	t.Helper()
	var text strings.Builder
	timeout := time.After(waitTimeout)
	for !strings.Contains(text.String(), until) {
		select {
		case frame, ok := <-frames:
			if !ok {
				t.Fatalf("%s: ended after %q", what, &text)
			}
			text.Write(frame.Data)
		case err := <-errs:
			t.Fatalf("%s: %v after %q", what, err, &text)
		case <-timeout:
			t.Fatalf("%s: timed out after reading %q", what, &text)
		}
	}
	return text.String()
}

// TestAllocFilesAndSignals makes the requests of Nomad's `alloc fs`, `alloc logs` and `alloc
// signal`.
func TestAllocFilesAndSignals(t *testing.T) {
	client := connect(t)
	id := fmt.Sprintf("nomadapi-files/%d", os.Getpid())
	if _, _, err := client.Jobs().Register(signalJob(id), nil); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Jobs().Deregister(id, true, nil) })
	alloc := waitRunning(t, client, id)
	files, done := client.AllocFS(), t.Context().Done()

	logs, errs := files.Logs(alloc, true, "main", "stdout", "start", 0, done, nil)
	readFrames(t, "logs", "ready\n", logs, errs)
	for _, signal := range []string{"SIGHUP", "SIGUSR1"} {
		if err := client.Allocations().Signal(alloc, nil, "main", signal); err != nil {
			t.Errorf("send %s: %v", signal, err)
		}
		readFrames(t, "after "+signal, signal[3:]+"\n", logs, errs)
	}
	if err := client.Allocations().Signal(alloc, nil, "", "SIGHUP"); err != nil {
		t.Errorf("signal all tasks: %v", err)
	}
	readFrames(t, "after signaling all tasks", "HUP\n", logs, errs)
	if err := client.Allocations().Signal(alloc, nil, "main", "SIGNONE"); err == nil || !strings.Contains(err.Error(), "SIGNONE") {
		t.Errorf("unknown signal: error = %v, want one that names it", err)
	}

	top, _, err := files.List(alloc, "/", nil)
	names := make([]string, 0, len(top))
	for _, f := range top {
		names = append(names, f.Name)
	}
	if err != nil || !slices.Contains(names, "alloc") || !slices.Contains(names, "main") {
		t.Errorf("list: %v, %v; want alloc and main", names, err)
	}
	const name = "main/local/dir/digits"
	if f, _, err := files.Stat(alloc, name, nil); err != nil || f.Name != "digits" || f.IsDir || f.Size != 10 || f.ModTime.IsZero() || f.FileMode != "-rw-r--r--" {
		t.Errorf("stat: %+v, %v; want a file of 10 bytes", f, err)
	}
	if f, _, err := files.Stat(alloc, "main/local/dir", nil); err != nil || !f.IsDir {
		t.Errorf("stat a directory: %+v, %v; want IsDir", f, err)
	}
	for want, open := range map[string]func() (io.ReadCloser, error){
		"0123456789": func() (io.ReadCloser, error) { return files.Cat(alloc, name, nil) },
		"345":        func() (io.ReadCloser, error) { return files.ReadAt(alloc, name, 3, 3, nil) },
		"6789":       func() (io.ReadCloser, error) { return files.ReadAt(alloc, name, 6, 0, nil) },
	} {
		from, err := open()
		if err != nil {
			t.Errorf("read %s: %v", want, err)
			continue
		}
		if text, err := io.ReadAll(from); err != nil || string(text) != want {
			t.Errorf("read %s: %q, %v", want, text, err)
		}
		from.Close()
	}
	frames, errs := files.Stream(alloc, name, api.OriginEnd, 4, done, nil)
	if text := readFrames(t, "stream", "9", frames, errs); text != "6789" {
		t.Errorf("the last four bytes are %q, want \"6789\"", text)
	}
	if _, _, err := files.Stat(alloc, "../../etc/passwd", nil); err == nil {
		t.Error("a path outside the allocation directory was accepted")
	}
}
