// This file evaluates COPY and ADD instructions.

package dockerfile

import (
	"archive/tar"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"path"
	"regexp"
	"strconv"
	"strings"

	"github.com/moby/buildkit/frontend/dockerfile/instructions"
	"github.com/moby/patternmatcher"
	"github.com/opencontainers/go-digest"
	mode "github.com/tonistiigi/dchapes-mode"
)

func (s *stagePlanner) planCopy(c *instructions.CopyCommand) (*Copy, error) {
	op := &Copy{Owner: c.Chown, Mode: c.Chmod, Exclude: c.ExcludePatterns, Parents: c.Parents, Link: c.Link}
	for _, source := range c.SourcePaths {
		if isHTTP(source) || gitSource.MatchString(source) {
			return nil, errors.New("COPY cannot download a URL: use ADD")
		}
		op.Inputs = append(op.Inputs, Input{Path: source})
	}
	if err := s.completeCopy(op, c.SourcesAndDest); err != nil {
		return nil, err
	}
	var err error
	s.sawUnset = false // no variable of the base image affects the source
	op.From, err = s.stepSource(c.From)
	return op, err
}

func (s *stagePlanner) planAdd(c *instructions.AddCommand) (*Copy, error) {
	op := &Copy{From: Source{Context: MainContext}, Owner: c.Chown, Mode: c.Chmod, Exclude: c.ExcludePatterns, Link: c.Link}
	for _, source := range c.SourcePaths {
		input := Input{Path: source, Unpack: true}
		if gitSource.MatchString(source) {
			return nil, unsupportedError{"ADD of a Git repository", "use RUN git clone, or ADD the URL of an archive"}
		}
		if isHTTP(source) {
			address, err := url.Parse(source)
			if err != nil {
				return nil, fmt.Errorf("invalid URL: %w", errors.Unwrap(err)) // without the URL, which may have a password
			}
			input = Input{URL: source, Checksum: c.Checksum, Name: path.Base(path.Join("/", address.Path))}
			if input.Name == "/" {
				input.Name = "__unnamed__" // as in Docker
			}
		}
		if c.Unpack != nil {
			input.Unpack = *c.Unpack
		}
		op.Inputs = append(op.Inputs, input)
	}
	if c.Checksum != "" {
		if len(op.Inputs) != 1 || op.Inputs[0].URL == "" {
			return nil, errors.New("--checksum needs exactly one source, which is a URL")
		}
		if err := digest.Digest(c.Checksum).Validate(); err != nil {
			return nil, fmt.Errorf("--checksum=%.200s: %w: expected sha256: and 64 hexadecimal digits", c.Checksum, err)
		}
	}
	return op, s.completeCopy(op, c.SourcesAndDest)
}

func isHTTP(source string) bool {
	return strings.HasPrefix(source, "http://") || strings.HasPrefix(source, "https://")
}

var (
	gitSource    = regexp.MustCompile(`^(git@[^/]+:|git://|ssh://|https?://[^?#]*\.git([?#]|$))`)
	numericOwner = regexp.MustCompile(`^(\d*|root)(:(\d*|root))?$`)
)

// completeCopy adds the heredocs and the destination, and validates the options.
func (s *stagePlanner) completeCopy(op *Copy, written instructions.SourcesAndDest) error {
	for _, heredoc := range written.SourceContents {
		op.Inputs = append(op.Inputs, Input{Name: path.Base(path.Join("/", heredoc.Path)), Content: heredoc.Data})
	}
	op.Dest = s.absolute(written.DestPath)
	if _, last := path.Split(written.DestPath); op.Dest != "/" && (last == "" || last == ".") {
		op.Dest += "/"
	}
	if op.Link && !numericOwner.MatchString(op.Owner) {
		return fmt.Errorf("--chown=%.100s: --link cannot look up names in the image: use a numeric UID and GID", op.Owner)
	}
	op.Link = op.Link && op.Mode == "" // as in Docker
	if _, err := ParseMode(op.Mode); err != nil {
		return err
	}
	if _, err := patternmatcher.New(op.Exclude); err != nil {
		return fmt.Errorf("--exclude: %w", err)
	}
	return s.spend(len(op.Dest))
}

// Mode is the value of --chmod. The zero value changes nothing.
type Mode struct {
	octal    *fs.FileMode
	symbolic *mode.Set
}

// ParseMode parses an octal or symbolic mode, such as 755 or u+x. "" is the zero Mode.
func ParseMode(text string) (Mode, error) {
	if text == "" {
		return Mode{}, nil
	}
	if n, err := strconv.ParseUint(text, 8, 12); err == nil {
		return Mode{octal: new((&tar.Header{Mode: int64(n)}).FileInfo().Mode())}, nil
	}
	set, err := mode.ParseWithUmask(text, 0)
	if err != nil || text[0] >= '0' && text[0] <= '9' {
		return Mode{}, fmt.Errorf("--chmod=%.100s is not a mode, such as 755 or u+x", text)
	}
	return Mode{symbolic: &set}, nil
}

// Apply returns the mode that a copied file gets.
func (m Mode) Apply(to fs.FileMode) fs.FileMode {
	switch {
	case m.octal != nil:
		return to.Type() | *m.octal
	case m.symbolic != nil:
		return m.symbolic.Apply(to)
	}
	return to
}

// Parents returns the mode of the directories that are created for the destination.
func (m Mode) Parents() fs.FileMode {
	if m.octal != nil {
		return m.octal.Perm()
	}
	return 0o755
}
