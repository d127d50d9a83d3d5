package gossip

import (
	"bytes"
	"context"
	"log"
	"log/slog"
)

// logAdapter forwards memberlist's log at debug level. This package logs the events that matter to
// operators itself.
type logAdapter struct{ log *slog.Logger }

func (l logAdapter) Write(line []byte) (int, error) {
	if l.log.Enabled(context.Background(), slog.LevelDebug) {
		l.log.Debug(string(bytes.TrimSpace(line)))
	}
	return len(line), nil
}

func memberlistLogger(to *slog.Logger) *log.Logger { return log.New(logAdapter{to}, "", 0) }
