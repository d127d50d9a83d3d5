// This file parses and verifies artifact checksums.

package artifact

import (
	"bytes"
	"cmp"
	"context"
	"crypto/md5"
	"crypto/sha1"
	"crypto/sha256"
	"crypto/sha512"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io"
	"net/url"
	"path"
	"strings"

	"github.com/cluster/cluster/internal/text/lazy"
)

// checksumTypes lists the supported hash algorithms with their sizes in bytes.
var checksumTypes = []struct {
	kind  string
	bytes int
	make  func() hash.Hash
}{
	{"md5", md5.Size, md5.New},
	{"sha1", sha1.Size, sha1.New},
	{"sha256", sha256.Size, sha256.New},
	{"sha512", sha512.Size, sha512.New},
}

// checksum is the expected hash of a file. The zero value accepts any content.
type checksum struct {
	kind    string
	want    []byte
	newHash func() hash.Hash
}

// parseChecksum parses "sha256:…", or bare hex digits whose length implies the algorithm.
func parseChecksum(text string) (checksum, error) {
	kind, digits, named := strings.Cut(strings.TrimSpace(text), ":")
	if !named {
		kind, digits = "", kind
	}
	want, err := hex.DecodeString(digits)
	for _, s := range checksumTypes {
		if err == nil && len(want) == s.bytes && (!named || strings.EqualFold(kind, s.kind)) {
			return checksum{s.kind, want, s.make}, nil
		}
	}
	return checksum{}, fmt.Errorf(`%.200q is not a valid checksum: expected "sha256:" and 64 hexadecimal digits; md5, sha1, sha512 and file:https://… are also supported`, text)
}

// verify hashes the whole file and compares the result.
func (c checksum) verify(ctx context.Context, file io.ReadSeeker) error {
	if c.newHash == nil {
		return nil
	}
	if _, err := file.Seek(0, io.SeekStart); err != nil {
		return err
	}
	sum := c.newHash()
	if _, err := io.Copy(sum, ctxReader{ctx, file}); err != nil {
		return err
	}
	if got := sum.Sum(nil); !bytes.Equal(got, c.want) {
		return fmt.Errorf("checksum mismatch: the file's %s is %x, but the job expects %x; if the new file is correct, update the checksum in the job", c.kind, got, c.want)
	}
	return nil
}

// ctxReader is a reader that fails once its context is done.
type ctxReader struct {
	ctx context.Context
	io.Reader
}

// Read returns the context's error, or reads from the underlying reader.
func (r ctxReader) Read(to []byte) (int, error) {
	if err := r.ctx.Err(); err != nil {
		return 0, err
	}
	return r.Reader.Read(to)
}

// maxChecksumFileSize limits the size of a checksum file, in bytes.
const maxChecksumFileSize = 4 << 20

// resolveChecksum returns the source's expected checksum. It downloads the checksum file if the
// source names one.
func (g *httpGetter) resolveChecksum(ctx context.Context, s source) (checksum, error) {
	if s.checksum == "" {
		return checksum{}, nil
	}
	where, inFile := strings.CutPrefix(s.checksum, "file:")
	if !inFile {
		sum, err := parseChecksum(s.checksum)
		if err != nil {
			return sum, invalidError{err}
		}
		return sum, nil
	}
	u, err := url.Parse(where)
	if err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" {
		return checksum{}, invalidError{errors.New(`the checksum file must be an HTTP URL: use checksum = "file:https://…"`)}
	}
	headers := s.headers
	if sameOrigin(u, s.url) {
		u.User = cmp.Or(u.User, s.url.User)
	} else {
		headers = nil // do not send the headers to another server
	}
	var text bytes.Buffer
	if err := g.get(ctx, u, headers, &text, maxChecksumFileSize, func(int64, int64) {}); err != nil {
		return checksum{}, fmt.Errorf("checksum file: %w", err)
	}
	sum, err := findChecksum(text.String(), path.Base(s.url.Path))
	if err != nil && s.name != path.Base(s.url.Path) { // also try the name from the filename option
		return findChecksum(text.String(), s.name)
	}
	return sum, err
}

// bsdChecksumLine matches a line such as "SHA256 (name) = 0123…".
var bsdChecksumLine = lazy.Regexp(`^(\w+) \((.+)\) = ([0-9a-fA-F]+)$`)

// findChecksum returns the named file's checksum from the output of sha256sum or a similar tool. It
// falls back to a checksum without a file name if there is exactly one.
func findChecksum(text, name string) (checksum, error) {
	var only []string
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(strings.TrimPrefix(line, "\ufeff"))
		sum, file, _ := strings.Cut(line, " ")
		if found := bsdChecksumLine().FindStringSubmatch(line); found != nil {
			sum, file = found[1]+":"+found[3], found[2]
		}
		file = strings.TrimLeft(file, " *")
		if _, err := parseChecksum(sum); err != nil {
			continue
		}
		if file == name || strings.HasSuffix(file, "/"+name) {
			return parseChecksum(sum)
		}
		if file == "" {
			only = append(only, sum)
		}
	}
	if len(only) == 1 {
		return parseChecksum(only[0])
	}
	return checksum{}, fmt.Errorf("the checksum file has no entry for %s", name)
}
