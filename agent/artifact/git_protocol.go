// This file implements the part of Git's wire protocol that lists refs: pkt-lines, the ref
// advertisement of versions 0 and 1, the ls-refs command of version 2, and the files of a static web
// server (the "dumb" protocol).

package artifact

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/cluster/cluster/internal/text/oneline"
)

// flushPacket ends a message, and delimiterPacket separates its sections.
const flushPacket, delimiterPacket = "0000", "0001"

var (
	errFlush  = errors.New("unexpected end of a Git protocol message") // a flush packet
	errNotGit = errors.New("the response is not in the Git protocol: check the URL")
)

// packetReader reads pkt-lines. It reads nothing beyond the line that it returns.
type packetReader struct {
	from   io.Reader
	header [4]byte
	line   []byte
}

// next returns a line without its newline. It is valid until the next call. The error is errFlush for
// a flush packet, and io.ErrUnexpectedEOF at the end of the input.
func (r *packetReader) next() ([]byte, error) {
	if err := r.fill(r.header[:]); err != nil {
		return nil, err
	}
	var decoded [2]byte
	_, err := hex.Decode(decoded[:], r.header[:])
	size := int(binary.BigEndian.Uint16(decoded[:])) - len(r.header)
	switch {
	case string(r.header[:]) == flushPacket:
		return nil, errFlush
	case err != nil, size < 0:
		return nil, errNotGit
	}
	r.line = slices.Grow(r.line[:0], size)[:size]
	if err := r.fill(r.line); err != nil {
		return nil, err
	}
	if text, failed := bytes.CutPrefix(r.line, []byte("ERR ")); failed {
		return nil, fmt.Errorf("the server reported: %s", oneline.Clean(string(text), 500))
	}
	return bytes.TrimSuffix(r.line, []byte("\n")), nil
}

func (r *packetReader) fill(buffer []byte) error {
	_, err := io.ReadFull(r.from, buffer)
	if err == io.EOF {
		return io.ErrUnexpectedEOF
	}
	return err
}

// each passes the remaining lines of a message to use, until that returns false.
func (r *packetReader) each(use func(line []byte) bool) error {
	for {
		line, err := r.next()
		if err == errFlush {
			return nil
		}
		if err != nil || !use(line) {
			return err
		}
	}
}

func appendPacket(to []byte, line string) []byte {
	return fmt.Appendf(to, "%04x%s\n", len(line)+5, line)
}

// hashLength is the number of digits of a SHA-1 hash.
const hashLength = 40

func isFullHash(text string) bool { return len(text) == hashLength && commitPrefix().MatchString(text) }

// refSearch finds the commit that a branch, tag or hash refers to.
type refSearch struct {
	ref    string
	names  []string // the full names that ref can mean, in the order in which git prefers them
	rank   int      // the index of the best name so far
	commit string
	sha256 bool // the repository has SHA-256 hashes
}

func newRefSearch(ref string) *refSearch {
	s := &refSearch{ref: ref}
	switch {
	case isFullHash(ref):
		s.commit = ref
	case ref == "", ref == "HEAD":
		s.names = []string{"HEAD"}
	case strings.HasPrefix(ref, "refs/"):
		s.names = []string{ref}
	default:
		s.names = []string{"refs/" + ref, "refs/tags/" + ref, "refs/heads/" + ref}
	}
	s.rank = len(s.names)
	return s
}

func (s *refSearch) consider(name, hash []byte) {
	for i, candidate := range s.names {
		if i <= s.rank && string(name) == candidate { // a tag's commit follows the tag, and replaces it
			s.rank, s.commit = i, string(hash)
		}
	}
}

