// This file gets the files that steps read: from the CLI's contexts, from stages, and from URLs.

package builder

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/cluster/cluster/internal/build/buildcontext"
	"github.com/cluster/cluster/internal/build/dockerfile"
)

// fileSet is the files of one source, as [buildcontext.Tree.Select] lists them.
type fileSet struct {
	files []buildcontext.File
	// open opens a regular file. It works in a chroot.
	open func(buildcontext.File) (io.ReadCloser, error)
}

// key identifies the files. As in Docker, their modification times do not count.
func (s fileSet) key() string {
	sum := sha256.New()
	for _, f := range s.files {
		fmt.Fprintf(sum, "%q %q %d %s %q %q %d %d %d %q\n", f.Path, f.Name, f.Mode, f.Digest, f.Link, f.HardLink, f.UID, f.GID, f.Device, f.Xattrs)
	}
	return hex.EncodeToString(sum.Sum(nil))
}

// selectInContext lists files of one of the CLI's contexts. They can be opened after fetch.
func (b *build) selectInContext(ctx context.Context, name string, q buildcontext.Query) (fileSet, error) {
	files, err := b.session.Select(ctx, name, q)
	return fileSet{files, b.cache.openFile}, err
}

// fetch downloads the files of a context that the cache lacks.
func (b *build) fetch(ctx context.Context, s fileSet) error {
	var missing []buildcontext.File
	var size int64
	seen := map[string]bool{}
	for _, f := range s.files {
		if f.Mode.IsRegular() && !seen[f.Digest] && !b.cache.hasFile(f.Digest) {
			missing, size = append(missing, f), size+f.Size
		}
		seen[f.Digest] = true
	}
	if err := b.disk.add(size); err != nil {
		return err
	}
	b.disk.reclaim(ctx, size)
	err := b.session.Fetch(ctx, missing, func(f buildcontext.File, content io.Reader) error {
		got, _, err := b.cache.addFile(b.work.path, io.LimitReader(content, f.Size+1))
		if err == nil && got != f.Digest {
			err = fmt.Errorf("%q changed while it was being sent: run the build again", strings.TrimPrefix(f.Name+"/"+f.Path, "/"))
		}
		return err
	})
	b.fetchFailed = err != nil
	return err
}

func selectInOverlay(ctx context.Context, from *overlay, q buildcontext.Query) (fileSet, error) {
	tree := from.tree
	files, err := tree.Select(ctx, q)
	return fileSet{files, func(f buildcontext.File) (io.ReadCloser, error) { return tree.Open(f) }}, err
}

// inlineFile returns the file of a heredoc.
func (b *build) inlineFile(input dockerfile.Input, modTime time.Time) (fileSet, error) {
	id, size, err := b.cache.addFile(b.work.path, strings.NewReader(input.Content))
	return fileSet{[]buildcontext.File{{Path: ".", Name: input.Name, Mode: 0o644, ModTime: modTime.Unix(), ModNanos: modTime.Nanosecond(),
		Size: size, Digest: id}}, b.cache.openFile}, err
}

// downloadRecord is the cache record of a URL.
type downloadRecord struct {
	Digest, ETag  string
	Size, ModTime int64
}

// download returns the file of a URL. The cached file is used if the input has a checksum, or if the
// server confirms its ETag.
func (b *build) download(ctx context.Context, input dockerfile.Input) (fileSet, error) {
	var r downloadRecord
	key := cacheKey("download", input.URL, input.Checksum)
	if !b.cache.get(key, &r) || b.request.NoCache || !b.cache.hasFile(r.Digest) {
		r = downloadRecord{}
	}
	if r.Digest == "" || input.Checksum == "" {
		version, changed, err := b.driver.config.Fetcher.Download(ctx, input.URL, r.ETag, func(body io.Reader) (err error) {
			r.Digest, r.Size, err = b.cache.addFile(b.work.path, body)
			return err
		})
		if err == nil && changed {
			r.ETag, r.ModTime = version.ETag, max(version.Modified.Unix(), 0)
			err = b.keepDownload(key, r, digest.Digest(input.Checksum))
		}
		if err != nil {
			return fileSet{}, err
		}
	}
	return fileSet{[]buildcontext.File{{Path: ".", Name: input.Name, Mode: 0o600, ModTime: r.ModTime, Size: r.Size, Digest: r.Digest}}, b.cache.openFile}, nil
}

// keepDownload verifies a download's checksum, which may be "", and records it.
func (b *build) keepDownload(key string, r downloadRecord, want digest.Digest) error {
	if err := b.disk.add(r.Size); err != nil {
		return err
	}
	if want != "" {
		file, err := os.Open(b.cache.path(filesDir, r.Digest))
		if err != nil {
			return err
		}
		defer file.Close()
		got, err := want.Algorithm().FromReader(file)
		if err != nil {
			return err
		}
		if got != want {
			return fmt.Errorf("checksum mismatch: the download has %s, but --checksum is %s", got, want)
		}
	}
	return b.cache.put(key, r)
}
