package supervise

import (
	"log/slog"
	"regexp"
	"runtime"
	"testing"
	"time"
)

// A blocking system call could stall the supervisor for a minute: see logPump.waitEvents.
func TestIdlePumpIsNotInSystemCall(t *testing.T) {
	m, err := newLogPump(slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	go m.run()
	defer m.stop()
	m.call(func() {})
	parked := regexp.MustCompile(`\[IO wait[^\n]*\n(.+\n)*.*\(\*logPump\)\.run`)
	stacks := make([]byte, 4<<20)
	for deadline := time.Now().Add(time.Minute); !parked.Match(stacks[:runtime.Stack(stacks, true)]); <-time.After(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("the idle mover does not wait in Go's poller")
		}
	}
}
