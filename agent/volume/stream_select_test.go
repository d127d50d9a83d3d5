package volume

import (
	"archive/tar"
	"bytes"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/cluster/cluster/internal/files/filetree"
	"github.com/cluster/cluster/internal/files/treecopy"
)

// streamOfEntries builds a stream from words: DIR/, FILE=CONTENT, HARDLINK>TARGET, PIPE|, and FILE~CONTENT
// for a file that has its content after a hole of 2 bytes.
func streamOfEntries(entries string, repeats bool) []byte {
	var stream bytes.Buffer
	w, records := newStreamWriter(&stream), Info{}.records()
	if repeats {
		records[paxRepeats] = "true"
	}
	w.WriteGlobalHeader(records)
	for word := range strings.FieldsSeq(entries) {
		i := strings.LastIndexAny(word, "=>|~")
		if i < 0 {
			w.WriteHeader(&treecopy.Entry{Path: strings.TrimSuffix(word, "/"), Kind: tar.TypeDir}, nil)
			continue
		}
		name, rest := word[:i], word[i+1:]
		switch word[i] {
		case '>':
			w.WriteHeader(&treecopy.Entry{Path: name, Kind: tar.TypeLink, Target: rest}, nil)
		case '|':
			w.WriteHeader(&treecopy.Entry{Path: name, Kind: tar.TypeFifo}, nil)
		default:
			e := treecopy.Extent{Offset: map[byte]int64{'~': 2}[word[i]], Length: int64(len(rest))}
			w.WriteHeader(&treecopy.Entry{Path: name, Kind: tar.TypeReg, Size: e.Offset + e.Length}, []treecopy.Extent{e})
			io.MultiWriter(w.hash, &stream).Write(append([]byte(rest), make([]byte, -len(rest)&(blockSize-1))...))
		}
	}
	w.writeTrailer()
	return stream.Bytes()
}

// extractEntries returns the result of ExtractPath in the words of streamOfEntries, and how often it read.
func extractEntries(t *testing.T, stream []byte, name filetree.Name) (entries string, passes int, err error) {
	var out bytes.Buffer
	warning, err := ExtractPath(t.Context(), &out, func() (io.ReadCloser, error) {
		passes++
		return io.NopCloser(bytes.NewReader(stream)), nil
	}, name)
	readErr := treecopy.ReadArchive(t.Context(), &out, func(h *tar.Header, content io.Reader) error {
		data, err := io.ReadAll(io.LimitReader(content, 1<<20))
		entries += h.Name + map[byte]string{tar.TypeDir: "/", tar.TypeLink: ">" + h.Linkname, tar.TypeReg: "=" + string(data)}[h.Typeflag] + " "
		return err
	})
	if err != nil && readErr == nil {
		t.Errorf("the archive looks complete after the error %q", err)
	}
	return strings.TrimSpace(entries + warning), passes, err
}

func TestExtractPathWritesEachNameOnce(t *testing.T) {
	const tree = "./ a=1 d/ d/f=22 d/g>d/f dd=3 e/ e/x>a e/y>a p/ p/pipe| s~tail"
	const live = "./ d/ d/f=old d/g>d/f d/h=same ./ d/ d/f=new d/i>d/h"
	for _, c := range []struct {
		stream string
		name   filetree.Name
		want   string
		passes int
	}{
		{tree, "d", "d/ d/f=22 d/g>d/f", 1},
		{tree, "d/f", "d/f=22", 1},
		{tree, "d/g", "d/g=22", 2},
		{tree, "e", "e/ e/x=1 e/y>e/x", 2},
		{tree, "s", "s=\x00\x00tail", 1},
		{tree, "p", `p/ pipes and device files were left out: "p/pipe"`, 1},
		{live, "d/f", "d/f=new", 2},
		{live, ".", "./ d/ d/g=old d/h=same d/i>d/h d/f=new", 2},
	} {
		got, passes, err := extractEntries(t, streamOfEntries(c.stream, c.stream == live), c.name)
		if err != nil || got != c.want || passes != c.passes {
			t.Errorf("%s: got %q in %d passes, %v; want %q in %d", c.name, got, passes, err, c.want, c.passes)
		}
	}
}

func TestPathOfDamagedBackupOrMissingPathFails(t *testing.T) {
	intact := streamOfEntries("./ a=1 b=payload", false)
	for name, want := range map[filetree.Name]string{"a": "checksum mismatch", "c": "has no file or directory"} {
		stream := intact
		if name == "a" {
			stream = bytes.Replace(intact, []byte("payload"), []byte("damaged"), 1)
		}
		_, _, extractErr := extractEntries(t, stream, name)
		_, listErr := ListBackup(t.Context(), bytes.NewReader(stream), name)
		if got := fmt.Sprint(extractErr, listErr); strings.Count(got, want) != 2 {
			t.Errorf("%s: got %s, want %q twice", name, got, want)
		}
	}
}

func TestListBackupShowsTheLastEntryOfEachName(t *testing.T) {
	stream := streamOfEntries("./ d/ d/f=1 d/sub/ d/sub/x=1 big=12345 ./ d/ d/f=123 d/link>big empty/", true)
	for name, want := range map[filetree.Name]string{".": "big:5 d:0 empty:0 ", "d": "d/f:3 d/link:5 d/sub:0 ", "d/f": "d/f:3 ", "empty": ""} {
		files, err := ListBackup(t.Context(), bytes.NewReader(stream), name)
		got := ""
		for _, f := range files {
			got += fmt.Sprintf("%s:%d ", f.Name, f.Size)
		}
		if err != nil || got != want {
			t.Errorf("%s: got %q, %v; want %q", name, got, err, want)
		}
	}
}
