package cmd

import (
	"bytes"
	"encoding/binary"
	"errors"
	"runtime/debug"
	"slices"
)

// magicLength is how many bytes hasExecutableMagic looks at.
const magicLength = 4

// hasExecutableMagic reports whether a file that begins so is a program of Linux, Windows or macOS.
func hasExecutableMagic(text []byte) bool {
	return slices.ContainsFunc([]string{"\x7fELF", "MZ", "\xcf\xfa\xed\xfe"}, func(start string) bool { return bytes.HasPrefix(text, []byte(start)) })
}

// readBuildInfo is what Go wrote into a program about its making, whatever machine it is for. debug/buildinfo says the same, and knows so many kinds of files that our
// own program would be 0.4 MB longer.
func readBuildInfo(text []byte) (*debug.BuildInfo, error) {
	const align, head, frame = 16, 32, 16 // the note begins at a multiple of align; what is in it has a frame on both sides
	magic := []byte("\xff Go buildinf:")
	program := hasExecutableMagic(text)
	for at := 0; program && at < len(text); at += align {
		next := bytes.Index(text[at:], magic)
		if next < 0 {
			break
		}
		if at += next; at%align != 0 || len(text) < at+head {
			at -= at % align // these are the words alone, as this function has them
			continue
		}
		_, rest := cutLengthPrefixed(text[at+head:]) // Go's version
		about, _ := cutLengthPrefixed(rest)
		if len(about) <= 2*frame {
			continue
		}
		if info, err := debug.ParseBuildInfo(string(about[frame : len(about)-frame])); err == nil && info.Path != "" { // no text at all would do
			return info, nil
		}
	}
	return nil, errors.New("not a Go binary")
}

// cutLengthPrefixed is a text that begins with its length, and what follows; nothing if it is none.
func cutLengthPrefixed(text []byte) (own, rest []byte) {
	size, n := binary.Uvarint(text)
	if n <= 0 || size > uint64(len(text)-n) {
		return nil, nil
	}
	return text[n : n+int(size)], text[n+int(size):]
}
