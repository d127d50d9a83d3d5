// Package artifact fetches what a task needs from elsewhere into the task's directory.
//
// An artifact is made in a folder that the task does not see, checked there, and then put in place by renaming: a file is
// there whole or not at all. Whatever an archive or a server says, nothing is written outside the allocation's directory,
// and no address is asked that the rules do not allow.
//
// Where things are:
//
//	fetcher    the way of one artifact, from its source to its place
//	source     what the text of a source means
//	reach      which addresses may be asked
//	download   asking a web server, within bounds
//	git        the files of a repository, by the machine's own git
//	submodule  and of those that are parts of it
//	relay, ssh the only server that git reaches: it speaks with the repository
//	s3         what S3 and its like want beyond that
//	checksum   whether what came is what was meant
//	unpack     archives to files
//	place      files to where the task finds them, and what is known to be there
package artifact

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"strings"
	"syscall"
	"time"

	"github.com/cluster/cluster/cluster"
)

// Config are a Fetcher's bounds and rules. What is zero has its default.
type Config struct {
	MaxBytes    int64         // that are fetched for one artifact; 100 GB
	MaxUnpacked int64         // of an archive's files together; 100 GB
	MaxFiles    int           // files, folders and links of an archive; 100,000
	Timeout     time.Duration // for one artifact; 30 minutes
	Stall       time.Duration // for which a server may say nothing; 1 minute
	KnownHosts  string        // the file with the keys of hosts that repositories come from by ssh; /etc/ssh/ssh_known_hosts
	// Allow judges each address that is about to be dialled, also after a name was resolved and after a redirect. nil stands
	// for Reachable. It may be called by several goroutines at once.
	Allow func(netip.AddrPort) error
}

// Fetcher fetches artifacts. Several goroutines may use it at once.
type Fetcher struct {
	config         Config
	checkFreeSpace func(*os.File) error // of the disk that a file is on
}

// New makes a Fetcher, which holds nothing while it fetches nothing.
func New(c Config) *Fetcher {
	c.MaxBytes = cmp.Or(c.MaxBytes, 100e9)
	c.MaxUnpacked = cmp.Or(c.MaxUnpacked, 100e9)
	c.MaxFiles = cmp.Or(c.MaxFiles, 100_000)
	c.Timeout = cmp.Or(c.Timeout, 30*time.Minute)
	c.Stall = cmp.Or(c.Stall, time.Minute)
	c.KnownHosts = cmp.Or(c.KnownHosts, "/etc/ssh/ssh_known_hosts")
	if c.Allow == nil {
		c.Allow = func(a netip.AddrPort) error { return Reachable(a.Addr()) }
	}
	return &Fetcher{c, checkFreeSpace}
}

// ErrInvalid is what an error is that no other attempt changes: the artifact has to be written otherwise.
var ErrInvalid = errors.New("invalid artifact")

// invalidError is an error that is ErrInvalid, with a text of its own.
type invalidError struct{ error }

func (e invalidError) Unwrap() []error { return []error{e.error, ErrInvalid} }

// Place is where an artifact goes.
type Place struct {
	Root     string // the allocation's directory, which is never left; it exists
	Task     string // the task's name, which is its folder in there
	UID, GID int    // the task's user, for artifacts that are to be its own; -1 where this process cannot give files away
}

// Fetch brings an artifact, whose texts are interpolated, to its place. It blocks until all of it is there or ctx ends. An attempt after
// a failure begins anew; one after a success does nothing, as long as source, options and place are the same and what was put
// in place is still there, whatever the task made of it. Headers do not count: tokens change where files do not.
//
// Two fetches for the same task may run at once if their destinations or sources differ. progress gets texts for people, at most one a
// second, on the caller's goroutine; it may be nil. Errors name neither headers nor options nor what else may be secret.
func (f *Fetcher) Fetch(ctx context.Context, a cluster.Artifact, into Place, progress func(text string)) error {
	src, err := parseSource(a)
	if err != nil {
		return src.redact(fmt.Errorf("fetch artifact %s: %w", src, invalidError{err}))
	}
	ctx, cancel := context.WithTimeoutCause(ctx, f.config.Timeout, fmt.Errorf("timed out after %s", f.config.Timeout))
	defer cancel()
	if err := f.fetch(ctx, src, a, into, &progressReporter{callback: progress}); err != nil {
		return src.redact(fmt.Errorf("fetch artifact %s: %w", src, causeOr(ctx, err)))
	}
	return nil
}

