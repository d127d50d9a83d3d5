package supervise

import (
	"bytes"
	"encoding/hex"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// binfmtTable holds the kernel's binfmt_misc entries: the file formats, such as binaries for other
// architectures, that it runs with an interpreter.
type binfmtTable struct {
	entries  []binfmtEntry
	complete bool // there are no other entries
}

// binfmtEntry matches files by magic bytes or by extension.
type binfmtEntry struct {
	extension   string // including the dot; "": match by magic
	offset      int
	magic, mask []byte // mask is nil if all bits count
}

const binfmtDir = "/proc/sys/fs/binfmt_misc"

func readBinfmt(dir string) binfmtTable {
	status, err := os.ReadFile(filepath.Join(dir, "status"))
	if err != nil {
		// Entries may exist without being visible, as in a container, unless the kernel lacks
		// binfmt_misc.
		systems, err := os.ReadFile("/proc/filesystems")
		return binfmtTable{complete: err == nil && !bytes.Contains(systems, []byte("\tbinfmt_misc\n"))}
	}
	if string(status) == "disabled\n" {
		return binfmtTable{complete: true}
	}
	entries, err := os.ReadDir(dir)
	all := binfmtTable{complete: err == nil}
	for _, entry := range entries {
		if name := entry.Name(); name == "status" || name == "register" {
			continue
		}
		text, err := os.ReadFile(filepath.Join(dir, entry.Name()))
		f, ok := parseBinfmtEntry(string(text))
		all.complete = all.complete && err == nil && ok
		if ok && strings.HasPrefix(string(text), "enabled\n") {
			all.entries = append(all.entries, f)
		}
	}
	return all
}

func parseBinfmtEntry(text string) (f binfmtEntry, ok bool) {
	for line := range strings.Lines(text) {
		var err error
		switch name, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), " "); name {
		case "extension":
			f.extension = value
		case "offset":
			f.offset, err = strconv.Atoi(value)
		case "magic":
			f.magic, err = hex.DecodeString(value)
		case "mask":
			f.mask, err = hex.DecodeString(value)
		}
		if err != nil {
			return binfmtEntry{}, false
		}
	}
	return f, f.extension != "" || len(f.magic) > 0 && (f.mask == nil || len(f.mask) == len(f.magic))
}

// handles reports whether an entry matches the file, whose first bytes are start.
func (t binfmtTable) handles(path string, start []byte) bool {
	return slices.ContainsFunc(t.entries, func(f binfmtEntry) bool {
		if f.extension != "" {
			return filepath.Ext(path) == f.extension
		}
		if f.offset+len(f.magic) > len(start) {
			return false
		}
		for i, want := range f.magic {
			differs := start[f.offset+i] ^ want
			if f.mask != nil {
				differs &= f.mask[i]
			}
			if differs != 0 {
				return false
			}
		}
		return true
	})
}
