package logpump

import (
	"log/slog"
	"regexp"
	"runtime"
	"testing"
	"time"
)

// A blocking system call could stall the supervisor for a minute: see Pump.waitEvents.
func TestIdlePumpIsNotInSystemCall(t *testing.T) {
	m, err := New(slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	go m.Run()
	defer m.Stop()
	m.call(func() {})
	parked := regexp.MustCompile(`\[IO wait[^\n]*\n(.+\n)*.*\(\*Pump\)\.Run`)
	stacks := make([]byte, 4<<20)
	for deadline := time.Now().Add(time.Minute); !parked.Match(stacks[:runtime.Stack(stacks, true)]); <-time.After(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("the idle pump does not wait in Go's poller")
		}
	}
}
