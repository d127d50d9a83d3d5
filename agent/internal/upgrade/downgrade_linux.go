// This file refuses a binary that cannot read the server's state.

package upgrade

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
)

// checkDowngrade fails if the binary cannot read the state. The watcher cannot detect this: such a
// follower is healthy until it learns that an entry that it cannot decode is committed.
func (u *Upgrader) checkDowngrade(ctx context.Context, b candidateBinary) error {
	if u.stateFormat == nil {
		return nil
	}
	needed := u.stateFormat()
	if needed == 0 {
		return nil
	}
	readable, err := b.newestStateFormat(ctx)
	if err != nil || readable >= needed {
		return err
	}
	return fmt.Errorf("version %s cannot read this cluster's state, so the server keeps version %s: "+
		"it reads state formats up to %d; use a release that reads format %d", b.version, u.version, readable, needed)
}

// unreportedFormats identifies the releases that do not print their state format, by a command that
// each has added. The version proves nothing, because a custom build can have any.
var unreportedFormats = []struct {
	command string
	format  int
}{
	{"kube", 13},    // 0.4.0
	{"compose", 12}, // 0.3.0
	{"volume", 9},   // 0.2.0
}

// firstReleaseFormat is the newest state format of 0.1.0.
const firstReleaseFormat = 3

// newestStateFormat returns the newest state format that the binary reads.
func (b candidateBinary) newestStateFormat(ctx context.Context) (format int, _ error) {
	for line := range strings.Lines(b.details) {
		if _, err := fmt.Sscanf(line, "State format %d", &format); err == nil {
			return format, nil
		}
	}
	ctx, cancel := context.WithTimeout(ctx, versionTimeout)
	defer cancel()
	for _, release := range unreportedFormats {
		if exec.CommandContext(ctx, b.path, release.command, "-h").Run() == nil {
			return release.format, nil
		}
	}
	if ctx.Err() != nil {
		return 0, fmt.Errorf("determine the state format of version %s: %w", b.version, ctx.Err())
	}
	return firstReleaseFormat, nil
}
