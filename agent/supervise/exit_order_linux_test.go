package supervise

import (
	"log/slog"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/internal/testhost"
)

// The test races the exit, so it needs many rounds.
func TestTaskCanBeForgottenOnceItsExitIsListed(t *testing.T) {
	s := &supervisor{log: slog.New(slog.DiscardHandler), ctx: t.Context(), tasks: map[string]*task{},
		journal: journal{testhost.MemoryDir(t)}}
	for range 300 {
		exiting := newTask(taskRecord{Spec: Spec{ID: "task"}, PID: 1})
		close(exiting.started)
		var err error
		if exiting.pidfd, err = unix.Eventfd(0, unix.EFD_CLOEXEC); err != nil {
			t.Fatal(err)
		}
		s.tasks["task"] = exiting
		var exit sync.WaitGroup
		exit.Go(func() { s.finalizeExit(exiting, Exit{}) })
		for s.list()[0].Exit == nil {
		}
		err = s.forget("task")
		if exit.Wait(); err != nil {
			t.Fatal(err)
		}
	}
}
