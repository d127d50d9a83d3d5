package auditlog

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/internal/files/atomicfile"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/state"
)

// Config configures [Run].
type Config struct {
	Path     string // the audit log file
	MarkFile string // stores the last index that was written
	Server   *server.Server
	Logger   *slog.Logger
}

// logFile appends audit log entries to a file, one JSON object per line. It reopens the file for
// each batch, so the file can be rotated or deleted at any time. If this server is down for
// thousands of changes, the entries that the cluster has dropped in the meantime are missing.
type logFile struct {
	path     string
	markFile string // stores the last index that was written
}

// retryDelay is the delay after a failed write.
const retryDelay = 10 * time.Second

// Run appends new audit log entries to the file until ctx is done.
func Run(ctx context.Context, c Config) error {
	log := logFile{path: c.Path, markFile: c.MarkFile}
	for failing := false; ctx.Err() == nil; {
		snapshot := c.Server.Snapshot()
		err := log.write(snapshot)
		if err != nil && !failing {
			c.Logger.Error("cannot write the audit log file; missing entries will be written later", "file", log.path, "err", err)
		}
		if failing = err != nil; failing {
			timeutil.Sleep(ctx, retryDelay)
			continue
		}
		if _, err := c.Server.Store().Wait(ctx, snapshot.KeyIndex(acl.Changed()), acl.Changed()); err != nil && ctx.Err() == nil {
			return err
		}
	}
	return nil
}

// write appends the entries that have not been written yet.
func (f logFile) write(snapshot *state.Snapshot) error {
	text, err := os.ReadFile(f.markFile)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	written, _ := strconv.ParseUint(strings.TrimSpace(string(text)), 10, 64) // a corrupt mark writes all entries again
	newest, lines := written, []byte{}
	for entry := range acl.AuditEntries(snapshot) {
		if entry.Index <= written {
			continue
		}
		line, err := json.Marshal(entry)
		if err != nil {
			return err
		}
		lines, newest = append(append(lines, line...), '\n'), max(newest, entry.Index)
	}
	if len(lines) == 0 {
		return nil
	}
	file, err := os.OpenFile(f.path, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	before, err := file.Stat()
	if err == nil {
		if _, err = file.Write(lines); err != nil { // for example a full disk: retry the whole batch later
			err = errors.Join(err, file.Truncate(before.Size()))
		}
	}
	if err := errors.Join(err, file.Close()); err != nil {
		return err
	}
	return atomicfile.WriteConcurrent(f.markFile, []byte(strconv.FormatUint(newest, 10)+"\n"), atomicfile.SyncFile)
}