func (f *Fetcher) fetch(ctx context.Context, src source, a cluster.Artifact, into Place, progress *progressReporter) error {
	root, err := os.OpenRoot(into.Root)
	if err != nil {
		return err
	}
	defer root.Close()
	p, err := newInstaller(root, src, a, into)
	if err != nil {
		return invalidError{err}
	}
	if p.isInstalled() {
		return nil
	}
	staging, err := p.createStaging()
	if err != nil {
		return err
	}
	defer p.removeStaging(staging)
	if err := staging.Mkdir(contentDir, 0o755); err != nil {
		return err
	}
	if src.getter == getterGit {
		err = f.clone(ctx, src, p, staging, progress)
	} else {
		err = f.download(ctx, src, staging, progress)
	}
	if err == nil {
		err = p.install(staging, src)
	}
	if errors.Is(err, syscall.ENOSPC) {
		return p.noSpaceError(err)
	}
	return err
}

// The names in the folder where an artifact is made.
const (
	downloadFile = "raw"  // the file as it came
	contentDir   = "tree" // the folder with what goes to the task
)

// download makes the files of what a web server has.
func (f *Fetcher) download(ctx context.Context, src source, staging *os.Root, progress *progressReporter) error {
	getter := f.newHTTPGetter(src)
	defer getter.close()
	if src.getter == getterS3 && strings.HasSuffix(src.url.Path, "/") {
		return f.downloadPrefix(ctx, getter, src, staging, progress)
	}
	sum, err := getter.resolveChecksum(ctx, src)
	if err != nil {
		return err
	}
	file, err := staging.OpenFile(downloadFile, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	defer file.Close()
	err = getter.get(ctx, src.url, src.headers, &spaceCheckedWriter{file: file, checkFreeSpace: f.checkFreeSpace}, f.config.MaxBytes, progress.downloadProgress(src.name))
	if _, notFound := errors.AsType[notFoundError](err); notFound && src.getter == getterS3 {
		if below := f.downloadPrefix(ctx, getter, src, staging, progress); !errors.Is(below, errNoObjects) {
			return below // it is a folder's name
		}
	}
	if err != nil {
		return err
	}
	if err := sum.verify(ctx, file); err != nil {
		return err
	}
	if src.archive == "" {
		return stageFile(staging, file, src.name)
	}
	progress.report("unpacking " + src.name)
	into, err := staging.OpenRoot(contentDir)
	if err != nil {
		return err
	}
	defer into.Close()
	return f.unpack(ctx, src, file, into)
}

// stageFile puts the file that came into the tree, under its name.
func stageFile(staging *os.Root, file *os.File, name string) error {
	mode, err := guessMode(file)
	if err != nil {
		return err
	}
	if err := file.Chmod(mode); err != nil {
		return err
	}
	return staging.Rename(downloadFile, contentDir+"/"+name)
}

// causeOr is the reason why ctx ended, if that is what err comes from.
func causeOr(ctx context.Context, err error) error {
	if cause := context.Cause(ctx); cause != nil {
		return cause
	}
	return err
}

// progressReporter tells a person how far it is.
type progressReporter struct {
	callback func(text string)
	last     time.Time
}

// report says something, unless something else was said within the last second.
func (p *progressReporter) report(text string) {
	if now := time.Now(); p.callback != nil && now.Sub(p.last) >= time.Second {
		p.last = now
		p.callback(text)
	}
}

// downloadProgress tells how much of a file is there. Its result takes the bytes that have come, and those of the whole or -1.
func (p *progressReporter) downloadProgress(name string) func(have, all int64) {
	return func(have, all int64) {
		if p.callback != nil && time.Since(p.last) >= time.Second {
			p.report("fetching " + name + ": " + formatSize(have, all))
		}
	}
}

// formatSize is like "120 of 400 MB", or "120 MB" where the whole is not known, which is -1.
func formatSize(have, all int64) string {
	unit, name, digits := 1e3, "KB", 0
	switch larger := max(have, all); {
	case larger < 1e3:
		unit, name = 1, "bytes"
	case larger >= 1e10:
		unit, name, digits = 1e9, "GB", 1
	case larger >= 1e6:
		unit, name = 1e6, "MB"
	}
	if all < 0 {
		return fmt.Sprintf("%.*f %s", digits, float64(have)/unit, name)
	}
	return fmt.Sprintf("%.*f of %.*f %s", digits, float64(have)/unit, digits, float64(all)/unit, name)
}
