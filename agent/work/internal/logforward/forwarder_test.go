package logforward

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/agent/work/internal/allocfs"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/container/logdriver"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// testTask is a task with log files, and the address of a syslog receiver.
type testTask struct {
	*testing.T
	config         Config
	stdout, stderr *driver.Log
	socket         string
	exited         atomic.Bool
	finished       chan struct{}
	reports        chan string
}

func newTestTask(t *testing.T) *testTask {
	dir := must(os.MkdirTemp("", "log")) // short enough for a socket
	t.Cleanup(func() { os.RemoveAll(dir) })
	task := &testTask{T: t, socket: filepath.Join(dir, "socket"), finished: make(chan struct{}), reports: make(chan string, 100)}
	task.config = Config{StatePath: filepath.Join(dir, "state", "web"), Tree: allocfs.Tree(filepath.Join(dir, "alloc")), Task: "web",
		IsWriting: func() bool { return !task.exited.Load() }, Finished: task.finished, Report: func(text string) { task.reports <- text }}
	logs, limits := filepath.Join(dir, "alloc", logsDir), cluster.LogConfig{MaxFiles: 2, MaxFileSizeMB: 1}
	task.stdout, task.stderr = must(driver.OpenLog(logs, "web.stdout", limits)), must(driver.OpenLog(logs, "web.stderr", limits))
	t.Cleanup(func() { task.stdout.Close(); task.stderr.Close() })
	return task
}

func (t *testTask) newForwarder() *Forwarder {
	f := New(t.config)
	if err := f.SetTarget(driver.LogTarget{Type: logdriver.Syslog, Tag: "web", Options: map[string]string{"syslog-address": "unix://" + t.socket}}); err != nil {
		t.Fatal(err)
	}
	return f
}

// run runs the forwarder until stop is called. done is closed when it has returned.
func (t *testTask) run(f *Forwarder) (stop func(), done chan struct{}) {
	ctx, cancel := context.WithCancel(t.Context())
	done = make(chan struct{})
	go func() { f.Run(ctx); close(done) }()
	stop = func() { cancel(); <-done }
	t.Cleanup(stop)
	return stop, done
}

func (t *testTask) listen() net.Listener {
	l := must(net.Listen("unix", t.socket))
	l.(*net.UnixListener).SetDeadline(time.Now().Add(time.Minute))
	t.Cleanup(func() { l.Close() })
	return l
}

// accept returns the next connection, and a function that checks its next messages.
func (t *testTask) accept(l net.Listener) (net.Conn, func(...string)) {
	conn := must(l.Accept())
	conn.SetDeadline(time.Now().Add(time.Minute))
	t.Cleanup(func() { conn.Close() })
	in := bufio.NewReader(conn)
	return conn, func(wanted ...string) {
		t.Helper()
		for _, want := range wanted {
			if got, err := in.ReadString('\n'); !strings.HasSuffix(got, "]: "+want+"\n") {
				t.Fatalf("received %.100q (%v), want %.100q", got, err, want)
			}
		}
	}
}

func (t *testTask) wantReport(want string) {
	t.Helper()
	select {
	case got := <-t.reports:
		if !strings.Contains(got, want) {
			t.Fatalf("reported %q, want %q", got, want)
		}
	case <-time.After(time.Minute):
		t.Fatalf("%q was not reported", want)
	}
}

func TestNewLinesOfBothStreamsAreSentInOrder(t *testing.T) {
	task, now := newTestTask(t), time.Now()
	task.stdout.WriteTimed([]byte("before the log driver\n"), now)
	f, l := task.newForwarder(), task.listen()
	long := strings.Repeat("x", logdriver.MaxLineBytes)
	task.stdout.WriteTimed([]byte("one\r\n"), now.Add(time.Minute))
	task.stderr.WriteTimed([]byte("two\n"), now.Add(2*time.Minute))
	task.stdout.WriteTimed([]byte(long+"rest\nno new"), now.Add(3*time.Minute))
	_, done := task.run(f)
	_, expect := task.accept(l)
	expect("one", "two", long, "rest")
	task.stdout.Write([]byte("line"))
	task.exited.Store(true)
	close(task.finished)
	expect("no newline")
	if <-done; len(Stored(filepath.Dir(task.config.StatePath))) > 0 || len(task.reports) > 0 {
		t.Errorf("the finished forwarder left its state, or made %d reports", len(task.reports))
	}
}