// readAdvertisement reads the server's first message. If that has no refs, it returns the request
// that lists them, whose response is for readRefs.
func (s *refSearch) readAdvertisement(r *packetReader) (request []byte, err error) {
	line, err := r.next()
	if err == nil && bytes.HasPrefix(line, []byte("# service=")) { // only over HTTP
		if err = r.each(func([]byte) bool { return true }); err == nil {
			line, err = r.next()
		}
	}
	switch {
	case err == errFlush: // an empty repository
		return nil, nil
	case err != nil:
		return nil, err
	case string(line) == "version 2":
		err = r.each(s.noteCapability)
		return s.listRequest(), err
	case !s.noteAdvertisedRef(line):
		return nil, nil
	}
	return nil, r.each(s.noteAdvertisedRef)
}

func (s *refSearch) noteCapability(text []byte) bool {
	s.sha256 = s.sha256 || bytes.Contains(text, []byte("object-format=sha256"))
	return true
}

// noteAdvertisedRef takes a line of versions 0 and 1, and reports whether later ones can matter.
func (s *refSearch) noteAdvertisedRef(line []byte) bool {
	line, capabilities, _ := bytes.Cut(line, []byte{0})
	s.noteCapability(capabilities)
	hash, name, _ := bytes.Cut(line, []byte(" "))
	s.consider(bytes.TrimSuffix(name, []byte("^{}")), hash)
	return s.commit == "" || len(s.names) > 0 && s.names[0] != "HEAD"
}

// listRequest returns the ls-refs command, or nil if it is not needed.
func (s *refSearch) listRequest() []byte {
	if len(s.names) == 0 || s.sha256 {
		return nil
	}
	request := append(appendPacket(make([]byte, 0, 256), "command=ls-refs"), delimiterPacket...)
	request = appendPacket(request, "peel")
	for _, name := range s.names {
		request = appendPacket(request, "ref-prefix "+name)
	}
	return append(request, flushPacket...)
}

// readRefs reads the response to ls-refs.
func (s *refSearch) readRefs(r *packetReader) error {
	return r.each(func(line []byte) bool {
		hash, rest, _ := bytes.Cut(line, []byte(" "))
		name, _, _ := bytes.Cut(rest, []byte(" "))
		if _, peeled, isTag := bytes.Cut(rest, []byte(" peeled:")); isTag {
			hash, _, _ = bytes.Cut(peeled, []byte(" "))
		}
		s.consider(name, hash)
		return true
	})
}

// isRefsFile reports whether a response starts like the file info/refs, which is empty without refs.
func isRefsFile(start []byte) bool {
	hash, _, found := bytes.Cut(start, []byte("\t"))
	return len(start) == 0 || found && len(hash) >= hashLength && commitPrefix().Match(hash)
}

// readHeadFile reads the file HEAD, which has a hash or the name of a branch.
func (s *refSearch) readHeadFile(r *bufio.Reader) error {
	line, err := r.ReadSlice('\n')
	if err != nil && err != io.EOF {
		return errNotGit
	}
	if name, isRef := bytes.CutPrefix(bytes.TrimSpace(line), []byte("ref: ")); isRef {
		s.names[0] = string(name)
	} else {
		s.commit = string(name)
	}
	return nil
}

// readRefsFile reads the file info/refs.
func (s *refSearch) readRefsFile(text []byte) {
	for line := range bytes.Lines(text) {
		hash, name, _ := bytes.Cut(bytes.TrimSpace(line), []byte("\t"))
		s.sha256 = s.sha256 || len(hash) > hashLength
		s.consider(bytes.TrimSuffix(name, []byte("^{}")), hash)
	}
}

// result returns the full hash of the commit.
func (s *refSearch) result() (string, error) {
	switch {
	case s.sha256:
		return "", errors.New("the repository uses SHA-256 hashes, which are not supported")
	case s.commit == "" && commitPrefix().MatchString(s.ref):
		return "", fmt.Errorf("the repository has no branch or tag %s: to deploy a commit, give its full hash", s.ref)
	case s.commit == "":
		return "", unknownRefError(s.ref)
	case !isFullHash(s.commit):
		return "", errNotGit
	}
	return s.commit, nil
}
