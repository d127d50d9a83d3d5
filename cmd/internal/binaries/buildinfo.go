// This file reads the Go build information of the binaries for `cluster upgrade`.

package binaries

import (
	"bytes"
	"encoding/binary"
	"errors"
	"runtime/debug"
	"slices"
)

// magicLength is the number of bytes that hasExecutableMagic needs.
const magicLength = 4

// hasExecutableMagic reports whether text starts like a Linux, Windows or macOS executable.
func hasExecutableMagic(text []byte) bool {
	return slices.ContainsFunc([]string{"\x7fELF", "MZ", "\xcf\xfa\xed\xfe"}, func(start string) bool { return bytes.HasPrefix(text, []byte(start)) })
}

// readBuildInfo returns the Go build information of a binary for any platform. debug/buildinfo does
// the same, but its file format support would add 0.4 MB to this binary.
func readBuildInfo(text []byte) (*debug.BuildInfo, error) {
	const align, head, frame = 16, 32, 16 // the header is aligned, and the content has a sentinel of frame bytes on each side
	magic := []byte("\xff Go buildinf:")
	program := hasExecutableMagic(text)
	for at := 0; program && at < len(text); at += align {
		next := bytes.Index(text[at:], magic)
		if next < 0 {
			break
		}
		if at += next; at%align != 0 || len(text) < at+head {
			at -= at % align // a false match, such as this function's own literal
			continue
		}
		_, rest := cutLengthPrefixed(text[at+head:]) // skip the Go version
		about, _ := cutLengthPrefixed(rest)
		if len(about) <= 2*frame {
			continue
		}
		if info, err := debug.ParseBuildInfo(string(about[frame : len(about)-frame])); err == nil && info.Path != "" { // empty text also parses
			return info, nil
		}
	}
	return nil, errors.New("not a Go binary")
}

// cutLengthPrefixed splits off a string with a varint length prefix. It returns nil if text does
// not start with one.
func cutLengthPrefixed(text []byte) (own, rest []byte) {
	size, n := binary.Uvarint(text)
	if n <= 0 || size > uint64(len(text)-n) {
		return nil, nil
	}
	return text[n : n+int(size)], text[n+int(size):]
}