func TestNextAgentContinuesAfterTheLastSentLine(t *testing.T) {
	task := newTestTask(t)
	f, l := task.newForwarder(), task.listen()
	stop, _ := task.run(f)
	task.stdout.Write([]byte("one\ntw"))
	_, expect := task.accept(l)
	expect("one")
	stop()
	task.stdout.Write([]byte("o\n"))
	task.run(must(Restore(task.config)))
	_, expect = task.accept(l)
	expect("two")
}

func TestAbsentReceiverIsReportedAndGetsTheLinesLater(t *testing.T) {
	task := newTestTask(t)
	task.run(task.newForwarder())
	task.stdout.Write([]byte("one\n"))
	task.wantReport("log driver syslog: cannot send output: dial unix")
	l := task.listen()
	conn, expect := task.accept(l)
	expect("one")
	task.wantReport("sending output again")
	conn.Close()
	task.stdout.Write([]byte("two\n"))
	_, expect = task.accept(l)
	expect("two")
}

func TestStalledReceiverLosesOnlyRotatedFiles(t *testing.T) {
	task := newTestTask(t)
	f, l := task.newForwarder(), task.listen()
	line := func(i int) string { return fmt.Sprintf("%01023d", i) } // 1,024 fill a file
	write := func(from, to int) {
		for i := from; i < to; i++ {
			task.stdout.Write([]byte(line(i) + "\n"))
		}
	}
	write(0, 1024)
	task.run(f)
	_, expect := task.accept(l) // the socket's buffer is smaller than the file
	write(1024, 5*1024)
	for i := range 5 * 1024 {
		if file := i / 1024; file != 1 && file != 2 {
			expect(line(i))
		}
	}
	task.wantReport("rotation deleted 2 of the task's log files")
}

func TestBacklogThatIsGarbageCollectedIsReported(t *testing.T) {
	task := newTestTask(t)
	f, l := task.newForwarder(), task.listen()
	line := strings.Repeat("x", 1023) // 1,024 fill a file
	for range 2 * 1024 {
		task.stdout.Write([]byte(line + "\n"))
	}
	close(task.finished)
	task.run(f)
	_, expect := task.accept(l) // the socket's buffer is smaller than the first file
	if err := os.RemoveAll(string(task.config.Tree)); err != nil {
		t.Fatal(err)
	}
	expect(slices.Repeat([]string{line}, 1024)...)
	task.wantReport("garbage collected")
}

func TestFinishedTaskGivesUpOnAnAbsentReceiver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		task := newTestTask(t)
		_, done := task.run(task.newForwarder())
		task.stdout.Write([]byte("one\n"))
		close(task.finished)
		<-done
		task.wantReport("cannot send output")
		task.wantReport("the last lines of the finished task may not have been sent")
	})
}

func TestFlappingReceiverIsReportedOncePerInterval(t *testing.T) {
	var reports []string
	p := problemReporter{send: func(text string) { reports = append(reports, text) }}
	for range 3 {
		p.reportFailure("refused")
		p.reportRecovery()
	}
	p.failureAt = p.failureAt.Add(-reportInterval)
	if p.reportFailure("refused"); len(reports) != 3 {
		t.Errorf("got %q, want a failure, a recovery and a failure", reports)
	}
}

func FuzzLinesDoNotDependOnHowTheLogIsRead(f *testing.F) {
	f.Add("one\r\n\ntwo", uint16(4))
	f.Add(strings.Repeat("x", logdriver.MaxLineBytes)+"\ny\n", uint16(logdriver.MaxLineBytes))
	f.Add(strings.Repeat("x", logdriver.MaxLineBytes+1)+"\n", uint16(100))
	f.Fuzz(func(t *testing.T, text string, cut uint16) {
		split := func(parts ...string) (all []string) {
			var s streamReader
			for _, part := range parts {
				for _, line := range s.split([]byte(part), s.times(int64(len(part)))) {
					all = append(all, fmt.Sprint(string(line.Text), line.Partial, line.end))
				}
			}
			return all
		}
		at := min(int(cut), len(text))
		if whole, parts := split(text), split(text[:at], text[at:]); !slices.Equal(whole, parts) {
			t.Errorf("%.200q differs from %.200q", parts, whole)
		}
	})
}
