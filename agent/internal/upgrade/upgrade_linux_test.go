package upgrade

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// TestAnUpgradeThatNobodyWatchesIsJudgedByWhatRuns: who watched it went down with the machine.
func TestAnUpgradeThatNobodyWatchesIsJudgedByWhatRuns(t *testing.T) {
	began := time.Unix(1_700_000_000, 0)
	for _, c := range []struct {
		state, running string
		later          time.Duration
		want           string
	}{
		{api.ProgramTried, "new", time.Minute, api.ProgramTried},
		{api.ProgramTried, "new", time.Hour, api.ProgramKept},
		{api.ProgramTried, "old", time.Hour, api.ProgramBack},
		{api.ProgramBack, "new", time.Hour, api.ProgramBack},
	} {
		a := attempt{Patience: time.Minute, ProgramChange: api.ProgramChange{SHA256: "new", At: began, State: c.state}}
		if got := a.settled(c.running, began.Add(c.later)); got.State != c.want || got.State == api.ProgramBack && c.state != c.want && got.Why == "" {
			t.Errorf("%s, with the %s program after %v: %+v", c.state, c.running, c.later, got.ProgramChange)
		}
	}
}

// TestAPartThatComesAgainHarmsNoLaterOne: what was given up while a line was down is still delivered when it is back.
func TestAPartThatComesAgainHarmsNoLaterOne(t *testing.T) {
	type part struct {
		offset int
		text   string
	}
	for name, c := range map[string]struct {
		parts []part
		want  string
	}{
		"again at once":        {[]part{{0, "ab"}, {2, "cd"}, {2, "cd"}, {4, "e"}}, "abcde"},
		"late":                 {[]part{{0, "ab"}, {2, "cd"}, {4, "ef"}, {2, "cd"}, {0, "ab"}, {6, "g"}}, "abcdefg"},
		"of a shorter program": {[]part{{0, "ab"}, {2, "cd"}, {4, "ef"}, {0, "ab"}, {2, "x"}}, "abx"},
	} {
		n := &Upgrader{path: filepath.Join(t.TempDir(), "cluster")}
		for _, p := range c.parts {
			got, err := n.write(httptest.NewRequest(http.MethodPut, "/?offset="+strconv.Itoa(p.offset), strings.NewReader(p.text)))
			if want := (api.ProgramPart{Size: int64(p.offset + len(p.text))}); err != nil || got != want {
				t.Errorf("%s: part %v is answered with %v, %v", name, p, got, err)
			}
		}
		if got, err := os.ReadFile(n.coming()); string(got) != c.want {
			t.Errorf("%s: %q has come, want %q: %v", name, got, c.want, err)
		}
	}
}

func TestAPartThatStopsHalfwayHoldsUpNoOther(t *testing.T) {
	n := &Upgrader{path: filepath.Join(t.TempDir(), "cluster")}
	body, sender := io.Pipe()
	var stopped sync.WaitGroup
	defer stopped.Wait()
	defer sender.CloseWithError(io.ErrUnexpectedEOF)
	stopped.Go(func() { n.write(httptest.NewRequest(http.MethodPut, "/?offset=0", body)) })
	io.WriteString(sender, "a") // which returns when it has been read
	if !n.mu.TryLock() {
		t.Fatal("the next part would wait")
	}
	n.mu.Unlock()
}

// TestWhatIsNotTheProgramIsThrownAway: else the rest of a longer one that begins alike would stay however often it is sent.
func TestWhatIsNotTheProgramIsThrownAway(t *testing.T) {
	n := &Upgrader{path: filepath.Join(t.TempDir(), "cluster")}
	if err := os.WriteFile(n.coming(), []byte("program and more"), 0o600); err != nil {
		t.Fatal(err)
	}
	_, err := n.install(httptest.NewRequest(http.MethodPut, "/", strings.NewReader(`{"SHA256": "00"}`)))
	if _, left := os.Stat(n.coming()); cluster.CodeOf(err) != cluster.CodeInvalid || left == nil {
		t.Errorf("it is answered with %v, and is still there: %t", err, left == nil)
	}
}

// TestAProgramIsJudgedThoughWhoAskedIsLost: it would be thrown away as one that does not run, and the order that is repeated find nothing.
func TestAProgramIsJudgedThoughWhoAskedIsLost(t *testing.T) {
	n := &Upgrader{path: filepath.Join(t.TempDir(), "cluster")}
	const program = "#!/bin/sh\necho something else\n"
	if err := os.WriteFile(n.coming(), []byte(program), 0o700); err != nil {
		t.Fatal(err)
	}
	lost, cancel := context.WithCancel(t.Context())
	cancel()
	order := fmt.Sprintf(`{"SHA256": "%x"}`, sha256.Sum256([]byte(program)))
	if _, err := n.install(httptest.NewRequestWithContext(lost, http.MethodPut, "/", strings.NewReader(order))); err == nil || errors.Is(err, context.Canceled) {
		t.Errorf("it is answered with %v", err)
	}
}
