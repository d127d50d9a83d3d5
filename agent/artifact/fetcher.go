// Package artifact downloads a task's artifacts into its directory, over HTTP or from S3, Git or a
// pushed image. It verifies checksums and unpacks archives.
//
// An artifact is assembled and verified in a staging directory, and then installed by renaming, so
// each file appears completely or not at all. Regardless of what an archive or a server contains,
// nothing is written outside the allocation directory, and no blocked address is contacted.
package artifact

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"net/url"
	"os"
	"strings"
	"syscall"
	"time"

	"github.com/cluster/cluster/cluster"
)

// Config holds the limits and rules of a Fetcher. Zero fields select the defaults.
type Config struct {
	MaxBytes    int64         // download size of one artifact; default 100 GB
	MaxUnpacked int64         // total size of an archive's files; default 100 GB
	MaxFiles    int           // files, directories and links in an archive; default 100,000
	Timeout     time.Duration // for one artifact; default 30 minutes
	Stall       time.Duration // how long a server may send nothing; default 1 minute
	KnownHosts  string        // SSH host keys for Git; default /etc/ssh/ssh_known_hosts
	// Allow checks each address before it is dialed, after DNS resolution and after redirects. Nil
	// selects [CheckAddress]. It may be called concurrently.
	Allow func(netip.AddrPort) error
	// Proxy returns the URL of the HTTP or HTTPS proxy for a request, or nil for a direct
	// connection. If Proxy is nil, all connections are direct. Git over SSH uses no proxy.
	Proxy func(*url.URL) (*url.URL, error)
	// ProxyResolvesNames gives the proxy host names instead of addresses that Allow has checked. The
	// proxy must then block forbidden addresses itself.
	ProxyResolvesNames bool
	// ImageLayers passes each layer of an image that was pushed to the namespace to read, as a tar
	// archive, lowest first. If it is nil, image:// sources fail.
	ImageLayers func(ctx context.Context, namespace, name string, read func(layer io.Reader) error) error
}

// Fetcher fetches artifacts. It is safe for concurrent use.
type Fetcher struct {
	config         Config
	checkFreeSpace func(*os.File) error                                         // checks the file system that holds the file
	lookupHost     func(ctx context.Context, host string) ([]netip.Addr, error) // for requests through a proxy
}

// New returns a Fetcher. An idle Fetcher holds no resources.
func New(c Config) *Fetcher {
	c.MaxBytes = cmp.Or(c.MaxBytes, 100e9)
	c.MaxUnpacked = cmp.Or(c.MaxUnpacked, 100e9)
	c.MaxFiles = cmp.Or(c.MaxFiles, 100_000)
	c.Timeout = cmp.Or(c.Timeout, 30*time.Minute)
	c.Stall = cmp.Or(c.Stall, time.Minute)
	c.KnownHosts = cmp.Or(c.KnownHosts, "/etc/ssh/ssh_known_hosts")
	if c.Allow == nil {
		c.Allow = func(a netip.AddrPort) error { return CheckAddress(a.Addr()) }
	}
	if c.Proxy == nil {
		c.Proxy = func(*url.URL) (*url.URL, error) { return nil, nil }
	}
	lookupHost := func(ctx context.Context, host string) ([]netip.Addr, error) {
		return net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	}
	return &Fetcher{c, checkFreeSpace, lookupHost}
}

// ErrInvalid matches errors that a retry cannot fix: the artifact's definition must change.
var ErrInvalid = errors.New("invalid artifact")

// invalidError wraps an error so that it matches ErrInvalid, without changing its message.
type invalidError struct{ error }

func (e invalidError) Unwrap() []error { return []error{e.error, ErrInvalid} }

// Destination identifies the task that receives an artifact.
type Destination struct {
	Root     string // the allocation directory, which must exist; nothing is written outside it
	Task     string // the task's name, which is also its subdirectory
	UID, GID int    // the task's user, for artifacts with chown; -1 if this process cannot change owners
	// Namespace is the job's, for image:// sources.
	Namespace string
}

// Fetch downloads and installs an artifact whose fields are already interpolated. It blocks until
// the artifact is complete or ctx is done. A call after a failure starts over. A call after a
// success does nothing if the source, options and destination are unchanged and the installed paths
// still exist, even if the task has modified them. Headers are not compared, because tokens change
// when files do not.
//
// Two fetches for the same task may run concurrently if their destinations or sources differ.
// progress receives messages for users, at most one per second, on the caller's goroutine; it may
// be nil. Errors contain no headers, options or other possible secrets.
func (f *Fetcher) Fetch(ctx context.Context, a cluster.Artifact, into Destination, progress func(text string)) error {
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

func (f *Fetcher) fetch(ctx context.Context, src source, a cluster.Artifact, into Destination, progress *progressReporter) error {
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
	if err := mkdir(staging, contentDir); err != nil {
		return err
	}
	switch src.getter {
	case getterGit:
		err = f.clone(ctx, src, p, staging, progress)
	case getterImage:
		err = f.unpackImage(ctx, src, into.Namespace, staging, progress)
	default:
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

// Names inside the staging directory.
const (
	downloadFile = "raw"  // the file as downloaded
	contentDir   = "tree" // the directory with the files to install
)

// download fetches an HTTP or S3 source into the staging directory, verifies it and unpacks it.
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
		if prefixErr := f.downloadPrefix(ctx, getter, src, staging, progress); !errors.Is(prefixErr, errNoObjects) {
			return prefixErr // the name is a prefix, not an object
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

// stageFile moves the downloaded file into contentDir under the given name.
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

// causeOr returns the cause of ctx if it is done, and otherwise err.
func causeOr(ctx context.Context, err error) error {
	if cause := context.Cause(ctx); cause != nil {
		return cause
	}
	return err
}

// progressReporter sends rate-limited progress messages.
type progressReporter struct {
	callback func(text string)
	last     time.Time
}

// report sends a message, unless one was sent within the last second.
func (p *progressReporter) report(text string) {
	if now := time.Now(); p.callback != nil && now.Sub(p.last) >= time.Second {
		p.last = now
		p.callback(text)
	}
}

// downloadProgress returns a callback that reports a file's progress. It takes the bytes received
// and the total size, or -1 if that is unknown.
func (p *progressReporter) downloadProgress(name string) func(received, all int64) {
	return func(received, all int64) {
		if p.callback != nil && time.Since(p.last) >= time.Second {
			p.report("fetching " + name + ": " + formatSize(received, all))
		}
	}
}

// formatSize returns a text such as "120 of 400 MB", or "120 MB" if the total is -1.
func formatSize(received, all int64) string {
	unit, name, digits := 1e3, "KB", 0
	switch larger := max(received, all); {
	case larger < 1e3:
		unit, name = 1, "bytes"
	case larger >= 1e10:
		unit, name, digits = 1e9, "GB", 1
	case larger >= 1e6:
		unit, name = 1e6, "MB"
	}
	if all < 0 {
		return fmt.Sprintf("%.*f %s", digits, float64(received)/unit, name)
	}
	return fmt.Sprintf("%.*f of %.*f %s", digits, float64(received)/unit, digits, float64(all)/unit, name)
}
