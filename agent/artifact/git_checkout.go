// This file checks out a project's repository.

package artifact

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/cluster/cluster/internal/text/oneline"
	"github.com/cluster/cluster/server/api"
)

const (
	// maxCheckoutBytes limits the download of a checkout, and also the total size of its files.
	maxCheckoutBytes = 2 << 30
	checkoutTimeout  = 10 * time.Minute

	maxSubjectLength, maxAuthorLength = 200, 100 // in characters
)

// Checkout is the result of [Fetcher.CheckOut].
type Checkout struct {
	Commit api.GitCommit
	// Missing has the submodules that could not be fetched. Only the caller can tell whether they are used.
	Missing []api.MissingSubmodule
	// Warnings has a line for each of them.
	Warnings []string
}

// CheckOut fetches the remote's ref without history, and writes the files of the whole repository and
// its submodules to dir, which it creates. It uses dir+".git" meanwhile, and keeps nothing for later
// calls. The caller must remove dir, also after an error.
//
// All users may read the files, but none the directory of a missing submodule. A file's modification
// time is that of its commit. Symbolic links are written as they are, so the caller must not follow
// them. progress is as for [Fetcher.Fetch]. An error is one line, and has no credentials.
func (f *Fetcher) CheckOut(ctx context.Context, remote api.GitRemote, dir string, progress func(text string)) (Checkout, error) {
	s, err := parseRemote(remote)
	if err != nil {
		return Checkout{}, s.projectError(err)
	}
	limited := *f
	limited.config.MaxBytes, limited.config.MaxUnpacked = min(f.config.MaxBytes, maxCheckoutBytes), min(f.config.MaxUnpacked, maxCheckoutBytes)
	timeout := min(f.config.Timeout, checkoutTimeout)
	timed, cancel := context.WithTimeoutCause(ctx, timeout, fmt.Errorf("timed out after %s", timeout))
	defer cancel()
	var result Checkout
	c := &cloneState{fetcher: &limited, progress: &progressReporter{callback: progress}, head: &result.Commit}
	if err := cmp.Or(c.checkOut(timed, s, dir), ctx.Err()); err != nil {
		return Checkout{}, s.projectError(fmt.Errorf("fetch %s: %w", s, causeOr(timed, err)))
	}
	for _, m := range c.skipped {
		text := s.projectError(m.err).Error()
		result.Missing = append(result.Missing, api.MissingSubmodule{Path: m.path, Error: text, Temporary: !isInaccessible(m.err)})
		result.Warnings = append(result.Warnings, "skipped "+text)
	}
	return result, nil
}

func (c *cloneState) checkOut(ctx context.Context, s source, dir string) error {
	parent, err := os.OpenRoot(filepath.Dir(dir))
	if err != nil {
		return err
	}
	defer parent.Close()
	name := filepath.Base(dir)
	if c.git, err = newGitRunner(parent, name+".git", 0, 0); err != nil { // as nobody
		return err
	}
	defer c.git.removeRepository()
	if err := mkdir(parent, name); err != nil {
		return err
	}
	into, err := parent.OpenRoot(name)
	if err != nil {
		return err
	}
	defer into.Close()
	return c.cloneRepository(ctx, s, into, 0)
}

// describe returns the metadata of a commit.
func (g *gitRunner) describe(ctx context.Context, commit string) (api.GitCommit, error) {
	format := fmt.Sprintf("--format=%%H%%x00%%ct%%x00%%<(%d,trunc)%%an%%x00%%<(%d,trunc)%%s", maxAuthorLength, maxSubjectLength)
	text, err := g.output(ctx, "log", "--max-count=1", "--encoding=UTF-8", format, commit+"^{commit}", "--")
	if err != nil {
		return api.GitCommit{}, err
	}
	fields := strings.SplitN(text, "\x00", 4)
	if len(fields) < 4 || !isFullHash(fields[0]) {
		return api.GitCommit{}, fmt.Errorf("read the commit: git printed %.100q", text)
	}
	clean := func(text string, characters int) string {
		return fmt.Sprintf("%.*s", characters, oneline.Clean(text, utf8.UTFMax*characters))
	}
	described := api.GitCommit{Hash: fields[0], Author: clean(fields[2], maxAuthorLength),
		Subject: clean(fields[3], maxSubjectLength)}
	if seconds, err := strconv.ParseUint(fields[1], 10, 36); err == nil { // JSON has no years beyond 9999
		described.Time = time.Unix(int64(seconds), 0).UTC()
	}
	return described, nil
}
