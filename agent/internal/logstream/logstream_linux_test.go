package logstream

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
)

// Two subscribers have different levels, and one of them stops reading.
func TestSubscribersReceiveLogAtOwnLevel(t *testing.T) {
	var written bytes.Buffer
	h := NewHandler(slog.NewTextHandler(&written, &slog.HandlerOptions{Level: slog.LevelInfo}))
	logger := slog.New(h).With("node", "n1").WithGroup("disk")
	logger.Debug("nobody wants this")
	all, unsubscribeAll := h.(*broadcastHandler).subscribers.subscribe(slog.LevelDebug, false)
	warnings, unsubscribe := h.(*broadcastHandler).subscribers.subscribe(slog.LevelWarn, true)
	defer unsubscribe()
	logger.Debug("detail", "free", 3)
	logger.Warn("full")
	if got := string(<-all.lines); !strings.Contains(got, "level=DEBUG msg=detail node=n1 disk.free=3\n") {
		t.Errorf("the debug subscriber got %s, want the debug line", got)
	}
	if got := string(<-warnings.lines); !strings.Contains(got, `"msg":"full","node":"n1"}`) {
		t.Errorf("the warning subscriber got %s, want the warning as JSON", got)
	}
	if got := written.String(); strings.Contains(got, "DEBUG") || !strings.Contains(got, "msg=full node=n1") {
		t.Errorf("the log has %s, want the warning and no debug lines", got)
	}
	for range bufferLines + 7 {
		logger.Debug("much")
	}
	if got := all.dropped.Load(); got != 8 { // includes the unread warning
		t.Errorf("the stalled subscriber dropped %d lines, want 8", got)
	}
	unsubscribeAll()
	if logger.Enabled(t.Context(), slog.LevelDebug) {
		t.Error("debug logging is enabled without a subscriber")
	}
}

func TestNomadLayout(t *testing.T) {
	for line, want := range map[string]string{
		`time=T level=DEBUG msg="request complete" method=GET`: "T [DEBUG] request complete: method=GET",
		`time=T level=INFO msg=started`:                        "T [INFO]  started",
		`time=T level=WARN msg="a \"b\"\nc" why="x msg=y"`:     `T [WARN]  a \"b\"\nc: why="x msg=y"`,
		`{"time":"T","msg":"a level=b msg=c"}`:                 `{"time":"T","msg":"a level=b msg=c"}`,
	} {
		if got := string(nomadLayout([]byte(line + "\n"))); got != want+"\n" {
			t.Errorf("%s: got %q, want %q", line, got, want)
		}
	}
}
